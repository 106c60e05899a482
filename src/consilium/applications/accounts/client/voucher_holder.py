"""Operations that a voucher's bearer signs on their own device and any member relays.

    waits = voucher_holder.pledge(voucher, chain_id, clinic, 25_00, awaited, until_ms, soon)
    await carry(rpc, [waits, booking])      # pledge first: the booking relies on it

The relayer gains nothing from these operations, so they do not name one. See
`client/operations/identity/carrying.py`.
"""

from __future__ import annotations

from consilium.applications.accounts import contract
from consilium.applications.accounts.contract import Awaited
from consilium.applications.accounts.model.voucher import Voucher
from consilium.client import Carried, carried


def pledge(
    voucher: Voucher,
    chain_id: bytes,
    to: bytes,
    amount: int,
    fact: Awaited,
    until_ms: int,
    not_after_ms: int,
) -> Carried[contract.Pledge]:
    """Sign a pledge of `amount` minor units to `to` until `until_ms`. It must be submitted before `not_after_ms`."""
    body = contract.Pledge(voucher.hold, to, amount, fact, until_ms, carried.UNSIGNED)
    return carried.sign(voucher.signing, chain_id, "accounts.pledge", body, not_after_ms=not_after_ms)


def grant(
    voucher: Voucher, chain_id: bytes, programme: bytes, currency: bytes, amount: int, not_after_ms: int
) -> Carried[contract.Grant]:
    """Sign the operation that funds a new voucher with an amount earned from a programme.

    It must be submitted before `not_after_ms`, and after the operation that attests the reward.
    """
    body = contract.Grant(programme, currency, voucher.hold, voucher.signing.public, amount, carried.UNSIGNED)
    return carried.sign(voucher.signing, chain_id, "accounts.grant", body, not_after_ms=not_after_ms)
