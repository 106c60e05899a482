"""Describe a prescription's status and the next step in sentences for pharmacy staff and patients."""

from __future__ import annotations

from datetime import UTC, datetime
from decimal import Decimal
from fractions import Fraction
from typing import Final

import msgspec

from consilium.appkit import when
from consilium.applications.prescription import contract
from consilium.applications.prescription.client import SlipStatus
from consilium.applications.prescription.formats import display, fhir
from consilium.applications.prescription.model import amounts, checks, refills
from consilium.applications.prescription.model.document import OVERRIDE_PREFIX, REASON_PREFIX, Note
from consilium.applications.prescription.model.last_seen import Seen, State

COUNTABLE_UNITS: Final = frozenset(
    {"ampoule", "bottle", "capsule", "dose", "package", "patch", "tablet", "vial"}
)
"""The units that take a plural."""

_NOTHING: Final = Fraction(0)


def state_of(status: SlipStatus, time_ms: int) -> State:
    """Return a prescription's state at a block time, including expiry, which the ledger does not record."""
    slip = status.state
    if slip.state not in ("claimed", "issued"):
        return slip.state
    return "over" if time_ms >= _until_ms(status) else "on_hold" if slip.stopped else slip.state


def _until_ms(status: SlipStatus) -> int:
    return status.state.until_ms if status.text is None else status.text.limits.until_ms


def summarise(
    status: SlipStatus,
    time_ms: int,
    previous_summary: Seen | None = None,
    reported_quantity: Decimal | Fraction = _NOTHING,
) -> Seen:
    """Summarise the result of `client.show` at a block time. `reported_quantity` is the quantity of a pending
    dispensing.

    `previous_summary` supplies the clinical fields for a caller that can no longer read them, such as a pharmacy that
    has released the slip.
    """
    slip, prescription_text = status.state, status.text
    until_ms = _until_ms(status)
    ledger_summary = Seen(
        state=state_of(status, time_ms),
        clinic=slip.clinic.hex(),
        pharmacy=slip.pharmacy.hex() if slip.pharmacy else None,
        gave_last=slip.last.pharmacy.hex() if slip.last else None,
        from_ms=slip.from_ms if prescription_text is None else prescription_text.limits.from_ms,
        until_ms=until_ms,
        last_day=_day(until_ms - 1)
        if prescription_text is None
        else checks.last_day(prescription_text.limits),
        seen_ms=time_ms,
    )
    if prescription_text is None:
        return (
            ledger_summary
            if previous_summary is None
            else _with_earlier_fields(ledger_summary, previous_summary, status)
        )
    prescription = prescription_text.prescription
    available_amount, next_due_day = checks.available_now(
        prescription_text.limits, status.note or Note(), time_ms
    )
    patient, product = (
        display.person_in(prescription.bundle, "MedicationRequest"),
        display.product_of(prescription),
    )
    dispensed_products = display.dispensed_products(prescription, status.note or Note())
    reasons = [
        rule for rule in prescription_text.limits.rules if rule.startswith((REASON_PREFIX, OVERRIDE_PREFIX))
    ]
    portion_days = (
        prescription_text.limits.every_days or fhir.supply_days(prescription) * fhir.REFILL_PERCENT // 100
    )
    filled_ms, refill_ms = refills.last_fill(prescription_text.limits, status.note or Note(), portion_days)
    return msgspec.structs.replace(
        ledger_summary,
        filled_ms=filled_ms,
        refill_ms=refill_ms,
        medicine=prescription.medicine,
        request=prescription.request,
        products=prescription.products,
        patient=patient.name,
        born=patient.born,
        product="" if product == prescription.medicine else product,
        directions=display.directions_of(prescription),
        notes=(*display.notes_of(prescription), *reasons),
        substitutes=() if set(dispensed_products) <= {prescription.medicine} else dispensed_products,
        doctor=prescription_text.doctor.hex(),
        total=amounts.format_quantity(prescription_text.limits.total),
        given=amounts.format_quantity(status.given or Fraction(0)),
        left=amounts.format_quantity(status.left or Fraction(0)),
        ready=amounts.format_quantity(available_amount),
        reported=amounts.format_quantity(reported_quantity) if reported_quantity else "",
        again_day=next_due_day,
        portion=amounts.format_quantity(prescription_text.limits.portion),
        every_days=prescription_text.limits.every_days,
        unit=prescription_text.limits.unit,
    )


_CLINICAL_FIELDS: Final = (
    "born",
    "directions",
    "doctor",
    "every_days",
    "filled_ms",
    "last_day",
    "medicine",
    "notes",
    "patient",
    "portion",
    "product",
    "products",
    "refill_ms",
    "request",
    "substitutes",
    "total",
    "unit",
)
"""The summary fields that are kept if the encrypted text is no longer readable."""


def _with_earlier_fields(ledger_summary: Seen, previous_summary: Seen, status: SlipStatus) -> Seen:
    fields = {name: getattr(previous_summary, name) for name in _CLINICAL_FIELDS}
    fields["until_ms"] = min(ledger_summary.until_ms, previous_summary.until_ms)
    if previous_summary.total:
        total, excess_parts = Decimal(previous_summary.total), status.state.over
        dispensed_quantity = amounts.quantity_of(contract.WHOLE - status.state.left + excess_parts, total)
        fields["given"] = amounts.format_quantity(dispensed_quantity)
        fields["left"] = amounts.format_quantity(max(Fraction(total) - dispensed_quantity, Fraction(0)))
    return msgspec.structs.replace(ledger_summary, **fields)


def short_status(summary: Seen) -> str:
    """Describe a prescription's status in a few words."""
    dispensed_text = _dispensed_text(summary)
    match summary.state:
        case "filled":
            return dispensed_text
        case "deleted":
            return f"{dispensed_text}; the patient deleted it"
        case "cancelled" | "replaced" | "over":
            end_state = "expired" if summary.state == "over" else summary.state
            return f"{end_state}; {dispensed_text}" if summary.was_given else f"{end_state}, never collected"
        case "on_hold":
            return f"on hold; {dispensed_text}" if summary.was_given else "on hold"
        case "claimed":
            preparing_text = (
                f", which is preparing {amount_of(summary.reported, summary.unit)}"
                if summary.reported
                else ""
            )
            return f"at {summary.pharmacy}{preparing_text}" + (
                f"; {dispensed_text}" if summary.was_given else ""
            )
        case _:
            return dispensed_text if summary.was_given else "not collected"


def describe_status(summary: Seen) -> str:
    """Describe a prescription's status and the next step."""
    medicine = summary.medicine or "The prescription"
    return "\n".join([f"{medicine}: {short_status(summary)}. {_next_step(summary)}", *details(summary)])


def details(summary: Seen) -> list[str]:
    """Return the lines that a pharmacist must check: the patient, the full product, the directions and any notes."""
    if not summary.total:
        return []
    lines = [
        f"Patient: {summary.patient or 'the prescription gives no name'}"
        + (f", born {summary.born}" if summary.born else ""),
        *([f"Product: {summary.product}"] if summary.product else []),
        f"Dosage: {summary.directions or 'the prescription gives no directions'}",
        *(f"Note: {note}" for note in summary.notes),
    ]
    return ["".join(char if char.isprintable() else " " for char in line) for line in lines]


def amount_of(number: str, unit: str) -> str:
    """Format a quantity, such as `20 capsules`, `1 capsule` or `150 mL`."""
    if unit in ("", "1"):
        return number
    return f"{number} {unit}s" if unit in COUNTABLE_UNITS and number != "1" else f"{number} {unit}"


def _dispensed_text(summary: Seen) -> str:
    if not summary.total:
        return "some was dispensed" if summary.gave_last else "nothing was dispensed"
    quantity_text = summary.total if summary.given == summary.total else f"{summary.given} of {summary.total}"
    if not summary.was_given:
        return "nothing dispensed"
    excess = Decimal(summary.given) - Decimal(summary.total)
    excess_text = f", {amounts.format_quantity(excess)} more than prescribed" if excess > 0 else ""
    substitutes_text = f" as {' and '.join(summary.substitutes)}" if summary.substitutes else ""
    return f"{amount_of(quantity_text, summary.unit)} dispensed{substitutes_text}{excess_text}"


def format_prescribed(summary: Seen) -> str:
    """Format the prescribed quantity, such as `60 capsules` or `20 capsules at a time, 80 in all, 28 days apart`."""
    if summary.portion == summary.total:
        return amount_of(summary.total, summary.unit)
    interval_text = f", {summary.every_days} days apart" if summary.every_days else ""
    return f"{amount_of(summary.portion, summary.unit)} at a time, {summary.total} in all{interval_text}"


def _next_step(summary: Seen) -> str:
    match summary.state:
        case "issued" if summary.from_ms > summary.seen_ms:
            return f"Any pharmacy can dispense it from {when(summary.from_ms)}."
        case "issued":
            return f"Any pharmacy can dispense {_available_text(summary)}."
        case "claimed":
            return f"That pharmacy can dispense {_available_text(summary)}, or release it."
        case "on_hold":
            return "The prescriber can `resume` or cancel it."
        case "replaced":
            return "Ask for the newer slip."
        case "filled" | "deleted":
            return "Nothing is left. Ask the doctor if more is needed."
        case _:
            return "Ask the doctor for a new prescription."


def _available_text(summary: Seen) -> str:
    """Describe what can be dispensed next, and when."""
    if summary.ready in ("", "0"):
        return f"more from {summary.again_day}" if summary.again_day else f"the rest until {summary.last_day}"
    available_amount = amount_of(summary.ready, summary.unit)
    return (
        f"{available_amount} until {summary.last_day}"
        if summary.ready == summary.left
        else f"{available_amount} now, and more until {summary.last_day}"
    )


def _day(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms / 1000, UTC).date().isoformat()
