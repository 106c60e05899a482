"""Convert an order's timing (TQ1, or the older TQ data type) to a FHIR Timing and the instructions around it."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.syntax.datatypes import (
    UCUM,
    concept,
    joined,
    lookup,
    present,
    without_empty,
)
from consilium.ingest.readers.hl7v2.syntax.quantities import composite_quantity, count, decimal
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import moment, time_of_day

PRIORITIES: Final = {"S": "stat", "A": "asap", "R": "routine"}
TIME_UNITS: Final = {
    **dict.fromkeys(("S", "SEC", "SECOND", "SECONDS"), "s"),
    **dict.fromkeys(("MIN", "MINUTE", "MINUTES"), "min"),
    **dict.fromkeys(("H", "HR", "HOUR", "HOURS"), "h"),
    **dict.fromkeys(("D", "DAY", "DAYS"), "d"),
    **dict.fromkeys(("WK", "WEEK", "WEEKS"), "wk"),
    **dict.fromkeys(("MO", "MONTH", "MONTHS"), "mo"),
}
_PER_DAY: Final = {"QD": 1, "DAILY": 1, "BID": 2, "TID": 3, "QID": 4}
_LETTER_UNITS: Final = {"S": "s", "M": "min", "H": "h", "D": "d", "W": "wk", "L": "mo"}
_INTERVAL: Final = re.compile(r"Q([1-9][0-9]{0,3})([SMHDWL])")
_DURATION: Final = re.compile(r"([SMHDWLX])([1-9][0-9]{0,3})")
_AS_NEEDED: Final = "PRN"


@dataclass(frozen=True, slots=True)
class Schedule:
    """One timing of an order. `amount` is the quantity for each occurrence, and `segment` and `field` say where the
    message states it.
    """

    timing: Json
    segment: Segment
    field: int
    amount: Json | None = None
    priority: str | None = None
    is_as_needed: bool = False
    condition: str = ""
    text: str = ""


def schedules(timings: list[Segment], *tq_fields: tuple[Segment | None, int]) -> list[Schedule]:
    """Convert TQ1 segments, or else the first of the `tq_fields` TQ fields that has content."""
    if timings:
        return [_from_segment(tq1) for tq1 in timings]
    for segment, field in tq_fields:
        if segment is not None and segment.has_content(segment.source(field)):
            return [_from_field(segment, field, repetition) for repetition in segment.repetitions(field)]
    return []


def _from_segment(tq1: Segment) -> Schedule:
    pattern = concept(tq1, 3, component=1)
    if any(tq1.peek(3, component) for component in range(2, 12)):
        if (
            len(tq1.source(3).split(tq1.conventions.delimiters.component)) <= 3
            and tq1.peek(3, 2)[:1].isalpha()
        ):
            pattern = concept(tq1, 3)  # Many senders write the pattern as a plain coded field.
        else:
            tq1.report(3, "only the code of the repeat pattern was converted")
    times = [time_of_day(tq1.peek(4, 0, repetition)) for repetition in tq1.repetitions(4)]
    if all(times):
        tq1.use_field(4)
    bounds = without_empty(start=moment(tq1, 7), end=moment(tq1, 8))
    span, length = _duration(tq1, 6), _duration(tq1, 13)
    repeat = without_empty(
        boundsPeriod=bounds,
        boundsDuration=None if bounds else span,
        count=count(tq1, 14) or None,
        duration=length and length["value"],
        durationUnit=length and length["code"],
        **_frequency(tq1.peek(3, part=1)),
        timeOfDay=times if all(times) else [],
    )
    is_as_needed = lookup(tq1, 9, {_AS_NEEDED: True}) or _AS_NEEDED in tq1.peek(3, part=1).upper()
    duration_text = f"for {tq1.peek(6)} {span['unit']}" if span and bounds else ""
    return Schedule(
        without_empty(repeat=repeat, code=pattern),
        tq1,
        2,
        composite_quantity(tq1, 2),
        lookup(tq1, 9, PRIORITIES),
        is_as_needed,
        tq1.lines(10).strip(),
        joined((tq1.lines(11).strip(), duration_text)),
    )


def _from_field(segment: Segment, field: int, repetition: int) -> Schedule:
    def text(component: int, part: int = 0) -> str:
        return segment.text(field, component, repetition, part)

    pattern, priority, duration = text(2, 1), text(6).upper(), text(3)
    start, end = (moment(segment, field, component, repetition) for component in (4, 5))
    times = [time_of_day(time_text.strip()) for time_text in text(2, 2).split(",", 24) if time_text]
    duration_match = _DURATION.fullmatch(duration.upper())
    repeat = without_empty(boundsPeriod=without_empty(start=start, end=end), **_frequency(pattern))
    duration_text = ""
    if duration_match and duration_match[1] == "X":
        repeat["count"] = int(duration_match[2])
    elif duration_match and not (start or end):
        repeat["boundsDuration"] = _span(int(duration_match[2]), _LETTER_UNITS[duration_match[1]])
    elif duration_match:
        duration_text = f"for {duration_match[2]} {_LETTER_UNITS[duration_match[1]]}"
    amount = decimal(text(1, 1))
    is_unknown = (
        (duration and not duration_match and duration.upper() != "INDEF")
        or not all(times)
        or (text(1, 1) and not amount)
    )
    if is_unknown or priority not in (*PRIORITIES, _AS_NEEDED, ""):
        segment.report(field, "a part of the timing was not converted")
    return Schedule(
        without_empty(
            repeat=without_empty(**repeat, timeOfDay=present(*times)), code=without_empty(text=pattern)
        ),
        segment,
        field,
        None if amount is None else without_empty(value=amount, unit=text(1, 2)),
        PRIORITIES.get(priority),
        _AS_NEEDED in f"{priority} {pattern.upper()}",
        text(7),
        joined((text(8), duration_text)),
    )


def _frequency(pattern: str) -> Json:
    """Expand the unambiguous repeat patterns of table 0335."""
    code = pattern.upper().replace(_AS_NEEDED, "").strip()
    if code in _PER_DAY:
        return {"frequency": _PER_DAY[code], "period": 1, "periodUnit": "d"}
    interval_match = _INTERVAL.fullmatch(code)
    if interval_match is None or interval_match[2] == "M":  # Senders use M for both minutes and months.
        return {}
    return {"frequency": 1, "period": int(interval_match[1]), "periodUnit": _LETTER_UNITS[interval_match[2]]}


def _duration(tq1: Segment, field: int) -> Json | None:
    code, value = TIME_UNITS.get(tq1.peek(field, 2, 1, 1).upper()), decimal(tq1.peek(field))
    if code is None or value is None:
        return None
    tq1.use(field)
    return _span(value, code)


def _span(duration: object, unit_code: str) -> Json:
    return {"value": duration, "unit": unit_code, "system": UCUM, "code": unit_code}
