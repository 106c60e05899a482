"""Convert block time (UTC) to calendar dates, and recognise quarter days.

An appointment that ended on a patient's eighteenth birthday would reveal the birth date. Appointments therefore end
on quarter days: midnight at the start of 1 January, April, July or October.
"""

from __future__ import annotations

from typing import Final, NamedTuple

DAY_MS: Final = 24 * 60 * 60 * 1000
QUARTER_MONTHS: Final = (1, 4, 7, 10)


class Day(NamedTuple):
    """A date in the proleptic Gregorian calendar."""

    year: int
    month: int
    day: int


def day_of(time_ms: int) -> Day:
    """Return the UTC date of a block time. The calculation starts years in March, so that the leap day comes last."""
    days = time_ms // DAY_MS
    era, day_of_era = divmod(days + 719_468, 146_097)
    year_of_era = (day_of_era - day_of_era // 1_460 + day_of_era // 36_524 - day_of_era // 146_096) // 365
    day_of_year = day_of_era - (365 * year_of_era + year_of_era // 4 - year_of_era // 100)
    month_from_march = (5 * day_of_year + 2) // 153
    day = day_of_year - (153 * month_from_march + 2) // 5 + 1
    month = month_from_march + 3 if month_from_march < 10 else month_from_march - 9
    return Day(year_of_era + 400 * era + (1 if month <= 2 else 0), month, day)


def is_quarter_day(time_ms: int) -> bool:
    """Return whether a time is exactly midnight UTC at the start of a quarter."""
    date = day_of(time_ms)
    return time_ms % DAY_MS == 0 and date.day == 1 and date.month in QUARTER_MONTHS
