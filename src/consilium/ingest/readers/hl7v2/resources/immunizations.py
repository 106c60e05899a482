"""Convert a vaccination (RXA, RXR) to an Immunization."""

from __future__ import annotations

from typing import Final

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.resources.medications import administered_amount
from consilium.ingest.readers.hl7v2.resources.orders import order_numbers
from consilium.ingest.readers.hl7v2.syntax.datatypes import (
    coded,
    concept,
    each,
    joined,
    location,
    lookup,
    notes_of,
    person,
    present,
    without_empty,
    wording,
)
from consilium.ingest.readers.hl7v2.syntax.groups import Order, Treatment
from consilium.ingest.readers.hl7v2.syntax.times import day, moment

_COMPLETION: Final = {
    "": "completed",
    "CP": "completed",
    "PA": "completed",
    "RE": "not-done",
    "NA": "not-done",
}
"""An Immunization has no unknown status, and HL7's mapping reads an empty RXA-20 as completed."""
_SOURCES: Final = {"00": True, **{f"0{number}": False for number in range(1, 9)}}
"""Whether each code of table NIP001 in RXA-9 means that the sender gave the vaccine itself."""
_NO_VACCINE: Final = "998"


def immunization(order: Order, administration: Treatment) -> Json | None:
    """Convert an RXA, whether given or not. Return None if it lacks a vaccine, a date or a known status."""
    rxa = administration.head
    code, occurrence_time = concept(rxa, 5), moment(rxa, 3)
    completion = lookup(rxa, 20, _COMPLETION)
    status = lookup(rxa, 21, {"D": "entered-in-error"}) or completion
    if code is None or occurrence_time is None or status is None:
        return None
    if not rxa.peek(20) and status == "completed" and (rxa.peek(18, 0) or rxa.peek(5) == _NO_VACCINE):
        status = "not-done"
    is_primary = _SOURCES.get(rxa.peek(9))
    origin = concept(rxa, 9) if is_primary is False else None
    if is_primary:
        rxa.use(9)
    remarks = (wording(rxa, 9, repetition) for repetition in rxa.repetitions(9)[is_primary is not None :])
    rxr = next(iter(administration.all("RXR")), None)
    return without_empty(
        resourceType="Immunization",
        identifier=order_numbers(order),
        status=status,
        statusReason=concept(rxa, 18),
        vaccineCode=code,
        occurrenceDateTime=occurrence_time,
        recorded=moment(rxa, 22),
        primarySource=is_primary,
        reportOrigin=origin,
        location=location(rxa, 27) or location(rxa, 11),
        manufacturer=without_empty(display=rxa.text(17, 2) or rxa.text(17)),
        lotNumber=rxa.whole(15),
        expirationDate=day(rxa, 16),
        site=None if rxr is None else concept(rxr, 2),
        route=None if rxr is None else concept(rxr, 1),
        doseQuantity=administered_amount(rxa, is_vaccine=True),
        performer=[
            {"function": coded("v2-0443", role), "actor": actor}
            for role, people in (("AP", each(person, rxa, 10)), ("OP", each(person, order.common, 12)))
            for actor in people
        ],
        note=present(without_empty(text=joined(remarks)), *notes_of(order.common, rxa, rxr)),
        reasonCode=each(concept, rxa, 19),
        isSubpotent=True if rxa.peek(20).upper() == "PA" else None,
    )
