"""Convert a booking (SCH with its TQ1, AIS, AIP, AIL and AIG segments) to an Appointment."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import Final

from consilium.formats.dates import parse_datetime
from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.resources.timing import TIME_UNITS
from consilium.ingest.readers.hl7v2.syntax.datatypes import (
    UNKNOWN,
    concept,
    each,
    entity_identifier,
    joined,
    location,
    lookup,
    notes_of,
    person,
    present,
    without_empty,
)
from consilium.ingest.readers.hl7v2.syntax.quantities import count
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import moment

SEGMENTS: Final = frozenset({"TQ1", "RGS", "AIS", "AIP", "AIL", "AIG"})
_ENDING: Final = {"S15": "cancelled", "S16": "cancelled", "S17": "entered-in-error", "S26": "noshow"}
_BOOKING: Final = frozenset({"S12", "S13", "S14", "S18", "S19", "S20", "S21", "S22"})
_STATUSES: Final = {
    **{
        status.upper(): status
        for status in ("pending", "waitlist", "booked", "cancelled", "noshow", "arrived")
    },
    "OVERBOOK": "booked",
    "STARTED": "checked-in",
    "COMPLETE": "fulfilled",
    **dict.fromkeys(("DC", "DISCONTINUED", "CANCELED"), "cancelled"),
    "DELETED": "entered-in-error",
}
_MINUTES: Final = {"min": 1, "h": 60}
_STARTS: Final = {"AIS": 4, "AIP": 6, "AIL": 6, "AIG": 8}


def appointment(sch: Segment, details: Sequence[Segment], event: str, patient: str) -> Json | None:
    """Convert a booking, or return None if neither the event nor SCH-25 gives its status."""
    status = _ENDING.get(event) or lookup(sch, 25, _STATUSES) or ("booked" if event in _BOOKING else None)
    if status is None:
        return None
    services = [segment for segment in details if segment.name == "AIS"]
    actors = [{"reference": patient}, *(actor for segment in details for actor in _actors(segment))]
    return without_empty(
        resourceType="Appointment",
        identifier=present(entity_identifier(sch, 1, "PLAC"), entity_identifier(sch, 2, "FILL")),
        status=status,
        serviceType=[code for service in services for code in each(concept, service, 3)],
        appointmentType=concept(sch, 8),
        reasonCode=each(concept, sch, 7),
        **_times(sch, details),
        comment=joined(note["text"] for note in notes_of(sch, *details)),
        participant=[{"actor": actor, "status": "accepted"} for actor in actors],
    )


def _actors(segment: Segment) -> list[Json]:
    if segment.peek(2).upper() == "D":  # The segment removes its resource from the booking.
        return []
    if segment.name == "AIG":
        return present(without_empty(display=segment.text(3, 2) or segment.text(3)))
    return (
        each(person, segment, 3)
        if segment.name == "AIP"
        else each(location, segment, 3)
        if segment.name == "AIL"
        else []
    )


def _times(sch: Segment, details: Sequence[Segment]) -> Json:
    tq1 = next((segment for segment in details if segment.name == "TQ1" and segment.peek(7)), None)
    start, end = (moment(tq1, 7), moment(tq1, 8)) if tq1 else (moment(sch, 11, 4), moment(sch, 11, 5))
    minutes = _minutes(sch, 9)
    for segment in details:
        if start is None and segment.name in _STARTS:
            start = moment(segment, _STARTS[segment.name])
            minutes = minutes or _minutes(segment, _STARTS[segment.name] + 3)
    if start is None or any("T" not in time_text for time_text in present(start, end)):
        # `start` needs a time and a zone.
        return without_empty(
            minutesDuration=minutes, requestedPeriod=present(without_empty(start=start, end=end))
        )
    if end is None and minutes:
        try:
            end = (parse_datetime(start) + timedelta(minutes=minutes)).isoformat()
        except ValueError, OverflowError:
            end = None
    return without_empty(start=start, end=end, _end=None if end else UNKNOWN, minutesDuration=minutes)


def _minutes(segment: Segment, field: int) -> int | None:
    factor = _MINUTES.get(TIME_UNITS.get(segment.peek(field + 1).upper(), ""))
    number = factor and count(segment, field)
    if not (factor and number):
        return None
    segment.use(field + 1)
    return number * factor
