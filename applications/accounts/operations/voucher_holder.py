"""What whoever has a voucher signs, at home or on their phone: any member hands it in
(`client/operations/identity/carrying.py`).

    waits = home.pledge(voucher, chain_id, clinic, 25_00, Awaited("visit.owed", clinic, visit), until_ms, soon)
    await carry(rpc, [waits, booking])      # the money first: the booking relies on it

Nobody gains by handing in what stands here, so it names nobody who must.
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
    """So many minor units of a voucher wait for somebody until then. To be handed in before `not_after_ms`."""
    body = contract.Pledge(voucher.hold, to, amount, fact, until_ms, carried.UNSIGNED)
    return carried.sign(voucher.signing, chain_id, "accounts.pledge", body, not_after_ms=not_after_ms)


def grant(
    voucher: Voucher, chain_id: bytes, programme: bytes, currency: bytes, amount: int, not_after_ms: int
) -> Carried[contract.Grant]:
    """So much that was earned of a programme becomes this new voucher. To be handed in before `not_after_ms`, behind
    what makes the fact that it was earned."""
    body = contract.Grant(programme, currency, voucher.hold, voucher.signing.public, amount, carried.UNSIGNED)
    return carried.sign(voucher.signing, chain_id, "accounts.grant", body, not_after_ms=not_after_ms)
