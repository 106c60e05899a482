"""Convert the periodic and event-related times of a medication to a FHIR Timing.

Source: HL7 v3 Data Types R1, PIVL and EIVL, and C-CDA 2.1, Medication Activity.
"""

from __future__ import annotations

from datetime import date
from typing import Final

from consilium.formats.dates import parse_day
from consilium.ingest.readers.cda import quantities
from consilium.ingest.readers.cda.concepts import HL7, coded
from consilium.ingest.readers.cda.elements import Node
from consilium.ingest.readers.cda.times import Times
from consilium.ingest.readers.converted import Json

_TIME_UNITS: Final = frozenset({"s", "min", "h", "d", "wk", "mo", "a"})
_EVENTS: Final = frozenset(
    {"HS", "WAKE", "C", "CM", "CD", "CV", "AC", "ACM", "ACD", "ACV", "PC", "PCM", "PCD", "PCV"}
)
_INCLUDING: Final = ("", "A", "I")
_TIMES_A_DAY: Final = {"12": "BID", "8": "TID", "6": "QID"}
_WEEKDAYS: Final = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_WEEK: Final = (("1", "wk"), ("7", "d"))
_DAY: Final = (("1", "d"), ("24", "h"))
_DAY_COUNTS: Final = {("", ""): 1, ("24", "h"): 1, **{(str(count), "d"): count for count in range(1, 7)}}
"""The number of days in each width of a weekly phase."""


def span(node: Node) -> Node:
    """Return the `effectiveTime` that gives the dates of the medication, as opposed to its frequency."""
    time_nodes = (
        time_node for time_node in _included(node) if time_node.type not in ("PIVL_TS", "EIVL_TS", "SXPR_TS")
    )
    return next(time_nodes, node.child("absent"))


def timing(node: Node, times: Times) -> Json:
    """Return the Timing of a substance administration, without its dates. A time that does not fit stays unused."""
    time_nodes = _included(node)
    weekdays, weekly_nodes = _weekdays([time_node for time_node in time_nodes if time_node.child("period")])
    repeat: Json = {}
    for time_node in time_nodes:
        event = time_node.child("event")
        if event.peek("code") in _EVENTS:
            repeat["when"] = list(dict.fromkeys([*repeat.get("when", ()), event.take("code")]))
        if "period" not in repeat and time_node.element not in weekly_nodes:
            repeat |= _period(time_node.child("period")) | _time_of_day(time_node, times)
    if weekdays and "period" not in repeat:
        repeat |= {"frequency": len(weekdays), "period": 1, "periodUnit": "wk"}
    if weekdays:
        repeat["dayOfWeek"] = weekdays
    return {"repeat": repeat, "code": _times_a_day(time_nodes)}


def identifying_timing(node: Node) -> Json:
    """Return the part of a Timing that the id of an entry without identifiers depends on: its first event and period.

    Stored records are named after this value, so it must not change when the conversion improves.
    """
    used_count, time_nodes = len(node.source.used), _included(node)
    repeat: Json = {}
    for time_node in time_nodes:
        if (event_code := time_node.child("event").peek("code")) in _EVENTS:
            repeat.setdefault("when", [event_code])
        if "period" not in repeat:
            repeat |= _period(time_node.child("period"))
    node.source.forget_since(used_count)
    return {"repeat": repeat, "code": _times_a_day(time_nodes)}


def duration(interval: Node) -> Json:
    """Return the width of an interval as a Duration, if its unit is one of time."""
    width = interval.child("width")
    return quantities.quantity(width) if width.peek("unit") in _TIME_UNITS else {}


def _included(node: Node) -> list[Node]:
    return [
        time_node for time_node in node.children("effectiveTime") if time_node.peek("operator") in _INCLUDING
    ]


def _weekdays(periodic_nodes: list[Node]) -> tuple[list[str], set[object]]:
    """Return the days of the week, and the elements that select them.

    Weekly phases can add to each other, or one can narrow a shorter period, as in "every 12 hours, on Mondays".
    """
    days_by_node = [(time_node, days) for time_node in periodic_nodes if (days := _phase_days(time_node))]
    operators = {time_node.peek("operator") for time_node in periodic_nodes[1:]}
    if len(days_by_node) == len(periodic_nodes):
        is_convertible = "A" not in operators and all(len(days) == 1 for _, days in days_by_node)
    else:
        short_nodes = [
            time_node
            for time_node in periodic_nodes
            if time_node.child("period").peek("unit") in ("min", "h")
            or _length(time_node.child("period")) in _DAY
        ]
        is_convertible = len(days_by_node) == len(short_nodes) == len(
            periodic_nodes
        ) - 1 == 1 and operators == {"A"}
    if not is_convertible:
        return [], set()
    for time_node, _ in days_by_node:
        time_node.take("alignment")
        for path in ("period", "phase"):
            time_node.child(path).explain("the dosage has these days of the week", is_clinical=False)
    selected_days = {day for _, days in days_by_node for day in days}
    return [_WEEKDAYS[day] for day in sorted(selected_days)], {
        time_node.element for time_node, _ in days_by_node
    }


def _phase_days(time_node: Node) -> list[int]:
    """Return the weekdays of a weekly phase that consists of whole days. Monday is 0."""
    phase = time_node.child("phase")
    start, end = (_day(phase.child(bound)) for bound in ("low", "high"))
    start = start or _day(phase)
    if start is None or _length(time_node.child("period")) not in _WEEK:
        return []
    day_count = _DAY_COUNTS.get(_length(phase.child("width")), 0)
    if phase.child("high").peek("value"):
        day_count = (
            0 if end is None else (end - start).days + (phase.child("high").peek("inclusive") != "false")
        )
    return (
        [(start.weekday() + offset) % 7 for offset in range(day_count)] if day_count < len(_WEEKDAYS) else []
    )


def _day(node: Node) -> date | None:
    """Return a date that has no time of day other than midnight."""
    value = node.peek("value").replace("-", "+").partition("+")[0]
    try:
        return None if value[8:].strip("0.") or not value[:8].isdigit() else parse_day(value[:8])
    except ValueError:
        return None


def _length(node: Node) -> tuple[str, str]:
    return node.peek("value"), node.peek("unit")


def _time_of_day(time_node: Node, times: Times) -> Json:
    """Return the time at which the phase of a daily period starts."""
    start = time_node.child("phase/low")
    if _length(time_node.child("period")) not in _DAY or len(start.peek("value")) < len("202605040800"):
        return {}
    clock_time = times.clock_time(start)
    if clock_time:
        start.explain("the dosage has this time of day", is_clinical=False)
    return {"timeOfDay": [clock_time]} if clock_time else {}


def _times_a_day(time_nodes: list[Node]) -> Json:
    """Return a code such as TID if `institutionSpecified` says that the period is not an exact interval."""
    for time_node in time_nodes:
        period = time_node.child("period")
        if time_node.peek("institutionSpecified") == "true" and period.peek("unit") == "h":
            return coded(f"{HL7}v3-GTSAbbreviation", _TIMES_A_DAY.get(period.peek("value")))
    return {}


def _period(node: Node) -> Json:
    """Return a frequency of once in each period."""
    low, high = (node, None) if node.peek("value") else (node.child("low"), node.child("high"))
    unit = low.peek("unit")
    if unit not in _TIME_UNITS or (high is not None and high.peek("unit") != unit):
        return {}
    length = quantities.number(low)
    if length is None:
        return {}
    max_length = None if high is None else quantities.number(high)
    return {"frequency": 1, "period": length, "periodMax": max_length, "periodUnit": unit}
