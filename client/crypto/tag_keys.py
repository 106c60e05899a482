"""The secret behind the tags of official numbers: made by several institutions, known to none, passed on unchanged.

Each institution *deals*: it shares a secret of its own among all of them, with the polynomial, commitments and sealed
parcels that custodians know (`sharing`). The sum of all that was dealt is the key, so nobody ever had its secret, and
fewer than k of its members learn nothing. Deals are public, and each is signed: whoever has the same deals has the same
key, and a bad share has a name.

Members come and go without a new secret: k or more of the old ones deal their own *shares*, to the new list. Weighted
as for opening a record, these add up to the same secret on another polynomial, so every tag stays, and the old shares
fit no more.

Both are known, as joint Feldman key generation and as redistribution of shares. Whoever deals last can bias a first
key, by which one who wants a secret function gains nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Annotated, Final

import msgspec

from consilium.client.crypto import boxes, group, sharing
from consilium.client.crypto.sharing import (
    CUSTODIANS_MAX,
    Commitments,
    CompartmentKey,
    CompartmentSecret,
    Index,
    Share,
)
from consilium.ledger import codec
from consilium.ledger.codec import Bytes16, Bytes32, Bytes64, Uint
from consilium.ledger.crypto import Digest, SigningKey, Tag, verify
from consilium.ledger.errors import Refused

DEAL_VERSION: Final = 1
SEALED_PARCEL_BYTES_MAX: Final = sharing.PARCEL_BYTES_MAX + boxes.BOX_OVERHEAD_BYTES
DEAL_BYTES_MAX: Final = 32 * 1024
"""16 parcels, two lists of members and two of commitments."""

_KEY: Final = Tag("consilium/tag-key/1")
_PLAN: Final = Tag("consilium/tag-key-plan/1")
_DEAL: Final = Tag("consilium/tag-key-deal/1")

Members = Annotated[tuple[Bytes16, ...], msgspec.Meta(min_length=1, max_length=CUSTODIANS_MAX)]
"""Institutions, in the order of their indexes."""


class TagKey(codec.Wire, frozen=True):
    """What everybody may know of the key: whose shares there are, and the commitments to its polynomial."""

    chain_id: Bytes32
    members: Members
    commitments: Commitments

    @property
    def point(self) -> bytes:
        """The secret times G: it stays when the members change, and so do all tags."""
        return self.commitments[0]

    @property
    def threshold(self) -> int:
        """How many members make a tag together."""
        return len(self.commitments)

    def digest(self) -> Digest:
        """What names the key, with its members."""
        return _KEY.digest(codec.encode(self))


class Plan(codec.Wire, frozen=True):
    """What is dealt for: k of these members, on this network. `previous` is the key that they take over, None where a
    secret is made that never was."""

    chain_id: Bytes32
    members: Members
    threshold: Index
    previous: TagKey | None

    @property
    def place(self) -> bytes:
        """What parcels of this plan name in place of a compartment (16 bytes)."""
        return _PLAN.digest(codec.encode(self))[:16]


class Deal(codec.Wire, frozen=True):
    """One institution's part of a key; `signature` is over all the rest."""

    version: Uint
    plan: Plan
    dealer: Bytes16
    commitments: Commitments
    parcels: Annotated[
        tuple[Annotated[bytes, msgspec.Meta(max_length=SEALED_PARCEL_BYTES_MAX)], ...],
        msgspec.Meta(max_length=CUSTODIANS_MAX),
    ]
    key: Bytes32
    signature: Bytes64


def plan(chain_id: bytes, members: Sequence[bytes], threshold: int, previous: TagKey | None = None) -> Plan:
    """Raises Refused `patients.bad_plan` for a list or a threshold that is impossible."""
    listed = tuple(sorted(members))
    if len(frozenset(listed)) != len(listed) or not 1 <= threshold <= len(listed) <= CUSTODIANS_MAX:
        raise Refused("patients.bad_plan", f"{threshold} of {len(listed)} institutions")
    return Plan(chain_id, listed, threshold, previous)


def make_deal(
    chosen: Plan, dealer: bytes, signing: SigningKey, recipients: Sequence[bytes], share: Share | None = None
) -> Deal:
    """Deal for a plan: a fresh secret, or, where there is a previous key, the dealer's `share` of it.

    `recipients` are the members' X25519 keys, in their order. Raises Refused `patients.not_a_dealer`,
    `sealing.bad_recipient`.
    """
    if dealer not in dealers(chosen) or (share is None) != (chosen.previous is None):
        raise Refused("patients.not_a_dealer", dealer.hex())
    while True:
        secret = sharing.make_compartment(chosen.threshold, len(chosen.members))
        if share is not None:
            coefficients = (share.scalar, *secret.coefficients[1:])
            secret = CompartmentSecret(coefficients, secret.custodians)
        if all(group.is_scalar(one.scalar) for one in secret.shares):
            break
    parcels = sharing.seal_parcels(secret, _dealt(chosen, dealer, secret.commitments), tuple(recipients))
    unsigned = Deal(DEAL_VERSION, chosen, dealer, secret.commitments, parcels, signing.public, bytes(64))
    return msgspec.structs.replace(unsigned, signature=signing.sign(_signed(unsigned)))


def dealers(chosen: Plan) -> tuple[bytes, ...]:
    """Who may deal: all members of a fresh key, and must; of a key that is passed on, its old members."""
    return chosen.members if chosen.previous is None else chosen.previous.members


def combine(deals: Sequence[Deal], speaks_for: Callable[[bytes, bytes], bool]) -> TagKey:
    """The key that these deals make. `speaks_for` says whether a signing key is an institution's.

    Raises Refused `patients.bad_deal`, with the dealer's name where one is at fault, `patients.too_few_deals`,
    `sealing.bad_point`.
    """
    if not deals:
        raise Refused("patients.too_few_deals", "there are none")
    chosen = deals[0].plan
    if any(deal.plan != chosen for deal in deals):
        raise Refused("patients.bad_deal", "they are for different members, thresholds or previous keys")
    names = [deal.dealer for deal in deals]
    if len(frozenset(names)) != len(names):
        raise Refused("patients.bad_deal", "one institution deals twice")
    for deal in deals:
        _check(deal, speaks_for)
    needed = len(chosen.members) if chosen.previous is None else chosen.previous.threshold
    if len(deals) < needed:
        raise Refused("patients.too_few_deals", f"{len(deals)} of {needed}")
    weights = _weights(deals)
    commitments = tuple(
        _sum(
            [
                group.multiply(weight, deal.commitments[at])
                for deal, weight in zip(deals, weights, strict=True)
            ]
        )
        for at in range(chosen.threshold)
    )
    if chosen.previous is not None and commitments[0] != chosen.previous.point:
        raise Refused("patients.bad_deal", "they do not add up to the key that they take over")
    return TagKey(chosen.chain_id, chosen.members, commitments)


def share_of(deals: Sequence[Deal], key: TagKey, member: bytes, recipient: boxes.BoxKey) -> Share | None:
    """The member's share of a key that `combine` made; None where it has none.

    Raises Refused `patients.bad_deal` with the name of the institution whose parcel is wrong.
    """
    if member not in key.members:
        return None
    index = key.members.index(member) + 1
    total: bytes | None = None
    for deal, weight in zip(deals, _weights(deals), strict=True):
        dealt = _dealt(deal.plan, deal.dealer, deal.commitments)
        try:
            scalar = sharing.open_parcel(deal.parcels[index - 1], recipient, dealt, index).share.scalar
        except Refused as refusal:
            raise Refused("patients.bad_deal", f"{deal.dealer.hex()}: {refusal.words}") from None
        total = group.scalar_multiply_add(weight, scalar, total or bytes(group.SCALAR_BYTES))
    share = Share(index, total or b"")
    if not sharing.share_matches(share, key.commitments):
        raise Refused("patients.bad_deal", "the shares do not add up to the committed one")
    return share


def _check(deal: Deal, speaks_for: Callable[[bytes, bytes], bool]) -> None:
    chosen, name = deal.plan, deal.dealer.hex()
    whole = len(deal.commitments) == chosen.threshold and len(deal.parcels) == len(chosen.members)
    if deal.version != DEAL_VERSION or not whole or deal.dealer not in dealers(chosen):
        raise Refused("patients.bad_deal", f"{name}: it does not fit its plan")
    if plan(chosen.chain_id, chosen.members, chosen.threshold, chosen.previous) != chosen:
        raise Refused("patients.bad_deal", f"{name}: the members are not in order")
    if not speaks_for(deal.dealer, deal.key) or not verify(deal.key, _signed(deal), deal.signature):
        raise Refused("patients.bad_deal", f"{name}: not signed by this institution")
    if not all(group.is_point(point) for point in deal.commitments):
        raise Refused("patients.bad_deal", f"{name}: a commitment is no point of the group")
    previous = chosen.previous
    if previous is not None:
        index = previous.members.index(deal.dealer) + 1
        if deal.commitments[0] != sharing.verification_key(previous.commitments, index):
            raise Refused("patients.bad_deal", f"{name}: it deals something else than its share")


def _dealt(chosen: Plan, dealer: bytes, commitments: tuple[bytes, ...]) -> CompartmentKey:
    """What a dealer's parcels belong to: the plan stands for the compartment, the dealer's place for the epoch."""
    return CompartmentKey(chosen.chain_id, chosen.place, dealers(chosen).index(dealer) + 1, commitments)


def _weights(deals: Sequence[Deal]) -> tuple[bytes, ...]:
    previous = deals[0].plan.previous
    if previous is None:
        return (group.public_scalar(1),) * len(deals)
    return sharing.lagrange_at_zero(tuple(previous.members.index(deal.dealer) + 1 for deal in deals))


def _sum(points: Sequence[bytes]) -> bytes:
    total = points[0]
    for point in points[1:]:
        total = group.add(total, point)
    if not group.is_point(total):
        raise Refused("sealing.bad_point", "the deals cancel each other out")
    return total


def _signed(deal: Deal) -> Digest:
    return _DEAL.digest(codec.encode(msgspec.structs.replace(deal, signature=bytes(64))))
