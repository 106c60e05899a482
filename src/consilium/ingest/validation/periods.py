"""Convert FHIR dates and periods to half-open intervals in milliseconds.

A partial date covers its whole span, so an end date includes that day in the given zone. An end in the year 9999 or
a start in the year 1 is treated as unbounded, because systems use those as placeholders.

Source: FHIR R4 datatypes.html#dateTime, datatypes.html#Period.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, date, tzinfo
from functools import lru_cache
from typing import Any, Final, NamedTuple

from consilium.client.crypto.envelope import TIME_MS_MAX, TIME_MS_MIN
from consilium.formats import dates
from consilium.formats.fhir.primitives import REASON

_FIRST_YEAR: Final = "0001"
_LAST_YEAR: Final = "9999"

_TIME_ELEMENTS: Final = (
    *("effectivePeriod", "effectiveDateTime", "effectiveInstant", "performedPeriod", "performedDateTime"),
    *("occurrencePeriod", "occurrenceDateTime", "billablePeriod", "servicedPeriod", "period", "started"),
    *("onsetPeriod", "onsetDateTime", "recordedDate", "authoredOn", "dateAsserted", "date", "sent", "issued"),
    *("created", "recorded", "startDate"),
)
"""The elements that give a resource's clinical time, in order of preference."""
MOMENTS_CACHED_MAX: Final = 256
"""Classification and the header read the same dates, and a visit's resources share theirs."""


class Interval(NamedTuple):
    """From `start_ms` (inclusive) to `end_ms` (exclusive), in milliseconds since 1970 UTC. None means unbounded."""

    start_ms: int | None
    end_ms: int | None


def moment(text: str, zone: tzinfo = UTC) -> Interval:
    """Return the interval that a date or dateTime covers. `zone` applies if it has no offset. Raises ValueError."""
    if REASON["dateTime"](text) is not None:
        raise ValueError(f"{text[:40]!r} is not a valid FHIR date")
    return _covered(text, zone)


@lru_cache(maxsize=MOMENTS_CACHED_MAX)
def _covered(text: str, zone: tzinfo) -> Interval:
    parsed_date = dates.parse(text)
    start_ms, end_ms = parsed_date.span_ms(zone)
    if not parsed_date.has_time and parsed_date.last_day == date.max:
        end_ms = TIME_MS_MAX
    # A time with a fraction is one millisecond long, however many digits the fraction has.
    return _interval(start_ms, start_ms + 1 if parsed_date.fraction else end_ms)


def interval(period: Mapping[str, Any], zone: tzinfo = UTC) -> Interval:
    """Convert a FHIR Period. Raises ValueError if a bound is invalid or the period is empty."""
    start, end = period.get("start"), period.get("end")
    bounds = Interval(
        None if start is None else _bound(start, _FIRST_YEAR, moment(start, zone).start_ms),
        None if end is None else _bound(end, _LAST_YEAR, moment(end, zone).end_ms),
    )
    if bounds.start_ms is not None and bounds.end_ms is not None and bounds.start_ms >= bounds.end_ms:
        raise ValueError("the period ends before it starts")
    return bounds


def data_period(resource: Mapping[str, Any], zone: tzinfo = UTC) -> Interval | None:
    """Return a resource's clinical time, or None if it has no valid one."""
    for name in _TIME_ELEMENTS:
        if name not in resource:
            continue
        value = resource[name]
        try:
            if isinstance(value, str):
                return moment(value, zone)
            if isinstance(value, dict) and ("start" in value or "end" in value):
                return interval(value, zone)
        except ValueError, OverflowError:
            continue
    return None


def _bound(text: str, placeholder_year: str, time_ms: int | None) -> int | None:
    return None if text.startswith(placeholder_year) else time_ms


def _interval(start_ms: int, end_ms: int) -> Interval:
    """Clamp an interval to the range that headers and conditions can store, keeping it non-empty."""
    start_ms = min(max(start_ms, TIME_MS_MIN), TIME_MS_MAX - 1)
    return Interval(start_ms, min(max(end_ms, start_ms + 1), TIME_MS_MAX))
