"""FHIR's dates and periods as half-open intervals of milliseconds.

A date of FHIR may be a year, a month, a day, or an instant with an offset: it stands for all of that time. So a date
that ends a period means the end of that day, in a stated zone, and the interval's end is the first instant after it.

Systems that must write something write `9999-12-31` for *without end* and `0001-01-01` for *since ever*. So a period
that ends in the year 9999 has no end, and one that starts in the year 1 no start, whatever the zone.

Source: FHIR R4 datatypes.html#dateTime, datatypes.html#Period.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, date, tzinfo
from typing import Any, Final, NamedTuple

from consilium.client.crypto.envelope import TIME_MS_MAX, TIME_MS_MIN
from consilium.formats import dates
from consilium.formats.fhir.primitives import REASON

_FIRST_YEAR: Final = "0001"
_LAST_YEAR: Final = "9999"

_WHEN: Final = (
    *("effectivePeriod", "effectiveDateTime", "effectiveInstant", "performedPeriod", "performedDateTime"),
    *("occurrencePeriod", "occurrenceDateTime", "billablePeriod", "servicedPeriod", "period", "started"),
    *("onsetPeriod", "onsetDateTime", "recordedDate", "authoredOn", "dateAsserted", "date", "sent", "issued"),
    *("created", "recorded", "startDate"),
)
"""Elements that say when a resource's facts are from, the most telling first."""


class Interval(NamedTuple):
    """From `start_ms` (inclusive) to `end_ms` (exclusive), milliseconds since 1970 UTC; None is without bound."""

    start_ms: int | None
    end_ms: int | None


def moment(text: str, zone: tzinfo = UTC) -> Interval:
    """The time that a date or dateTime stands for; `zone` is for those that have no offset. Raises ValueError."""
    if REASON["dateTime"](text) is not None:
        raise ValueError(f"{text[:40]!r} is no date of FHIR")
    found = dates.parse(text)
    start_ms, end_ms = found.span_ms(zone)
    if not found.has_time and found.last_day == date.max:
        end_ms = TIME_MS_MAX
    # A time with a fraction is one millisecond long, however many digits the fraction has.
    return _interval(start_ms, start_ms + 1 if found.fraction else end_ms)


def interval(period: Mapping[str, Any], zone: tzinfo = UTC) -> Interval:
    """A FHIR Period. Raises ValueError where a bound is no date or nothing lies between them."""
    start, end = period.get("start"), period.get("end")
    found = Interval(
        None if start is None else _bound(start, _FIRST_YEAR, moment(start, zone).start_ms),
        None if end is None else _bound(end, _LAST_YEAR, moment(end, zone).end_ms),
    )
    if found.start_ms is not None and found.end_ms is not None and found.start_ms >= found.end_ms:
        raise ValueError("the period ends before it starts")
    return found


def data_period(resource: Mapping[str, Any], zone: tzinfo = UTC) -> Interval | None:
    """When the facts of a resource are from, or None where it does not say so in a way that can be read."""
    for name in _WHEN:
        value = resource.get(name)
        try:
            if isinstance(value, str):
                return moment(value, zone)
            if isinstance(value, dict) and ("start" in value or "end" in value):
                return interval(value, zone)
        except (ValueError, OverflowError):
            continue
    return None


def _bound(text: str, boundless: str, time_ms: int | None) -> int | None:
    return None if text.startswith(boundless) else time_ms


def _interval(start_ms: int, end_ms: int) -> Interval:
    """Within the times that headers and conditions can hold, and never empty."""
    start_ms = min(max(start_ms, TIME_MS_MIN), TIME_MS_MAX - 1)
    return Interval(start_ms, min(max(end_ms, start_ms + 1), TIME_MS_MAX))
