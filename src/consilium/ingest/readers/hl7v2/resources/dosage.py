"""Convert the dose, route and timing of a pharmacy order to FHIR Dosages. A missing dose stays missing."""

from __future__ import annotations

import re
from collections.abc import Sequence
from decimal import Decimal
from itertools import accumulate
from typing import Final, NamedTuple

import msgspec

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.resources.timing import Schedule, is_default
from consilium.ingest.readers.hl7v2.syntax.datatypes import (
    UCUM,
    concept,
    each,
    joined,
    present,
    without_empty,
    wording,
)
from consilium.ingest.readers.hl7v2.syntax.groups import Treatment
from consilium.ingest.readers.hl7v2.syntax.quantities import composite_quantity, quantity
from consilium.ingest.readers.hl7v2.syntax.segments import Segment

_STRENGTH: Final = re.compile(
    r"\D*?(\d{1,9}(?:\.\d{1,9})?) ?(mg|mcg|ug|g)\b(?!/)\D*", re.IGNORECASE | re.ASCII
)
"""Matches the name of a product that has one strength, such as `Warfarin 5 MG Oral Tablet`."""


class DoseFields(NamedTuple):
    """The field numbers of the dosage in an RXO or RXE segment. The maximum dose and the unit are the two fields after
    `minimum`, and the product is the field before it.
    """

    minimum: int
    instructions: int
    rate: int
    daily_dose: int


def route(treatment: Treatment) -> Json:
    """Convert the first RXR. Further ones are alternatives, which a Dosage cannot hold."""
    for rxr in treatment.all("RXR")[:1]:
        return without_empty(site=concept(rxr, 2), route=concept(rxr, 1), method=concept(rxr, 4))
    return {}


def dosages(treatment: Treatment, fields: DoseFields, timings: Sequence[Schedule]) -> list[Json]:
    """Return an order's Dosage for each timing, or one if there is no timing."""
    order = treatment.head
    dose = _dose(order, fields.minimum)
    daily_dose = composite_quantity(order, fields.daily_dose)
    one_day = {"value": 1, "unit": "d", "system": UCUM, "code": "d"}
    common_fields = without_empty(
        **route(treatment), maxDosePerPeriod=daily_dose and {"numerator": daily_dose, "denominator": one_day}
    )
    rate = without_empty(rateQuantity=quantity(order, fields.rate, fields.rate + 1))
    instructions = joined(each(wording, order, fields.instructions))
    return timed_dosages(timings, common_fields, instructions, dose, rate, order.peek(fields.minimum - 1, 2))


def timed_dosages(
    timings: Sequence[Schedule],
    common_fields: Json,
    instructions: str,
    dose: Json,
    rate: Json,
    product: str = "",
) -> list[Json]:
    """Combine each timing with the elements that all of an order's Dosages share."""
    if not timings:
        return present(without_empty(text=instructions, **common_fields, doseAndRate=present(dose | rate)))
    positions = list(accumulate((schedule.is_followed for schedule in timings[:-1]), initial=1))
    # The steps of a taper have their own doses, and the order states one of them.
    is_taper = len(timings) > 1 and any(
        schedule.amount is None
        or is_default(schedule.amount)
        or _is_same(schedule.amount, dose.get("doseQuantity"))
        for schedule in timings
    )
    doses = [_dose_each_time(dose, schedule, product, is_taper=is_taper) for schedule in timings]
    return present(
        *(
            without_empty(
                sequence=position if positions[-1] > 1 else None,
                text=joined((instructions, dose_text, schedule.text)),
                additionalInstruction=present(
                    None if schedule.is_as_needed else without_empty(text=schedule.condition)
                ),
                timing=schedule.timing,
                asNeededBoolean=True if schedule.is_as_needed and not schedule.condition else None,
                asNeededCodeableConcept=without_empty(text=schedule.condition)
                if schedule.is_as_needed
                else None,
                **common_fields,
                doseAndRate=present(step_dose | rate),
            )
            for position, schedule, (step_dose, dose_text) in zip(positions, timings, doses, strict=True)
        )
    )


def _dose(order: Segment, field: int) -> Json:
    low, high = quantity(order, field, field + 2), quantity(order, field + 1, field + 2)
    if high is None or high == low:
        return without_empty(doseQuantity=low)
    return {"doseRange": without_empty(low=low, high=high)}


def _value(amount: Json) -> Decimal:
    return Decimal(bytes(amount["value"]).decode())


def _is_same(amount: Json, other: Json | None) -> bool:
    return other is not None and _value(amount) == _value(other) and amount.get("unit") == other.get("unit")


def _dose_each_time(dose: Json, timing: Schedule, product: str, *, is_taper: bool) -> tuple[Json, str]:
    """Return the dose for one timing of an order, and a text that explains it.

    HL7 defines the timing's quantity as a multiple of the order's dose, but senders also count tablets with it. It is
    converted only if both readings agree.
    """
    amount, ordered = timing.amount, dose.get("doseQuantity")
    if amount is None or _is_same(amount, ordered) or is_default(amount):
        return dose, ""
    if not dose:
        return {"doseQuantity": amount}, ""
    if ordered is not None:
        count, size = _value(amount), _value(ordered)
        unit, amount_unit = (measure.get("unit", "").lower() for measure in (ordered, amount))
        name_match = _STRENGTH.fullmatch(product)
        strength = Decimal(name_match[1]) if name_match and name_match[2].lower() == unit else None
        if amount_unit and amount_unit == unit and is_taper:
            return {"doseQuantity": amount}, ""
        if amount_unit and amount_unit != unit and strength and count * strength == size:
            return dose, f"{count} {amount['unit']}"
        if not amount_unit and count > 0 and size == strength:
            total = msgspec.Raw(f"{count * size:f}".encode())
            return {
                "doseQuantity": ordered | {"value": total}
            }, f"{count} \N{MULTIPLICATION SIGN} {size} {ordered['unit']}"
    timing.segment.report(
        timing.field, "the quantity of the timing may change the dose, and was not converted"
    )
    return dose, ""
