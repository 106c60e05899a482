"""Distributed generation and resharing of the OPRF key that turns national identifiers into tags.

Each institution *deals*: it shares a secret of its own among all members, using the scheme in `sharing`. The key is
the sum of all deals, so no party ever holds its secret, and fewer than k members learn nothing. Deals are public
and signed, so all parties with the same deals derive the same key, and an invalid share can be attributed.

To change the membership, k or more old members deal their own *shares* to the new members. With Lagrange weights
these add up to the same secret on a new polynomial, so all tags stay valid and the old shares become useless.

These are joint Feldman key generation and `redistribution`. The last dealer can bias a new key, which gives no
advantage against a pseudorandom function.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Annotated, Final

import msgspec

from consilium.client.crypto import boxes, group, redistribution, sharing
from consilium.client.crypto.sharing import (
    CUSTODIANS_MAX,
    Commitments,
    CompartmentKey,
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
"""The size limit of a deal: 16 encrypted shares, two member lists and two commitment lists."""

_KEY: Final = Tag("consilium/tag-key/1")
_PLAN: Final = Tag("consilium/tag-key-plan/1")
_DEAL: Final = Tag("consilium/tag-key-deal/1")

Members = Annotated[tuple[Bytes16, ...], msgspec.Meta(min_length=1, max_length=CUSTODIANS_MAX)]
"""The ids of the institutions that hold shares of the OPRF key, in the order of their share indexes."""


class TagKey(codec.Wire, frozen=True):
    """The public part of the identifier OPRF key: its shareholders and the commitments to its polynomial."""

    chain_id: Bytes32
    members: Members
    commitments: Commitments

    @property
    def point(self) -> bytes:
        """The public key (secret times G). It survives membership changes, and so do all tags."""
        return self.commitments[0]

    @property
    def threshold(self) -> int:
        """The number of members needed to compute a tag."""
        return len(self.commitments)

    def digest(self) -> Digest:
        """Return the digest that identifies this key and its members."""
        return _KEY.digest(codec.encode(self))


class Plan(codec.Wire, frozen=True):
    """The parameters of a key generation: members, threshold and network.

    `previous` is the key to reshare, or None for a new key.
    """

    chain_id: Bytes32
    members: Members
    threshold: Index
    previous: TagKey | None

    @property
    def place(self) -> bytes:
        """The 16-byte id that this plan's key shares use instead of a compartment id."""
        return _PLAN.digest(codec.encode(self))[:16]


class Deal(codec.Wire, frozen=True):
    """One institution's contribution to distributed key generation. `signature` covers all other fields."""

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
    """Create a key generation plan. Raises Refused `patients.bad_plan` for an invalid member list or threshold."""
    sorted_members = tuple(sorted(members))
    if (
        len(frozenset(sorted_members)) != len(sorted_members)
        or not 1 <= threshold <= len(sorted_members) <= CUSTODIANS_MAX
    ):
        raise Refused(
            "patients.bad_plan",
            f"cannot share a key as {threshold} of these {len(sorted_members)} institutions",
        )
    return Plan(chain_id, sorted_members, threshold, previous)


def make_deal(
    key_plan: Plan,
    dealer_id: bytes,
    signing_key: SigningKey,
    recipient_keys: Sequence[bytes],
    share: Share | None = None,
) -> Deal:
    """Create a signed deal, which is one institution's contribution to key generation. The deal shares a new secret or,
    when resharing, the dealer's `share` of the previous key.

    `recipient_keys` are the members' X25519 keys in member order. Raises Refused `patients.not_a_dealer` or
    `sealing.bad_recipient`.
    """
    if dealer_id not in dealers(key_plan) or (share is None) != (key_plan.previous is None):
        raise Refused("patients.not_a_dealer", dealer_id.hex())
    if share is None:
        secret = sharing.make_compartment(key_plan.threshold, len(key_plan.members))
    else:
        secret = redistribution.split_share(share, key_plan.threshold, len(key_plan.members))
    encrypted_shares = sharing.encrypt_key_shares(
        secret, _deal_key(key_plan, dealer_id, secret.commitments), tuple(recipient_keys)
    )
    unsigned_deal = Deal(
        DEAL_VERSION, key_plan, dealer_id, secret.commitments, encrypted_shares, signing_key.public, bytes(64)
    )
    return msgspec.structs.replace(unsigned_deal, signature=signing_key.sign(_signing_digest(unsigned_deal)))


def dealers(key_plan: Plan) -> tuple[bytes, ...]:
    """Return the institutions that may contribute to this key generation. For a new key, all members must contribute.
    For a resharing, the previous key's members may.
    """
    return key_plan.members if key_plan.previous is None else key_plan.previous.members


def combine(deals: Sequence[Deal], is_authorised_signer: Callable[[bytes, bytes], bool]) -> TagKey:
    """Verify the deals and combine them into the public key. `is_authorised_signer` checks that a signing key belongs
    to an institution.

    Raises:
        Refused: `patients.bad_deal` (naming the dealer if one is at fault), `patients.too_few_deals`,
            `sealing.bad_point`.
    """
    if not deals:
        raise Refused("patients.too_few_deals", "no key contributions were given")
    key_plan = deals[0].plan
    if any(deal.plan != key_plan for deal in deals):
        raise Refused(
            "patients.bad_deal",
            "the key contributions are for different members, thresholds or previous keys",
        )
    dealer_ids = [deal.dealer for deal in deals]
    if len(frozenset(dealer_ids)) != len(dealer_ids):
        raise Refused("patients.bad_deal", "one institution has two key contributions")
    for deal in deals:
        verify_deal(deal, is_authorised_signer)
    required_count = len(key_plan.members) if key_plan.previous is None else key_plan.previous.threshold
    if len(deals) < required_count:
        raise Refused(
            "patients.too_few_deals",
            f"{len(deals)} of the {required_count} required key contributions were given",
        )
    commitments = redistribution.combine_commitments([deal.commitments for deal in deals], _weights(deals))
    if key_plan.previous is not None and commitments[0] != key_plan.previous.point:
        raise Refused("patients.bad_deal", "the key contributions do not add up to the previous key")
    return TagKey(key_plan.chain_id, key_plan.members, commitments)


def share_of(
    deals: Sequence[Deal], key: TagKey, member_id: bytes, recipient_key: boxes.BoxKey
) -> Share | None:
    """Decrypt the sub-shares that the dealers sent to a member, and combine them into that member's share of the OPRF
    key. Return None for a non-member.

    Raises Refused `patients.bad_deal`, naming the institution that sent an invalid share.
    """
    if member_id not in key.members:
        return None
    index = key.members.index(member_id) + 1
    sub_shares: list[Share] = []
    for deal in deals:
        deal_key = _deal_key(deal.plan, deal.dealer, deal.commitments)
        try:
            sub_shares.append(
                sharing.decrypt_key_share(deal.parcels[index - 1], recipient_key, deal_key, index).share
            )
        except Refused as refusal:
            raise Refused("patients.bad_deal", f"{deal.dealer.hex()}: {refusal.words}") from None
    share = redistribution.combine_shares(sub_shares, _weights(deals))
    if not sharing.share_matches(share, key.commitments):
        raise Refused("patients.bad_deal", "the combined key share does not match the commitments")
    return share


def verify_deal(deal: Deal, is_authorised_signer: Callable[[bytes, bytes], bool]) -> None:
    """Check one contribution's form and signature. Raises Refused `patients.bad_deal`."""
    key_plan, dealer_hex = deal.plan, deal.dealer.hex()
    is_complete = len(deal.commitments) == key_plan.threshold and len(deal.parcels) == len(key_plan.members)
    if deal.version != DEAL_VERSION or not is_complete or deal.dealer not in dealers(key_plan):
        raise Refused(
            "patients.bad_deal", f"{dealer_hex}: the key contribution does not match its key generation plan"
        )
    if plan(key_plan.chain_id, key_plan.members, key_plan.threshold, key_plan.previous) != key_plan:
        raise Refused(
            "patients.bad_deal", f"{dealer_hex}: the members in the key generation plan are not sorted"
        )
    if not is_authorised_signer(deal.dealer, deal.key) or not verify(
        deal.key, _signing_digest(deal), deal.signature
    ):
        raise Refused(
            "patients.bad_deal", f"{dealer_hex}: the key contribution is not signed by this institution"
        )
    if not all(group.is_point(point) for point in deal.commitments):
        raise Refused("patients.bad_deal", f"{dealer_hex}: a commitment is not a valid group point")
    previous_key = key_plan.previous
    if previous_key is not None:
        index = previous_key.members.index(deal.dealer) + 1
        if not redistribution.deals_own_share(deal.commitments, previous_key.commitments, index):
            raise Refused(
                "patients.bad_deal",
                f"{dealer_hex}: the contribution does not match this institution's share of the previous key",
            )


def _deal_key(key_plan: Plan, dealer_id: bytes, commitments: tuple[bytes, ...]) -> CompartmentKey:
    """Represent a dealer's commitments as a `CompartmentKey`, so that the key share code in `sharing` can be reused.
    The plan's id serves as the compartment id, and the dealer's index as the epoch.
    """
    return CompartmentKey(
        key_plan.chain_id, key_plan.place, dealers(key_plan).index(dealer_id) + 1, commitments
    )


def _weights(deals: Sequence[Deal]) -> tuple[bytes, ...]:
    previous_key = deals[0].plan.previous
    if previous_key is None:
        return (group.public_scalar(1),) * len(deals)
    return sharing.lagrange_at_zero(tuple(previous_key.members.index(deal.dealer) + 1 for deal in deals))


def _signing_digest(deal: Deal) -> Digest:
    return _DEAL.digest(codec.encode(msgspec.structs.replace(deal, signature=bytes(64))))
