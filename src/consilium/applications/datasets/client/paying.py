"""Turn the collected shares of many orders into equal vouchers, one for each patient (docs/adr/0167)."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from functools import partial
from random import SystemRandom
from typing import Final, NamedTuple

from consilium.appkit import LazyStore, hooks
from consilium.applications.datasets.client import queries
from consilium.applications.datasets.contract import Ordered
from consilium.applications.datasets.database import store as tables
from consilium.applications.datasets.model.payouts import Payment, cover_needed
from consilium.client import Session, erased_patients, in_parts, new_id, research
from consilium.contracts.api import DAY_MS
from consilium.formats import secret_codes

WAIT_MS: Final = 30 * DAY_MS
"""How long a collected share waits for orders about other subjects."""


class Terms(NamedTuple):
    """The programme that funds the vouchers, how long they last, and how many fit in one transaction."""

    programme: bytes
    lifetime_ms: int
    batch_max: int


async def pay(session: Session, store: LazyStore, terms: Terms, is_urgent: bool) -> list[Payment]:
    """Plan the payouts that are due, and fund them and any that an interrupted run left. Return the funded payments."""
    time_ms, pools, void = await session.tip_ms(), defaultdict[bytes, dict[bytes, Ordered]](dict), []
    overdue = set()
    for sale in await store.run(tables.sales):
        order = await queries.order(session, sale.order)
        if order.state == "earned" and sale.collected_ms is not None and order.offer.currency:
            pools[order.offer.currency][sale.order] = order
            if is_urgent or time_ms >= sale.collected_ms + WAIT_MS:
                overdue.add(order.offer.currency)
        elif time_ms >= order.until_ms + DAY_MS:  # It was refunded, or paid out as printed codes.
            void.append(sale.order)
    if void:
        await store.run(partial(tables.forget, orders=void), write=True)
    for currency, orders in pools.items():
        payees = await _payees(session, store, orders, may_add_cover=currency in overdue)
        if payees and (units := sum(one.offer.share for one in orders.values()) // len(payees)):
            until_ms = (time_ms + terms.lifetime_ms) // DAY_MS * DAY_MS
            codes = (secret_codes.write(secret_codes.VOUCHER, new_id()) for _ in payees)
            payments = [Payment(code, currency.hex(), units, time_ms, until_ms) for code in codes]
            by_patient = dict(zip(payees, payments, strict=True))
            await store.run(partial(tables.settle, orders=[*orders], payments=by_patient), write=True)
    return await _fund(session, store, terms)


async def _payees(
    session: Session, store: LazyStore, orders: Mapping[bytes, Ordered], *, may_add_cover: bool
) -> set[bytes]:
    """Return the patients to pay for a pool of orders, or none if the pool must wait."""
    members = await store.run(partial(tables.members_of, orders=orders))
    payees = set[bytes]().union(*members.values())
    payees -= set(await erased_patients(session, sorted(payees)))
    groups = defaultdict[bytes | str, set[bytes]](set)
    for identifier, order in orders.items():
        subjects: list[bytes | str] = [order.offer.offer, *order.offer.terms.diseases, *order.asked.diseases]
        for subject in subjects:
            groups[subject] |= members[identifier] & payees
    if not (needed := cover_needed(groups.values())):
        return payees
    if not may_add_cover:
        return set()
    others = [one for one in await research.consenting_patients(session) if one not in payees]
    return payees.union(SystemRandom().sample(others, min(needed, len(others))))


async def _fund(session: Session, store: LazyStore, terms: Terms) -> list[Payment]:
    """Create the stored vouchers on the ledger.

    A patient sees a code only after it is marked as funded. An unmarked voucher therefore cannot have been spent, so
    if the ledger lacks it, it was never created.
    """
    funded: list[Payment] = []
    while batch := await store.run(partial(tables.unfunded, limit=terms.batch_max)):
        found = await in_parts([one.code for one in batch], partial(hooks.FUNDS.provider(), session))
        missing = defaultdict[tuple[str, int], list[Payment]](list)
        for payment, funds in zip(batch, found, strict=True):
            if funds is None:
                missing[payment.currency, payment.until_ms].append(payment)
        for (currency, until_ms), some in missing.items():
            amounts, codes = [one.units for one in some], [one.code for one in some]
            await hooks.VOUCHERS.provider()(
                session, bytes.fromhex(currency), amounts, until_ms, terms.programme, lambda _: None, codes
            )
        await store.run(partial(tables.mark_funded, payments=batch), write=True)
        funded += batch
    return funded
