"""Convert an order's timing (TQ1, or the older TQ data type) to a FHIR Timing and the instructions around it."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from typing import Final

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.resources.repeat_patterns import AS_NEEDED, LETTER_UNITS, combined, every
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
_DURATION: Final = re.compile(r"([SMHDWLX])([1-9][0-9]{0,3})")
_OCCURRENCES: Final = re.compile(r"[1-9][0-9]{0,3}")
_CONJUNCTIONS: Final = {"S": True, "A": False}
"""Whether the next timing follows this one (sequential), or applies at the same time (asynchronous)."""
_UNCOMBINED: Final = "the repeat patterns are unknown, or FHIR cannot combine them"


@dataclass(frozen=True, slots=True)
class Schedule:
    """One timing of an order. `amount` is the quantity for each occurrence, and `segment` and `field` say where the
    message states it. `is_followed` says that the next timing starts after this one.
    """

    timing: Json
    segment: Segment
    field: int
    amount: Json | None = None
    priority: str | None = None
    is_as_needed: bool = False
    condition: str = ""
    text: str = ""
    is_followed: bool = False


def schedules(timings: list[Segment], *tq_fields: tuple[Segment | None, int]) -> list[Schedule]:
    """Convert TQ1 segments and TQ fields, which may all state the timing of one order."""
    converted_schedules = [_from_segment(tq1) for tq1 in timings]
    for segment, field in tq_fields:
        if segment is not None and segment.has_content(segment.source(field)):
            restated = [_from_field(segment, field, repetition) for repetition in segment.repetitions(field)]
            converted_schedules = completed(converted_schedules, restated)
    return converted_schedules


def completed(preferred: list[Schedule], restated: list[Schedule]) -> list[Schedule]:
    """Add what a second statement of an order's timing adds to the first. Report it if the two disagree."""
    if not preferred or not restated:
        return preferred or restated
    try:
        return [_merged(first, second) for first, second in zip(preferred, restated, strict=True)]
    except ValueError:
        for schedule in restated:
            reason = "the order has another timing, which differs"
            if schedule.segment.name == "TQ1":
                schedule.segment.drop(reason)
            else:
                schedule.segment.report(schedule.field, reason)
        return preferred


def _merged(first: Schedule, second: Schedule) -> Schedule:
    """Return the union of two schedules. Raises ValueError if they disagree."""
    repeat, other_repeat = first.timing.get("repeat", {}), second.timing.get("repeat", {})
    code, other_code = first.timing.get("code"), second.timing.get("code")
    if code and other_code and code["text"] != other_code["text"]:
        patterns = [combined([_pattern_code(concept_json)]) for concept_json in (code, other_code)]
        if _pattern_code(code) != _pattern_code(other_code) and not (
            patterns[0] and patterns[0] == patterns[1]
        ):
            raise ValueError
    merged_repeat = _union(repeat, other_repeat)
    if {"boundsPeriod", "boundsDuration"} <= merged_repeat.keys():
        span = merged_repeat.pop("boundsDuration")
        first = replace(first, text=joined((first.text, _duration_text(span))))
    amounts = [
        schedule for schedule in (first, second) if schedule.amount and not is_default(schedule.amount)
    ]
    if len(amounts) == 2 and first.amount != second.amount:
        raise ValueError
    return replace(
        amounts[0] if amounts else first,
        timing=without_empty(repeat=merged_repeat, code=code or other_code),
        priority=first.priority or second.priority,
        is_as_needed=first.is_as_needed or second.is_as_needed,
        condition=joined(dict.fromkeys((first.condition, second.condition))),
        text=joined(dict.fromkeys((first.text, second.text))),
        is_followed=first.is_followed or second.is_followed,
    )


def _union(first: Json, second: Json) -> Json:
    members = second | first
    for name in first.keys() & second.keys():
        if name == "boundsPeriod":
            members[name] = _union(first[name], second[name])
        elif first[name] != second[name]:
            raise ValueError
    return members


def _pattern_code(pattern: Json) -> str:
    return str(
        next((coding["code"] for coding in pattern.get("coding", ()) if "code" in coding), pattern["text"])
    )


def is_default(amount: Json) -> bool:
    """Return whether a timing's quantity is HL7's default of 1, which is not a dose."""
    return "unit" not in amount and float(bytes(amount["value"])) == 1


def _from_segment(tq1: Segment) -> Schedule:
    pattern, frequency = _patterns(tq1)
    times = [time_of_day(tq1.peek(4, 0, repetition)) for repetition in tq1.repetitions(4)]
    if all(times):
        tq1.use_field(4)
    bounds = without_empty(start=moment(tq1, 7), end=moment(tq1, 8))
    span, length = _duration(tq1, 6), _duration(tq1, 13)
    if not pattern and (interval := _duration(tq1, 5)):
        frequency = every(interval["value"], interval["code"])
    repeat = without_empty(
        boundsPeriod=bounds,
        boundsDuration=None if bounds else span,
        count=count(tq1, 14) or None,
        duration=length and length["value"],
        durationUnit=length and length["code"],
        **frequency,
        timeOfDay=times if all(times) else [],
    )
    is_as_needed = any(
        AS_NEEDED in tq1.peek(3, 1, repetition, 1).upper() for repetition in tq1.repetitions(3)
    )
    for repetition in tq1.repetitions(9):
        if tq1.peek(9, 1, repetition).upper() == AS_NEEDED:
            tq1.use(9, 0, repetition)
            is_as_needed = True
    return Schedule(
        without_empty(repeat=repeat, code=pattern),
        tq1,
        2,
        composite_quantity(tq1, 2),
        lookup(tq1, 9, PRIORITIES),
        is_as_needed,
        tq1.lines(10).strip(),
        joined((tq1.lines(11).strip(), _duration_text(span) if span and bounds else "")),
        bool(lookup(tq1, 12, _CONJUNCTIONS)),
    )


def _patterns(tq1: Segment) -> tuple[Json | None, Json]:
    """Return the code and the frequency of the repeat patterns in TQ1-3. Each repetition narrows the others."""
    concepts = []
    for repetition in tq1.repetitions(3):
        # Many senders write the pattern as a plain coded field.
        is_plain = tq1.peek(3, 2, repetition)[:1].isalpha() and not any(
            tq1.peek(3, component, repetition) for component in range(4, 12)
        )
        concepts += present(concept(tq1, 3, repetition, component=0 if is_plain else 1))
    frequency = combined([_pattern_code(pattern) for pattern in concepts])
    if len(concepts) <= 1:
        # A single unknown pattern is complete as text.
        return next(iter(concepts), None), frequency or {}
    if frequency is None:
        tq1.report(3, _UNCOMBINED)
        return None, {}
    names = (dict.fromkeys((_pattern_code(pattern), pattern["text"])) for pattern in concepts)
    return {"text": ", ".join(" ".join(name) for name in names)}, frequency


def _from_field(segment: Segment, field: int, repetition: int) -> Schedule:
    def text(component: int, part: int = 0) -> str:
        return segment.text(field, component, repetition, part)

    pattern, priority, duration = text(2, 1), text(6).upper(), text(3)
    start, end = (moment(segment, field, component, repetition) for component in (4, 5))
    times = [time_of_day(time_text.strip()) for time_text in text(2, 2).split(",", 24) if time_text]
    duration_match = _DURATION.fullmatch(duration.upper())
    repeat = without_empty(boundsPeriod=without_empty(start=start, end=end), **combined([pattern]) or {})
    duration_text = ""
    if duration_match and duration_match[1] == "X":
        repeat["count"] = int(duration_match[2])
    elif duration_match and not (start or end):
        repeat["boundsDuration"] = _span(int(duration_match[2]), LETTER_UNITS[duration_match[1]])
    elif duration_match:
        duration_text = f"for {duration_match[2]} {LETTER_UNITS[duration_match[1]]}"
    amount, conjunction = decimal(text(1, 1)), segment.peek(field, 9, repetition).upper()
    if "count" not in repeat and _OCCURRENCES.fullmatch(segment.peek(field, 12, repetition)):
        repeat["count"] = int(text(12))
    is_unknown = (
        (duration and not duration_match and duration.upper() != "INDEF")
        or not all(times)
        or (text(1, 1) and not amount)
    )
    if is_unknown or priority not in (*PRIORITIES, AS_NEEDED, ""):
        segment.report(field, "a part of the timing was not converted")
    return Schedule(
        without_empty(
            repeat=without_empty(**repeat, timeOfDay=present(*times)), code=without_empty(text=pattern)
        ),
        segment,
        field,
        None if amount is None else without_empty(value=amount, unit=text(1, 2)),
        PRIORITIES.get(priority),
        AS_NEEDED in f"{priority} {pattern.upper()}",
        text(7),
        joined((text(8), duration_text)),
        conjunction in _CONJUNCTIONS and text(9).upper() == "S",
    )


def _duration_text(span: Json) -> str:
    value = span["value"]
    return f"for {value if isinstance(value, int) else bytes(value).decode()} {span['unit']}"


def _duration(tq1: Segment, field: int) -> Json | None:
    code, value = TIME_UNITS.get(tq1.peek(field, 2, 1, 1).upper()), decimal(tq1.peek(field))
    if code is None or value is None:
        return None
    tq1.use(field)
    return _span(value, code)


def _span(duration: object, unit_code: str) -> Json:
    return {"value": duration, "unit": unit_code, "system": UCUM, "code": unit_code}
