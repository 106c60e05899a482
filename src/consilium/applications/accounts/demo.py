"""The `consilium demo accounts` demo: a payment, a voucher that cannot be spent twice, and balances that add up."""

from __future__ import annotations

from typing import Final

from consilium.appkit import PATIENT, Stage
from consilium.applications.accounts import client
from consilium.applications.accounts.client.queries import Currency
from consilium.applications.accounts.contract import Part
from consilium.applications.accounts.model import voucher
from consilium.client import Session
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused

INSTITUTIONS: Final = ("North Hospital", "Linden Pharmacy", "Harbour Pharmacy", "Trust Bank")
HOSPITAL, LINDEN, HARBOUR, BANK = range(4)
CODE: Final = "EUR"
LIMIT: Final = 1_000_000_00
PAID_IN: Final = 5_000_00
BILL: Final = 1_234_50
FARE: Final = 40_00
NAME_CHARS: Final = 20


async def tell(stage: Stage) -> None:
    """Run the demo. Each step is printed after it has happened."""
    sessions, teller = stage.sessions, stage.teller
    hospital, linden, harbour, bank = sessions
    teller.heading("An issuer backs the money")
    await client.open(bank, CODE, LIMIT)
    euros = await client.currency(bank, CODE)
    await client.transfer(bank, euros.id, [Part(hospital.identity, PAID_IN, None)])
    teller.tell(
        f"{INSTITUTIONS[BANK]} opened a currency and is liable for every balance in it. It paid "
        f"{euros.written(PAID_IN)} to {INSTITUTIONS[HOSPITAL]}, which uses it to pay an invoice:"
    )
    await client.transfer(hospital, euros.id, [Part(linden.identity, BILL, None)])
    teller.answer(f"{euros.written(BILL)} went to {INSTITUTIONS[LINDEN]}", True)
    teller.tell(f"{INSTITUTIONS[LINDEN]} mistypes an amount and tries to pay more than its balance:")
    await stage.refused(
        client.transfer(linden, euros.id, [Part(hospital.identity, PAID_IN, None)]), "accounts"
    )

    teller.heading("Individuals receive vouchers")
    until_ms = await hospital.tip_ms() + 90 * DAY_MS
    (paper_voucher,), _ = await client.give(hospital, euros.id, [FARE], until_ms)
    teller.tell(
        f"{PATIENT}, a fictional patient, receives {euros.written(FARE)} for travel costs. An account would "
        "show every member what she receives and spends, so she gets a voucher code on paper or on her "
        "phone:"
    )
    teller.row(paper_voucher.code)
    presented_voucher = voucher.read(paper_voucher.code)
    await client.take(linden, presented_voucher)
    teller.answer(f"{INSTITUTIONS[LINDEN]} redeems it", True)
    teller.tell(f"A copy of the voucher is presented at {INSTITUTIONS[HARBOUR]}:")
    await stage.refused(client.take(harbour, presented_voucher), "accounts")

    teller.heading("The balances add up")
    teller.tell(
        "Every node knows each institution's balance and checks each payment, so no money is created or lost:"
    )
    total = 0
    for name, session in zip(INSTITUTIONS, sessions, strict=True):
        units = await _read_balance(bank, session.identity, euros)
        total += units
        teller.row(f"{name:<{NAME_CHARS}}{euros.written(units):>16}")
    if total:
        raise Refused("demo.failed", f"the balances add up to {total} minor units instead of zero")
    teller.row(f"{'together':<{NAME_CHARS}}{euros.written(total):>16}")


async def _read_balance(session: Session, holder: bytes, euros: Currency) -> int:
    balances = await client.balance(session, holder)
    return sum(balance.units for balance in balances if balance.currency.id == euros.id)
