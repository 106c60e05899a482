"""Parse days, times of day and time zones as people and spreadsheets write them.

`3/2/2026` is in February or in March. Other days in the same column may decide that, as `13/2/2026` does. If none
does, the day is refused. A day with dots always starts with the day of the month. Errors are ValueErrors with a
message for the user.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, date, time, timedelta, timezone, tzinfo
from functools import cache
from typing import Final
from zoneinfo import ZoneInfo, available_timezones

Window = tuple[date, date]
"""The first and the last day that a two-digit year may mean."""

THIS_CENTURY: Final = (date(2000, 1, 1), date(2099, 12, 31))
ZONE: Final = r"Z|UTC|GMT|(?:UTC|GMT)[+-]\d{1,2}(?::?\d{2})?|[+-]\d{2}:?\d{2}|[A-Z][A-Z_]+/[A-Z_/+-]+"

_MONTH_PREFIXES: Final = (
    *(
        "jan jän ene gen",
        "feb fev fév",
        "mar mär mae maa mrt mrz",
        "apr abr avr",
        "may mai mag mei",
        "jun juin giu",
    ),
    *("jul juil lug", "aug ago aou aoû", "sep set", "oct okt ott", "nov", "dec déc dez dic"),
)
"""How the months' names start in English, German, French, Spanish, Italian and Dutch."""
_MONTHS: Final = {prefix: n for n, prefixes in enumerate(_MONTH_PREFIXES, 1) for prefix in prefixes.split()}

_NAME: Final = r"[^\W\d_]{3,10}"
_PART: Final = rf"([0-9]{{1,2}}|{_NAME})"
_COMPACT: Final = re.compile(r"([0-9]{4})([0-9]{2})([0-9]{2})")
_YEAR_FIRST: Final = re.compile(rf"([0-9]{{4}})[-/. ]{_PART}[-/. ]([0-9]{{1,2}})")
_YEAR_LAST: Final = re.compile(rf"{_PART}([-/.] ?| ){_PART}(?:\.?, ?|[-/.] ?| )([0-9]{{4}}|[0-9]{{2}})")
_MONTH_ALONE: Final = re.compile(rf"(?P<name>{_NAME})\.? (?P<year>[0-9]{{4}})|([0-9]{{4}})/([0-9]{{1,2}})")
_WITH_TIME: Final = re.compile(
    rf"(?P<day>{_YEAR_FIRST.pattern}|{_YEAR_LAST.pattern})(?:(?:[Tt]|, *| +)(?P<clock>[0-9]{{1,2}}[:.][0-9]{{2}}.*))?"
)
_COMPACT_WITH_TIME: Final = re.compile(
    r"(?P<day>(?:19|20)[0-9]{6})(?:[T ]?(?P<clock>(?:[0-9]{4}|[0-9]{1,2}:[0-9]{2}).*))?"
)
_SERIAL: Final = re.compile(r"[1-6][0-9]{4}(?:[.,][0-9]+)?")
_CLOCK: Final = re.compile(
    r"(\d{1,2})(?:[:.h]?(\d{2})(?:[:.]?(\d{2})(?:[.,](\d+))?)?)?(?: ?([ap])\.?m\.?(?![a-z]))?"
    rf"(?: ?({ZONE}))?(?: Uhr)?",
    re.IGNORECASE | re.ASCII,
)
_OFFSET: Final = re.compile(r"(?:UTC|GMT)?([+-])([01]?[0-9]|2[0-3])(?::?([0-5][0-9]))?", re.IGNORECASE)


def possible_days(text: str, *, day_first: bool | None = None, window: Window | None = None) -> list[date]:
    """Return the dates that a text may mean, in ascending order. A two-digit year gives no date unless a `window` is
    passed.
    """
    text = " ".join(text.split())
    if match := _COMPACT.fullmatch(text) or _YEAR_FIRST.fullmatch(text):
        year, month, day = match.groups()
        month_day_pairs = [(month, day)]
    elif match := _YEAR_LAST.fullmatch(text):
        first, separator, second, year = match.groups()
        if not (first + second).isdecimal():
            day_first = None
        elif separator.startswith("."):
            day_first = True
        month_day_pairs = [(second, first)] * (day_first is not False) + [(first, second)] * (not day_first)
    else:
        return []
    days = set()
    for century in (0,) if len(year) == 4 else (1900, 2000):
        for month, day in month_day_pairs:
            with suppress(ValueError):
                days.add(date(century + int(year), _month(month), int(day)))
    return sorted(
        candidate_day
        for candidate_day in days
        if len(year) == 4 or (window and window[0] <= candidate_day <= window[1])
    )


def parse_day(text: str, *, day_first: bool | None = None, window: Window | None = None) -> date:
    """Parse a text that means exactly one day. The arguments are those of `possible_days`."""
    days = possible_days(text, day_first=day_first, window=window)
    if len(days) == 1:
        return days[0]
    quoted_text = repr(text.strip()[:40])
    if days:
        raise ValueError(f"{quoted_text} may be {' or '.join(map(str, days))}: write it in that form")
    if is_serial(text):
        raise ValueError(f"{quoted_text} is a spreadsheet's serial number: format its column as a date")
    raise ValueError(f"{quoted_text} is not a date: write it like 2026-03-02")


def parse_month(text: str) -> date | None:
    """Return the first day of a month such as `July 2008` or `2008/07`, or None if the text is not a month."""
    if match := _MONTH_ALONE.fullmatch(text):
        with suppress(ValueError):
            return date(int(match["year"] or match[3]), _month(match["name"] or match[4]), 1)
    return None


def is_day_first(column: Iterable[str]) -> bool | None:
    """Return True if a column has dates like `13/2/1985`, and False if it has dates like `2/13/1985`. Return None if it
    has neither or both.
    """
    orders = set()
    for cell in column:
        match = _YEAR_LAST.match(cell.strip())
        if match and (match[1] + match[3]).isdecimal() and not match[2].startswith("."):
            orders |= {
                is_first for is_first, group_index in ((True, 1), (False, 3)) if int(match[group_index]) > 12
            }
    return orders.pop() if len(orders) == 1 else None


def is_serial(text: str) -> bool:
    """Return whether a cell looks like a spreadsheet's serial date, which is a count of days."""
    return _SERIAL.fullmatch(text.strip()) is not None


def split(text: str) -> tuple[str, str] | None:
    """Split a text into its day and its time of day, which may be empty. Return None if it starts with no day."""
    match = _WITH_TIME.fullmatch(text) or _COMPACT_WITH_TIME.fullmatch(text)
    return None if match is None else (match["day"], match["clock"] or "")


def parse_clock(text: str) -> time:
    """Parse a time of day such as `9:30`, `9.30`, `0930`, `9 pm` or `09:30:15+01:00`."""
    match = _CLOCK.fullmatch(text)
    if match is None:
        raise ValueError(f"{text[:40]!r} is not a time of day: write it like 08:00")
    hour_text, minute, second, fraction, meridiem, zone = match.groups()
    hour = int(hour_text)
    if meridiem:
        if not 1 <= hour <= 12:
            raise ValueError(f"{hour} o'clock cannot be combined with {meridiem}m")
        hour = hour % 12 + 12 * (meridiem in "Pp")
    elif minute is None:
        raise ValueError(f"{text!r} is only an hour: write the minutes too")
    offset = _zone(zone) if zone else None
    try:
        return time(hour, int(minute or 0), int(second or 0), int(f"{fraction or '':0<6.6}"), offset)
    except ValueError:
        raise ValueError(f"{text[:40]} is not a valid time of day") from None


def _zone(text: str) -> tzinfo:
    if text.upper() in ("Z", "UTC", "GMT"):
        return UTC
    if offset_match := _OFFSET.fullmatch(text):
        offset = timedelta(hours=int(offset_match[2]), minutes=int(offset_match[3] or 0))
        return timezone(-offset if offset_match[1] == "-" else offset)
    if text.lower() not in _zone_names():
        raise ValueError(f"no zone {'is called' if '/' in text else 'has the offset'} {text[:40]}")
    return ZoneInfo(_zone_names()[text.lower()])


@cache
def _zone_names() -> dict[str, str]:
    return {name.lower(): name for name in available_timezones()}


def _month(text: str) -> int:
    """Return a month's number, or 0 if the text is not a month."""
    name = text.casefold()
    return int(text) if text.isdecimal() else _MONTHS.get(name[:4]) or _MONTHS.get(name[:3], 0)
