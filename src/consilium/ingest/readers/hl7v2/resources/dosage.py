"""Convert the dose, route and timing of a pharmacy order to FHIR Dosages. A missing dose stays missing."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.resources.timing import Schedule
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


class DoseFields(NamedTuple):
    """The field numbers of the dosage in an RXO or RXE segment. The maximum dose and the unit are the two fields after
    `minimum`.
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
    return timed_dosages(timings, common_fields, instructions, dose, rate)


def timed_dosages(
    timings: Sequence[Schedule], common_fields: Json, instructions: str, dose: Json, rate: Json
) -> list[Json]:
    """Combine each timing with the elements that all of an order's Dosages share."""
    if not timings:
        return present(without_empty(text=instructions, **common_fields, doseAndRate=present(dose | rate)))
    is_sequence = len(timings) > 1 and all(_is_followed(schedule) for schedule in timings[:-1])
    return present(
        *(
            without_empty(
                sequence=position if is_sequence else None,
                text=joined((instructions, schedule.text)),
                additionalInstruction=present(
                    None if schedule.is_as_needed else without_empty(text=schedule.condition)
                ),
                timing=schedule.timing,
                asNeededBoolean=True if schedule.is_as_needed and not schedule.condition else None,
                asNeededCodeableConcept=without_empty(text=schedule.condition)
                if schedule.is_as_needed
                else None,
                **common_fields,
                doseAndRate=present(_dose_each_time(dose, schedule) | rate),
            )
            for position, schedule in enumerate(timings, 1)
        )
    )


def _dose(order: Segment, field: int) -> Json:
    low, high = quantity(order, field, field + 2), quantity(order, field + 1, field + 2)
    if high is None or high == low:
        return without_empty(doseQuantity=low)
    return {"doseRange": without_empty(low=low, high=high)}


def _dose_each_time(dose: Json, timing: Schedule) -> Json:
    """Return the dose for one timing of an order. The timing's quantity is used as the dose only if it has a unit and
    the order has no dose.
    """
    amount = timing.amount
    if amount is None or dose == {"doseQuantity": amount}:
        return dose
    if "unit" not in amount and bytes(amount["value"]) == b"1":
        return dose  # This is HL7's default, not a dose.
    if "unit" in amount and not dose:
        return {"doseQuantity": amount}
    timing.segment.report(
        timing.field, "the quantity of the timing may change the dose, and was not converted"
    )
    return dose


def _is_followed(timing: Schedule) -> bool:
    """Return whether a timing's conjunction field is `S` (sequential), so that the next timing starts after
    this one.
    """
    conjunction_position = (12, 1) if timing.segment.name == "TQ1" else (timing.field, 9)
    return timing.segment.peek(*conjunction_position).upper() == "S" and bool(
        timing.segment.text(*conjunction_position)
    )
