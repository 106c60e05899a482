"""Create, choose and combine the deals of a re-sharing. A deal is one custodian's key share, split into sub-shares for
the new custodians.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.client.crypto import boxes, redistribution, sharing
from consilium.client.crypto.sharing import PARCEL_VERSION, CompartmentKey, ShareParcel
from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused
from consilium.node.custody.resharing.messages import Deal, Plan, Step

_PLAN: Final = Tag("consilium/resharing-plan/1")


def make_deal(held_share: ShareParcel, plan: Plan, step: Step, recipient_keys: Sequence[bytes]) -> Deal:
    """Split this custodian's key share into sub-shares for the new custodians, whose X25519 keys are
    `recipient_keys`.
    """
    secret = redistribution.split_share(held_share.share, plan.threshold, len(recipient_keys))
    label = _label(held_share.key.chain_id, plan, step, held_share.share.index, secret.commitments)
    parcels = sharing.encrypt_key_shares(secret, label, tuple(recipient_keys))
    return Deal(held_share.key.commitments, held_share.share.index, label.commitments, parcels)


def choose_deals(offered_deals: Sequence[Deal], plan: Plan, public_key: bytes) -> list[Deal] | None:
    """Return the first sufficient set of well-formed deals from one sharing of `public_key`, or None."""
    deals_by_source: dict[tuple[bytes, ...], dict[int, Deal]] = {}
    for deal in offered_deals:
        if len(deal.parcels) == len(plan.terms.custodians) and _is_well_formed(deal, plan, public_key):
            deals_by_index = deals_by_source.setdefault(deal.source, {})
            deals_by_index.setdefault(deal.index, deal)
            if len(deals_by_index) == len(deal.source):
                return list(deals_by_index.values())
    return None


def new_commitments(deals: Sequence[Deal], plan: Plan, public_key: bytes) -> tuple[bytes, ...]:
    """Return the commitments that the deals produce. Raises Refused `sealing.*` unless they keep the public key."""
    is_distinct = len({deal.index for deal in deals}) == len(deals)
    if not is_distinct or any(len(deal.commitments) != plan.threshold for deal in deals):
        raise Refused("sealing.bad_share", "the deals do not match the re-sharing plan")
    commitments = redistribution.combine_commitments([deal.commitments for deal in deals], _weights(deals))
    if commitments[0] != public_key:
        raise Refused("sealing.bad_share", "the deals do not add up to the compartment's public key")
    return commitments


def new_share(
    deals: Sequence[Deal], plan: Plan, step: Step, key: CompartmentKey, index: int, recipient: boxes.BoxKey
) -> ShareParcel:
    """Decrypt, verify and combine custodian `index`'s sub-shares. `key` holds the result of `new_commitments`.

    Each deal carries only this custodian's parcel. Raises Refused `sealing.*` or `codec.*`.
    """
    sub_shares = [
        sharing.decrypt_key_share(
            deal.parcels[0], recipient, _label(key.chain_id, plan, step, deal.index, deal.commitments), index
        ).share
        for deal in deals
    ]
    share = redistribution.combine_shares(sub_shares, _weights(deals))
    if not sharing.share_matches(share, key.commitments):
        raise Refused("sealing.bad_share", "the combined key share does not match the commitments")
    return ShareParcel(PARCEL_VERSION, key, share)


def _is_well_formed(deal: Deal, plan: Plan, public_key: bytes) -> bool:
    if deal.source[0] != public_key or len(deal.commitments) != plan.threshold:
        return False
    try:
        return redistribution.deals_own_share(deal.commitments, deal.source, deal.index)
    except Refused:
        return False


def _weights(deals: Sequence[Deal]) -> tuple[bytes, ...]:
    return sharing.lagrange_at_zero(tuple(deal.index for deal in deals))


def _label(
    chain_id: bytes, plan: Plan, step: Step, dealer_index: int, commitments: tuple[bytes, ...]
) -> CompartmentKey:
    """Bind a deal's parcels to its plan, so that they can be neither deposited nor used for another plan."""
    return CompartmentKey(chain_id, _PLAN.digest(codec.encode((plan, step)))[:16], dealer_index, commitments)
