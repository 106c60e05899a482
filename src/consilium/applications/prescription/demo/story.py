"""The `consilium demo prescription` demo: two pharmacies race to dispense one slip, and the chain learns little."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from datetime import UTC, datetime
from decimal import Decimal
from typing import Final

from consilium.appkit import DOCTOR, PATIENT, Stage, Teller, demo_actors
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.client import SlipStatus
from consilium.applications.prescription.formats import orders, typed_orders
from consilium.applications.prescription.formats.typed_orders import Amount, Order
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.workflows import status_text
from consilium.applications.prescription.workflows.dispensing_point import with_current_state
from consilium.client import Session, Wallet
from consilium.contracts.api import DAY_MS
from consilium.formats import strict
from consilium.ledger.api import Refused

INSTITUTIONS: Final = ("Hillside Practice", "Linden Pharmacy", "Harbour Pharmacy", "Medical Board")
PRACTICE, LINDEN, HARBOUR, BOARD = range(4)
ORDER: Final = Order("Amoxicillin 500 mg", None, Amount(Decimal(20), "capsules"), 0, 0, PATIENT, None, True)
DAYS: Final = 28
LEFT_COLUMN_CHARS: Final = 30


async def tell(stage: Stage) -> None:
    """Run the demo. Each step is printed after it has happened."""
    sessions, teller = stage.sessions, stage.teller
    doctor = await _accredit_parties(sessions)
    teller.heading("A doctor prescribes")
    status = await _issue(sessions[PRACTICE], doctor)
    teller.tell(
        f"{DOCTOR} of {INSTITUTIONS[PRACTICE]} prescribes {ORDER.amount} of {ORDER.medicine} for {PATIENT}, "
        "a fictional patient. She gets a slip, on paper or on her phone:"
    )
    teller.row(status.slip.code)
    teller.tell("Compare what a pharmacy reads from her slip with what every node in the network knows:")
    _show_comparison(teller, status)

    teller.heading("She presents it at two pharmacies at the same time")
    pharmacies = [sessions[LINDEN], sessions[HARBOUR]]
    teller.tell("Both enter the code and try to dispense it at the same moment:")
    outcomes = await asyncio.gather(*(_try_fill(pharmacy, status) for pharmacy in pharmacies))
    for name, (is_dispensed, message) in zip(INSTITUTIONS[LINDEN : HARBOUR + 1], outcomes, strict=True):
        teller.answer(f"{name}: {message}", is_dispensed)
    if [is_dispensed for is_dispensed, _ in outcomes].count(True) != 1:
        raise Refused("demo.failed", "exactly one pharmacy should have filled the prescription")
    teller.tell(
        "The pharmacies did not contact each other or a central service. The four nodes agreed on which was "
        "first."
    )

    teller.heading("The doctor sees that it was dispensed")
    summary = status_text.summarise(
        await client.show(sessions[PRACTICE], status.slip.view), await sessions[PRACTICE].tip_ms()
    )
    teller.row(f"{summary.medicine}: {status_text.short_status(summary)}")
    teller.tell(f"{INSTITUTIONS[BOARD]} has every block, and knows neither {PATIENT} nor her medicine.")


async def _accredit_parties(sessions: Sequence[Session]) -> Wallet:
    """Enrol the doctor, have the board accredit all parties, and return the doctor's wallet."""
    doctor, board = await demo_actors.practitioner(sessions[PRACTICE]), sessions[BOARD]
    end_ms = await board.tip_ms() + 365 * DAY_MS
    subjects: list[tuple[bytes, contract.Task]] = [
        (sessions[PRACTICE].identity, "prescribe"),
        (doctor.identity, "prescribe"),
        (sessions[LINDEN].identity, "dispense"),
        (sessions[HARBOUR].identity, "dispense"),
    ]
    await asyncio.gather(*(client.accredit(board, subject, task, end_ms) for subject, task in subjects))
    return doctor


async def _issue(practice: Session, doctor: Wallet) -> SlipStatus:
    until_ms = await practice.tip_ms() + DAYS * DAY_MS
    with strict.collect():  # The demo has no drug table, and the notice about it is not part of the story.
        ((prescription, limits, _),) = await orders.parse_orders(practice, ORDER, DOCTOR, until_ms, None)
    return await client.issue(practice, doctor, prescription, limits)


def _show_comparison(teller: Teller, status: SlipStatus) -> None:
    slip, ledger_last_day = (
        status.state,
        datetime.fromtimestamp((status.state.until_ms - 1) / 1000, UTC).date(),
    )
    exact_until_ms = status.text.limits.until_ms if status.text is not None else slip.until_ms
    last_day = datetime.fromtimestamp((exact_until_ms - 1) / 1000, UTC).date()
    comparison_rows = [
        ("the slip says", "the chain knows"),
        (PATIENT, f"a single-use key: {slip.key.hex()[:8]}…"),
        (ORDER.medicine, f"a digest: {slip.text.hex()[:8]}…"),
        (str(ORDER.amount), "100% remains"),
        (f"until {last_day}", f"expires by {ledger_last_day}"),
        (f"{DOCTOR}, {INSTITUTIONS[PRACTICE]}", INSTITUTIONS[PRACTICE]),
    ]
    for slip_text, chain_text in comparison_rows:
        teller.row(f"{slip_text:<{LEFT_COLUMN_CHARS}}  {chain_text}")


async def _try_fill(pharmacy: Session, issued_status: SlipStatus) -> tuple[bool, str]:
    """Try to dispense the prescription. Return whether it succeeded and the message for the pharmacist."""
    now = datetime.fromtimestamp(await pharmacy.tip_ms() / 1000, UTC)
    dispenses = [typed_orders.dispense(None, ORDER.amount, now)]
    try:
        await with_current_state(
            pharmacy,
            slips.read(issued_status.slip.code),
            lambda status: client.fill(pharmacy, status, dispenses),
        )
    except Refused as refusal:
        if not refusal.code.startswith("prescription."):
            raise
        return False, f"No. {refusal.entry.cause}"
    return True, f"{ORDER.amount} dispensed"
