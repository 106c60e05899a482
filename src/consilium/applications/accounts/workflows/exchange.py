"""Exchange a voucher that reveals its origin for vouchers that an institution issued in advance (docs/adr/0126).

The ledger shows only that the institution redeemed the old voucher. The new ones are handed over off the chain, so no
transaction connects them to it.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import SystemRandom
from typing import TYPE_CHECKING

from consilium.appkit import LazyStore
from consilium.applications.accounts import client, contract
from consilium.applications.accounts.client import queries
from consilium.applications.accounts.database import stock
from consilium.applications.accounts.database.stock import Stocked
from consilium.applications.accounts.errors import NO_STOCK
from consilium.applications.accounts.model import voucher
from consilium.applications.accounts.model.voucher import Voucher
from consilium.client import Committed, Keep, Session, new_id
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction


async def add_stock(
    session: Session,
    store: LazyStore,
    currency: bytes,
    amounts: Sequence[int],
    until_ms: int,
    *,
    keep: Keep | None = None,
) -> Committed:
    """Issue vouchers from the institution's own account into its stock. Raises Refused as `client.give` does.

    The codes are stored first. If the transaction fails, `exchange` skips them, because the ledger does not have them.
    """
    fresh = [voucher.new() for _ in amounts]
    items = [
        Stocked(one.secret, currency, units, until_ms) for one, units in zip(fresh, amounts, strict=True)
    ]
    await store.run(lambda transaction: stock.put(transaction, items), write=True)
    return (await client.give(session, currency, amounts, until_ms, vouchers=fresh, keep=keep))[1]


async def exchange(session: Session, store: LazyStore, old: Voucher) -> list[Stocked]:
    """Redeem a voucher for the institution, and return random vouchers from its stock that last at least as long.

    A remainder below the smallest value in stock stays on the old voucher. This is idempotent: another call with the
    same voucher returns the same ones.

    Raises:
        Refused: `accounts.no_stock`, `database.*`, and as `client.take`.
    """
    items = await store.run(lambda transaction: stock.reserved(transaction, old.hold))
    items = items or await _reserve(session, store, old)
    reference = items[0].reference
    if await _is_paid(session, old, reference):
        return items
    try:
        await client.take(session, old, sum(one.amount for one in items), proof=reference)
    except Refused as refusal:
        if not refusal.code.startswith("accounts."):
            raise  # The payment may still commit, so the reservation stays for a retry.
        if not await _is_paid(session, old, reference):
            freed = [one._replace(reference=None) for one in items]
            await store.run(lambda transaction: _release(transaction, old, reference, freed), write=True)
            raise
    return items


async def _reserve(session: Session, store: LazyStore, old: Voucher) -> list[Stocked]:
    held, time_ms = await session.state(contract.HOLDS, old.hold), await session.tip_ms()
    if held is None:
        raise contract.UNKNOWN_HOLD(old.hold.hex())
    fitting = [
        one
        for one in await store.run(stock.available)
        if one.currency == held.currency and one.until_ms >= held.until_ms
    ]
    holds = await session.states(contract.HOLDS, [Voucher(one.secret).hold for one in fitting])
    funded = {one for one, known in zip(fitting, holds, strict=True) if known and known.amount == one.amount}

    def reserve(transaction: DatabaseTransaction) -> list[Stocked]:
        if concurrent := stock.reserved(transaction, old.hold):
            return concurrent
        stock.delete_expired(transaction, time_ms)
        free = [one for one in stock.available(transaction) if one in funded]
        reference = new_id()
        chosen = [one._replace(reference=reference) for one in _choose(free, contract.free(held, time_ms))]
        stock.put(transaction, chosen, old.hold)
        return chosen

    return await store.run(reserve, write=True)


def _choose(free: Sequence[Stocked], units: int) -> list[Stocked]:
    """Pick vouchers for an amount, the largest first and at random among equal ones."""
    chosen, rest = [], units
    for one in sorted(SystemRandom().sample(free, len(free)), key=lambda one: -one.amount):
        if one.amount <= rest:
            chosen.append(one)
            rest -= one.amount
    # The remainder is too small for a second payment, so concurrent calls cannot both pay.
    if not chosen or rest >= chosen[-1].amount:
        raise NO_STOCK(f"the stock cannot make up {units} minor units that last as long as the voucher")
    return chosen


def _release(
    transaction: DatabaseTransaction, old: Voucher, reference: bytes | None, freed: Sequence[Stocked]
) -> None:
    """Return reserved vouchers to the stock, unless a concurrent call has already done so."""
    if any(one.reference == reference for one in stock.reserved(transaction, old.hold)):
        stock.put(transaction, freed)


async def _is_paid(session: Session, old: Voucher, reference: bytes | None) -> bool:
    entries = [entry async for _, entry in queries.entries(session, old.hold)]
    return any((one.holder, one.proof) == (session.identity, reference) for one in entries)
