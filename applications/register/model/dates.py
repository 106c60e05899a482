"""Days as registries write them: `2019-02-22`, or `2019-02` where nobody says the day.

A month stands for any of its days. So what is compared with it has an answer only where that is the same for all of
them: nobody guesses the middle of a month.
"""

from __future__ import annotations

from datetime import date
from typing import Final, Literal, NamedTuple

from consilium.contracts.api import DAY_MS
from consilium.formats import dates, typed_dates

YEARS: Final = range(1900, 2201)
"""Others are slips of the pen."""
EPOCH: Final = date(1970, 1, 1)


Order = Literal["after", "before", "cannot tell"]


class Span(NamedTuple):
    """The days that a date may mean, the first and the last."""

    first: date
    last: date


class Compared(NamedTuple):
    """Whether one day is before another or after it, and by how many days at least: below zero where it is before. The
    same day is `before`, by none."""

    order: Order
    days: int | None = None


def span(text: str) -> Span | None:
    """What a date means, or a time; None where it is neither, or of no such century."""
    try:
        found = dates.parse(text)
    except ValueError:
        return None
    return Span(found.start.date(), found.last_day) if found.start.year in YEARS else None


def compare(one: Span | None, other: Span | None) -> Compared:
    """Where a month stands on either side, the answer must hold for each of its days."""
    if one is None or other is None:
        return Compared("cannot tell")
    if one.last <= other.first:
        return Compared("before", (one.last - other.first).days)
    if one.first > other.last:
        return Compared("after", (one.first - other.last).days)
    return Compared("cannot tell")


def iso(text: str) -> str:
    """`July 29, 2008` and `July 2008`, as the registry wrote once, and `29 Jul 2008` or `2008/07/29`, as others do, in
    today's form. Others are as they are, also what may be two days: `05/12/2008`."""
    if month := typed_dates.parse_month(text):
        return month.isoformat()[:7]
    days = typed_dates.possible_days(text)
    return days[0].isoformat() if len(days) == 1 else text


def in_words(text: str) -> str:
    """What `iso` reads, of a date."""
    meant = span(text)
    if meant is None or len(text) < 7:
        return text
    first = meant.first
    return f"{first:%B} {first.day}, {first.year}" if len(text) >= 10 else f"{first:%B %Y}"


def day_of(time_ms: int) -> date:
    """The day of a block time, in UTC."""
    return date.fromordinal(EPOCH.toordinal() + time_ms // DAY_MS)


def number_of(day: date) -> int:
    """Days since 1970."""
    return day.toordinal() - EPOCH.toordinal()
