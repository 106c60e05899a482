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

COUNTED: Final = frozenset({"ampoule", "bottle", "capsule", "dose", "package", "patch", "tablet", "vial"})
"""The units that take a plural."""

_NOTHING: Final = Fraction(0)


def state_of(found: SlipStatus, time_ms: int) -> State:
    """Return a prescription's state at a block time, including expiry, which the ledger does not record."""
    slip = found.state
    if slip.state not in ("claimed", "issued"):
        return slip.state
    return "over" if time_ms >= _until_ms(found) else "on_hold" if slip.stopped else slip.state


def _until_ms(found: SlipStatus) -> int:
    return found.state.until_ms if found.text is None else found.text.limits.until_ms


def seen(
    found: SlipStatus, time_ms: int, before: Seen | None = None, reported: Decimal | Fraction = _NOTHING
) -> Seen:
    """Summarise the result of `client.show` at a block time. `reported` is the pending quantity.

    `before` supplies the clinical fields for a caller that can no longer read them, such as a pharmacy that has
    released the slip.
    """
    slip, text = found.state, found.text
    until_ms = _until_ms(found)
    about = Seen(
        state=state_of(found, time_ms),
        clinic=slip.clinic.hex(),
        pharmacy=slip.pharmacy.hex() if slip.pharmacy else None,
        gave_last=slip.last.pharmacy.hex() if slip.last else None,
        from_ms=slip.from_ms if text is None else text.limits.from_ms,
        until_ms=until_ms,
        last_day=_day(until_ms - 1) if text is None else checks.last_day(text.limits),
        seen_ms=time_ms,
    )
    if text is None:
        return about if before is None else _recalled(about, before, found)
    prescription = text.prescription
    ready, again_day = checks.ready(text.limits, found.note or Note(), time_ms)
    patient, product = (
        display.person_in(prescription.bundle, "MedicationRequest"),
        display.product_of(prescription),
    )
    dispensed = display.dispensed_products(prescription, found.note or Note())
    reasons = [one for one in text.limits.rules if one.startswith((REASON_PREFIX, OVERRIDE_PREFIX))]
    portion_days = text.limits.every_days or fhir.supply_days(prescription) * fhir.REFILL_PERCENT // 100
    filled_ms, refill_ms = refills.last_fill(text.limits, found.note or Note(), portion_days)
    return msgspec.structs.replace(
        about,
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
        substitutes=() if set(dispensed) <= {prescription.medicine} else dispensed,
        doctor=text.doctor.hex(),
        total=amounts.written(text.limits.total),
        given=amounts.written(found.given or Fraction(0)),
        left=amounts.written(found.left or Fraction(0)),
        ready=amounts.written(ready),
        reported=amounts.written(reported) if reported else "",
        again_day=again_day,
        portion=amounts.written(text.limits.portion),
        every_days=text.limits.every_days,
        unit=text.limits.unit,
    )


_SAID: Final = (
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


def _recalled(about: Seen, before: Seen, found: SlipStatus) -> Seen:
    recalled = {name: getattr(before, name) for name in _SAID}
    recalled["until_ms"] = min(about.until_ms, before.until_ms)
    if before.total:
        total, over = Decimal(before.total), found.state.over
        given = amounts.given_of(contract.WHOLE - found.state.left + over, total)
        recalled["given"] = amounts.written(given)
        recalled["left"] = amounts.written(max(Fraction(total) - given, Fraction(0)))
    return msgspec.structs.replace(about, **recalled)


def short_status(one: Seen) -> str:
    """Describe a prescription's status in a few words."""
    given = _given(one)
    match one.state:
        case "filled":
            return given
        case "deleted":
            return f"{given}; the patient deleted it"
        case "cancelled" | "replaced" | "over":
            ended = "expired" if one.state == "over" else one.state
            return f"{ended}; {given}" if one.was_given else f"{ended}, never collected"
        case "on_hold":
            return f"on hold; {given}" if one.was_given else "on hold"
        case "claimed":
            giving = f", which is preparing {amount_of(one.reported, one.unit)}" if one.reported else ""
            return f"at {one.pharmacy}{giving}" + (f"; {given}" if one.was_given else "")
        case _:
            return given if one.was_given else "not collected"


def describe_status(one: Seen) -> str:
    """Describe a prescription's status and the next step."""
    medicine = one.medicine or "The prescription"
    return "\n".join([f"{medicine}: {short_status(one)}. {_next(one)}", *details(one)])


def details(one: Seen) -> list[str]:
    """Return the lines that a pharmacist must check: the patient, the full product, the directions and any notes."""
    if not one.total:
        return []
    lines = [
        f"Patient: {one.patient or 'the prescription gives no name'}"
        + (f", born {one.born}" if one.born else ""),
        *([f"Product: {one.product}"] if one.product else []),
        f"Dosage: {one.directions or 'the prescription gives no directions'}",
        *(f"Note: {note}" for note in one.notes),
    ]
    return ["".join(char if char.isprintable() else " " for char in line) for line in lines]


def amount_of(number: str, unit: str) -> str:
    """Format a quantity, such as `20 capsules`, `1 capsule` or `150 mL`."""
    if unit in ("", "1"):
        return number
    return f"{number} {unit}s" if unit in COUNTED and number != "1" else f"{number} {unit}"


def _given(one: Seen) -> str:
    if not one.total:
        return "some was dispensed" if one.gave_last else "nothing was dispensed"
    of = one.total if one.given == one.total else f"{one.given} of {one.total}"
    if not one.was_given:
        return "nothing dispensed"
    over = Decimal(one.given) - Decimal(one.total)
    beyond = f", {amounts.written(over)} more than prescribed" if over > 0 else ""
    products = f" as {' and '.join(one.substitutes)}" if one.substitutes else ""
    return f"{amount_of(of, one.unit)} dispensed{products}{beyond}"


def ordered(one: Seen) -> str:
    """Format the prescribed quantity, such as `60 capsules` or `20 capsules at a time, 80 in all, 28 days apart`."""
    if one.portion == one.total:
        return amount_of(one.total, one.unit)
    apart = f", {one.every_days} days apart" if one.every_days else ""
    return f"{amount_of(one.portion, one.unit)} at a time, {one.total} in all{apart}"


def _next(one: Seen) -> str:
    match one.state:
        case "issued" if one.from_ms > one.seen_ms:
            return f"Any pharmacy can dispense it from {when(one.from_ms)}."
        case "issued":
            return f"Any pharmacy can dispense {_ready(one)}."
        case "claimed":
            return f"That pharmacy can dispense {_ready(one)}, or release it."
        case "on_hold":
            return "The prescriber can `resume` or cancel it."
        case "replaced":
            return "Ask for the newer slip."
        case "filled" | "deleted":
            return "Nothing is left. Ask the doctor if more is needed."
        case _:
            return "Ask the doctor for a new prescription."


def _ready(one: Seen) -> str:
    """Describe what can be dispensed next, and when."""
    if one.ready in ("", "0"):
        return f"more from {one.again_day}" if one.again_day else f"the rest until {one.last_day}"
    now = amount_of(one.ready, one.unit)
    return (
        f"{now} until {one.last_day}"
        if one.ready == one.left
        else f"{now} now, and more until {one.last_day}"
    )


def _day(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms / 1000, UTC).date().isoformat()
