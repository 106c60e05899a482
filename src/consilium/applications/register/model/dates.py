"""Dates as registries write them: `2019-02-22`, or `2019-02` if the day is not given.

A month represents any of its days. A comparison has a result only if it holds for all of them; no day is guessed.
"""

from __future__ import annotations

from datetime import date
from typing import Final, Literal, NamedTuple

from consilium.contracts.api import DAY_MS
from consilium.formats import dates, typed_dates

YEARS: Final = range(1900, 2201)
"""The plausible years. Any other is treated as a typing error."""
EPOCH: Final = date(1970, 1, 1)


Order = Literal["after", "before", "cannot tell"]


class Span(NamedTuple):
    """The first and last day that a date can mean."""

    first: date
    last: date


class DateComparison(NamedTuple):
    """The order of two dates, and their minimum distance in days (negative if before).

    Two equal dates give `before` with a distance of 0.
    """

    order: Order
    days: int | None = None


def span(date_text: str) -> Span | None:
    """Parse a date or date-time, or return None if it is invalid or its year is implausible."""
    try:
        parsed_date = dates.parse(date_text)
    except ValueError:
        return None
    return Span(parsed_date.start.date(), parsed_date.last_day) if parsed_date.start.year in YEARS else None


def compare(day: Span | None, reference: Span | None) -> DateComparison:
    """Compare two dates. If either is a month, the result must hold for each of its days."""
    if day is None or reference is None:
        return DateComparison("cannot tell")
    if day.last <= reference.first:
        return DateComparison("before", (day.last - reference.first).days)
    if day.first > reference.last:
        return DateComparison("after", (day.first - reference.last).days)
    return DateComparison("cannot tell")


def iso(date_text: str) -> str:
    """Convert dates such as `July 29, 2008`, `July 2008`, `29 Jul 2008` or `2008/07/29` to ISO 8601.

    Any other text is returned unchanged, including ambiguous dates such as `05/12/2008`.
    """
    if month := typed_dates.parse_month(date_text):
        return month.isoformat()[:7]
    days = typed_dates.possible_days(date_text)
    return days[0].isoformat() if len(days) == 1 else date_text


def in_words(iso_date: str) -> str:
    """Format an ISO date in the registry's legacy style, such as `July 29, 2008`."""
    date_span = span(iso_date)
    if date_span is None or len(iso_date) < 7:
        return iso_date
    first_day = date_span.first
    return (
        f"{first_day:%B} {first_day.day}, {first_day.year}" if len(iso_date) >= 10 else f"{first_day:%B %Y}"
    )


def day_of(time_ms: int) -> date:
    """Return the UTC date of a block time."""
    return date.fromordinal(EPOCH.toordinal() + time_ms // DAY_MS)


def number_of(day: date) -> int:
    """Return a date as days since 1970."""
    return day.toordinal() - EPOCH.toordinal()
