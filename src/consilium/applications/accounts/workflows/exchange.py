"""Exchange a traceable voucher for untraceable ones that an institution issued in advance (docs/adr/0068).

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
    new_vouchers = [voucher.new() for _ in amounts]
    stock_vouchers = [
        Stocked(new_voucher.secret, currency, units, until_ms)
        for new_voucher, units in zip(new_vouchers, amounts, strict=True)
    ]
    await store.run(lambda transaction: stock.put(transaction, stock_vouchers), write=True)
    return (await client.give(session, currency, amounts, until_ms, vouchers=new_vouchers, keep=keep))[1]


async def exchange(session: Session, store: LazyStore, old_voucher: Voucher) -> list[Stocked]:
    """Redeem a voucher for the institution, and return random replacement vouchers that expire no earlier.

    A remainder below the smallest value in stock stays on the old voucher. This is idempotent: another call with the
    same voucher returns the same ones.

    Raises:
        Refused: `accounts.no_stock`, `database.*`, and as `client.take`.
    """
    replacements = await store.run(lambda transaction: stock.reserved(transaction, old_voucher.hold))
    replacements = replacements or await _reserve(session, store, old_voucher)
    await store.wait_until_backed_up()  # A restore must not return these vouchers to the stock.
    reference = replacements[0].reference
    if await _is_paid(session, old_voucher, reference):
        return replacements
    try:
        await client.take(
            session, old_voucher, sum(replacement.amount for replacement in replacements), proof=reference
        )
    except Refused as refusal:
        if not refusal.code.startswith("accounts."):
            raise  # The payment may still commit, so the reservation stays for a retry.
        if not await _is_paid(session, old_voucher, reference):
            released_vouchers = [replacement._replace(reference=None) for replacement in replacements]
            await store.run(
                lambda transaction: _release(transaction, old_voucher, reference, released_vouchers),
                write=True,
            )
            raise
    return replacements


async def _reserve(session: Session, store: LazyStore, old_voucher: Voucher) -> list[Stocked]:
    old_hold, time_ms = await session.state(contract.HOLDS, old_voucher.hold), await session.tip_ms()
    if old_hold is None:
        raise contract.UNKNOWN_HOLD(old_voucher.hold.hex())
    eligible_vouchers = [
        stock_voucher
        for stock_voucher in await store.run(stock.available)
        if stock_voucher.currency == old_hold.currency and stock_voucher.until_ms >= old_hold.until_ms
    ]
    holds = await session.states(
        contract.HOLDS, [Voucher(stock_voucher.secret).hold for stock_voucher in eligible_vouchers]
    )
    funded_vouchers = {
        stock_voucher
        for stock_voucher, hold_state in zip(eligible_vouchers, holds, strict=True)
        if hold_state and hold_state.amount == stock_voucher.amount
    }

    def reserve(transaction: DatabaseTransaction) -> list[Stocked]:
        if already_reserved := stock.reserved(transaction, old_voucher.hold):
            return already_reserved
        stock.delete_expired(transaction, time_ms)
        available_vouchers = [
            stock_voucher
            for stock_voucher in stock.available(transaction)
            if stock_voucher in funded_vouchers
        ]
        reference = new_id()
        replacements = [
            stock_voucher._replace(reference=reference)
            for stock_voucher in _choose_vouchers(
                available_vouchers, contract.unpledged_amount(old_hold, time_ms)
            )
        ]
        stock.put(transaction, replacements, old_voucher.hold)
        return replacements

    return await store.run(reserve, write=True)


def _choose_vouchers(available_vouchers: Sequence[Stocked], units: int) -> list[Stocked]:
    """Select vouchers that add up to at most `units`. Larger ones come first, and ties are broken at random."""
    selected_vouchers, remaining_units = [], units
    for stock_voucher in sorted(
        SystemRandom().sample(available_vouchers, len(available_vouchers)),
        key=lambda stock_voucher: -stock_voucher.amount,
    ):
        if stock_voucher.amount <= remaining_units:
            selected_vouchers.append(stock_voucher)
            remaining_units -= stock_voucher.amount
    # The remainder is too small for a second payment, so concurrent calls cannot both pay.
    if not selected_vouchers or remaining_units >= selected_vouchers[-1].amount:
        raise NO_STOCK(f"the stock cannot make up {units} minor units that last as long as the voucher")
    return selected_vouchers


def _release(
    transaction: DatabaseTransaction,
    old_voucher: Voucher,
    reference: bytes | None,
    released_vouchers: Sequence[Stocked],
) -> None:
    """Return reserved vouchers to the stock, unless a concurrent call has already done so."""
    if any(
        stock_voucher.reference == reference
        for stock_voucher in stock.reserved(transaction, old_voucher.hold)
    ):
        stock.put(transaction, released_vouchers)


async def _is_paid(session: Session, old_voucher: Voucher, reference: bytes | None) -> bool:
    entries = [entry async for _, entry in queries.entries(session, old_voucher.hold)]
    return any(
        (account_entry.holder, account_entry.proof) == (session.identity, reference)
        for account_entry in entries
    )
