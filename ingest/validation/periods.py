"""FHIR's dates and periods as half-open intervals of milliseconds.

A date of FHIR may be a year, a month, a day, or an instant with an offset: it stands for all of that time. So a date
that ends a period means the end of that day, in a stated zone, and the interval's end is the first instant after it.

Systems that must write something write `9999-12-31` for *without end* and `0001-01-01` for *since ever*. So a period
that ends in the year 9999 has no end, and one that starts in the year 1 no start, whatever the zone.

Source: FHIR R4 datatypes.html#dateTime, datatypes.html#Period.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import UTC, date, datetime, timedelta, tzinfo
from typing import Any, Final, NamedTuple

from consilium.client.crypto.envelope import TIME_MS_MAX, TIME_MS_MIN

_DATE: Final = re.compile(
    r"(?P<year>[0-9]{4})(?:-(?P<month>[0-9]{2})(?:-(?P<day>[0-9]{2})"
    r"(?:T(?P<minute>(?:[01][0-9]|2[0-3]):[0-5][0-9]):(?P<second>[0-5][0-9]|60)(?P<fraction>\.[0-9]+)?"
    r"(?P<zone>Z|[+-][0-9]{2}:[0-9]{2}))?)?)?"
)
_FIRST_YEAR: Final = "0001"
_LAST_YEAR: Final = "9999"
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)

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
    match = _DATE.fullmatch(text)
    if match is None:
        raise ValueError(f"{text[:40]!r} is no date of FHIR")
    if match["minute"] is not None:
        return _instant(match)
    year, month, day = int(match["year"]), int(match["month"] or 1), int(match["day"] or 1)
    start = datetime(year, month, day)
    if match["month"] is None:
        after = _first_of(year + 1, 1)
    elif match["day"] is None:
        after = _first_of(year + month // 12, month % 12 + 1)
    else:
        # the next calendar day in the zone, whatever the clocks do in between
        after = start + timedelta(days=1) if start.date() < date.max else None
    return _interval(
        _ms(start.replace(tzinfo=zone)), TIME_MS_MAX if after is None else _ms(after.replace(tzinfo=zone))
    )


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


def _instant(match: re.Match[str]) -> Interval:
    """A leap second counts as the second before it: no clock here has one."""
    second = "59" if match["second"] == "60" else match["second"]
    day = f"{match['year']}-{match['month']}-{match['day']}"
    text = f"{day}T{match['minute']}:{second}{match['fraction'] or ''}{match['zone']}"
    start_ms = _ms(datetime.fromisoformat(text))
    return _interval(start_ms, start_ms + (1 if match["fraction"] else 1_000))


def _first_of(year: int, month: int) -> datetime | None:
    """The first day of a month, or None behind the last year that there is."""
    return datetime(year, month, 1) if year <= date.max.year else None


def _ms(instant: datetime) -> int:
    return (instant - _EPOCH) // _MILLISECOND


def _interval(start_ms: int, end_ms: int) -> Interval:
    """Within the times that headers and conditions can hold, and never empty."""
    start_ms = min(max(start_ms, TIME_MS_MIN), TIME_MS_MAX - 1)
    return Interval(start_ms, min(max(end_ms, start_ms + 1), TIME_MS_MAX))
