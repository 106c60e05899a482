"""`consilium demo accounts`: a payment, a voucher that two counters are shown, and a sum that everybody can check."""

from __future__ import annotations

from typing import Final

from consilium.appkit import PATIENT, Stage
from consilium.applications.accounts import client
from consilium.applications.accounts.contract import Part
from consilium.applications.accounts.model import voucher
from consilium.applications.accounts.operations.queries import Currency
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
    """The whole story. Each sentence is printed after its act."""
    sessions, teller = stage.sessions, stage.teller
    hospital, linden, harbour, bank = sessions
    teller.heading("Money begins with who stands for it")
    await client.open(bank, CODE, LIMIT)
    euros = await client.currency(bank, CODE)
    await client.transfer(bank, euros.id, [Part(hospital.identity, PAID_IN, None)])
    teller.tell(
        f"{INSTITUTIONS[BANK]} opened a currency, and owes whoever has some of it. It paid {euros.written(PAID_IN)} to "
        f"{INSTITUTIONS[HOSPITAL]}, which pays a bill with it:"
    )
    await client.transfer(hospital, euros.id, [Part(linden.identity, BILL, None)])
    teller.answer(f"{euros.written(BILL)} went to {INSTITUTIONS[LINDEN]}", True)
    teller.tell(f"{INSTITUTIONS[LINDEN]} types a sum wrong, and would pay more than it has:")
    await stage.refused(
        client.transfer(linden, euros.id, [Part(hospital.identity, PAID_IN, None)]), "accounts"
    )

    teller.heading("People get vouchers")
    until_ms = await hospital.tip_ms() + 90 * DAY_MS
    (paper,), _ = await client.give(hospital, euros.id, [FARE], until_ms)
    teller.tell(
        f"{PATIENT}, an invented patient, gets {euros.written(FARE)} for her fare. She has no account, where everybody "
        "would see what she gets and pays. She has a code, on paper or on her phone:"
    )
    teller.row(paper.code)
    shown = voucher.read(paper.code)
    await client.take(linden, shown)
    teller.answer(f"{INSTITUTIONS[LINDEN]} takes it", True)
    teller.tell(f"Somebody shows a copy of it at {INSTITUTIONS[HARBOUR]}:")
    await stage.refused(client.take(harbour, shown), "accounts")

    teller.heading("It adds up")
    teller.tell(
        "Every node knows what each institution has, and checks each payment. Nothing appears or vanishes:"
    )
    total = 0
    for name, session in zip(INSTITUTIONS, sessions, strict=True):
        units = await _has(bank, session.identity, euros)
        total += units
        teller.row(f"{name:<{NAME_CHARS}}{euros.written(units):>16}")
    if total:
        raise Refused("demo.failed", f"{total} minor units are too many")
    teller.row(f"{'together':<{NAME_CHARS}}{euros.written(total):>16}")


async def _has(session: Session, who: bytes, euros: Currency) -> int:
    found = await client.balance(session, who)
    return sum(one.units for one in found if one.currency.id == euros.id)
