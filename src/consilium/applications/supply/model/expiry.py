"""Convert between expiry dates and the time at which a lot ends on the ledger.

The ledger needs an end for every lot, so that it can remove the lot. The time of day says what that end means:

| `until_ms`                  | meaning                                                                      |
| --------------------------- | ---------------------------------------------------------------------------- |
| midnight                    | The expiry date is the day before, unless that is a placeholder.             |
| 1 ms before midnight        | The lot expires on that day, and midnight would look like a placeholder.     |
| 1 ms after midnight         | No expiry date was stated, and the end is only the limit of retention.       |

An earlier release gave a placeholder, ten years ahead, to each outside lot and each lot without an expiry date. It did
not mark them. A date in `PLACEHOLDER_YEAR` therefore counts as one, unless it is a month's end like most expiry dates.
"""

from __future__ import annotations

from datetime import date, timedelta
from typing import Final

from consilium.contracts.api import DAY_MS

RETENTION_MS: Final = 10 * 366 * DAY_MS
"""How long the ledger keeps a lot that has no expiry date."""
PLACEHOLDER_YEAR: Final = 2037
_UNSTATED_MS: Final = 1
_EPOCH: Final = date(1970, 1, 1)


def midnight_after(day: date) -> int:
    """Return the end of a date (UTC) in milliseconds since 1970."""
    return ((day - _EPOCH).days + 1) * DAY_MS


def end_of(last_day: date | None, now_ms: int, *, is_outside: bool) -> int:
    """Return the `until_ms` of a new lot: the time at which the ledger removes it."""
    if last_day is None:
        return (now_ms + RETENTION_MS) // DAY_MS * DAY_MS + _UNSTATED_MS
    return max(0, midnight_after(last_day) - (is_outside or _may_be_placeholder(last_day)))


def last_day_of(until_ms: int, *, is_outside: bool) -> date | None:
    """Return a lot's expiry date, or None if none was stated."""
    if until_ms % DAY_MS == _UNSTATED_MS or (is_outside and not until_ms % DAY_MS):
        return None
    return None if placeholder_day(until_ms) else _day_before(until_ms)


def placeholder_day(until_ms: int) -> date | None:
    """Return the stored expiry date if it is probably a placeholder from an earlier release, and otherwise None."""
    day = _day_before(until_ms)
    return day if not until_ms % DAY_MS and _may_be_placeholder(day) else None


def _day_before(until_ms: int) -> date:
    return _EPOCH + timedelta(days=(until_ms - 1) // DAY_MS)


def _may_be_placeholder(day: date) -> bool:
    return day.year == PLACEHOLDER_YEAR and (day + timedelta(days=1)).day != 1
