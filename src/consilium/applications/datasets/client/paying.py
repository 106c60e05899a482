"""Pool the patients' revenue shares from many orders and pay them as equal vouchers, one for each patient
(docs/adr/0068).
"""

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
from consilium.applications.datasets.model.payouts import Payment, decoys_needed
from consilium.client import PatientChannel, Session, erased_patients, in_parts, new_id, research
from consilium.contracts.api import DAY_MS
from consilium.formats import secret_codes, strict
from consilium.ledger.api import Refused

WAIT_MS: Final = 30 * DAY_MS
"""How long a payout of the patients' revenue share waits for orders about other offers or diseases, so that a voucher
does not identify a study.
"""
UNREACHABLE_WARNING: Final = (
    "Patients cannot fetch vouchers from this institution while no validator reaches its node. Collect its orders with "
    "`consilium datasets earn --vouchers FILE`, and hand out the codes."
)


class Terms(NamedTuple):
    """The settings of a payout: the funding programme, the vouchers' lifetime and the batch size of a transaction."""

    programme: bytes
    lifetime_ms: int
    batch_max: int


async def warn_if_unreachable(session: Session) -> None:
    """Warn a provider whose patients cannot fetch their vouchers.

    This is not an error, because the provider can hand out codes instead, or start its node later.
    """
    try:
        await (await PatientChannel.open(session, "datasets", session.identity)).node.status()
    except Refused as refusal:
        if refusal.code != "rpc.unreachable":
            raise
        strict.note(UNREACHABLE_WARNING)


async def pay(session: Session, store: LazyStore, payout_settings: Terms, is_urgent: bool) -> list[Payment]:
    """Plan the payouts that are due and fund them, including any that an interrupted run left unfunded.

    Returns the payments that were funded.
    """
    time_ms, orders_by_currency, closed_order_ids = (
        await session.tip_ms(),
        defaultdict[bytes, dict[bytes, Ordered]](dict),
        [],
    )
    overdue_currencies = set()
    for sale in await store.run(tables.sales):
        order = await queries.order(session, sale.order)
        if order.state == "earned" and sale.collected_ms is not None and order.offer.currency:
            orders_by_currency[order.offer.currency][sale.order] = order
            if is_urgent or time_ms >= sale.collected_ms + WAIT_MS:
                overdue_currencies.add(order.offer.currency)
        elif time_ms >= order.until_ms + DAY_MS:  # It was refunded, or paid out as printed codes.
            closed_order_ids.append(sale.order)
    if closed_order_ids:
        await store.run(partial(tables.forget, order_ids=closed_order_ids), write=True)
    if orders_by_currency:
        await warn_if_unreachable(session)
    for currency, orders in orders_by_currency.items():
        payees = await _payees(session, store, orders, may_add_decoys=currency in overdue_currencies)
        if payees and (
            voucher_amount := sum(pooled_order.offer.share for pooled_order in orders.values()) // len(payees)
        ):
            until_ms = (time_ms + payout_settings.lifetime_ms) // DAY_MS * DAY_MS
            codes = (secret_codes.write(secret_codes.VOUCHER, new_id()) for _ in payees)
            payments = [Payment(code, currency.hex(), voucher_amount, time_ms, until_ms) for code in codes]
            payments_by_patient = dict(zip(payees, payments, strict=True))
            await store.run(
                partial(tables.settle, order_ids=[*orders], payments_by_patient=payments_by_patient),
                write=True,
            )
    return await _fund(session, store, payout_settings)


async def _payees(
    session: Session, store: LazyStore, orders: Mapping[bytes, Ordered], *, may_add_decoys: bool
) -> set[bytes]:
    """Return the patients to pay for a pool of orders, or an empty set if the payout must wait for more orders."""
    patients_by_order = await store.run(partial(tables.members_of, order_ids=orders))
    payees = set[bytes]().union(*patients_by_order.values())
    payees -= set(await erased_patients(session, sorted(payees)))
    patients_by_subject = defaultdict[bytes | str, set[bytes]](set)
    for order_id, order in orders.items():
        subjects: list[bytes | str] = [order.offer.offer, *order.offer.terms.diseases, *order.asked.diseases]
        for subject in subjects:
            patients_by_subject[subject] |= patients_by_order[order_id] & payees
    if not (decoy_count := decoys_needed(patients_by_subject.values())):
        return payees
    if not may_add_decoys:
        return set()
    other_patients = [
        patient for patient in await research.consenting_patients(session) if patient not in payees
    ]
    return payees.union(SystemRandom().sample(other_patients, min(decoy_count, len(other_patients))))


async def _fund(session: Session, store: LazyStore, payout_settings: Terms) -> list[Payment]:
    """Create on the ledger the vouchers that the store lists as unfunded.

    A patient sees a voucher's code only after the store marks it as funded. An unfunded voucher therefore cannot have
    been spent, so if the ledger lacks it, it was never created.
    """
    funded_payments: list[Payment] = []
    while batch := await store.run(partial(tables.unfunded, limit=payout_settings.batch_max)):
        balances = await in_parts(
            [payment.code for payment in batch], partial(hooks.FUNDS.provider(), session)
        )
        missing_vouchers = defaultdict[tuple[str, int], list[Payment]](list)
        for payment, funds in zip(batch, balances, strict=True):
            if funds is None:
                missing_vouchers[payment.currency, payment.until_ms].append(payment)
        for (currency, until_ms), payments in missing_vouchers.items():
            amounts, codes = [payment.units for payment in payments], [payment.code for payment in payments]
            await hooks.VOUCHERS.provider()(
                session,
                bytes.fromhex(currency),
                amounts,
                until_ms,
                payout_settings.programme,
                lambda _: None,
                codes,
            )
        await store.run(partial(tables.mark_funded, payments=batch), write=True)
        funded_payments += batch
    return funded_payments
