"""Days as people and other systems write them, where FHIR has `2026-03-02`."""

from __future__ import annotations

import re
from typing import Final

MONTHS: Final = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")

_COMPACT: Final = re.compile(r"([0-9]{4})([0-9]{2})([0-9]{2})")
_WORD: Final = r"([0-9]{1,2}|[A-Za-z]{3,9})"
_YEAR_FIRST: Final = re.compile(rf"([0-9]{{4}})[-/. ]{_WORD}[-/. ]([0-9]{{1,2}})")
_YEAR_LAST: Final = re.compile(rf"{_WORD}([-/.] ?| ){_WORD}(?:[-/.,] ?| )([0-9]{{4}})")


def readings(text: str) -> set[str]:
    """The days that a text may mean, as FHIR writes them: one, none, or two, for `3/2/2026` is in February or in March.
    With points the day comes first, wherever people write so."""
    parts = _COMPACT.fullmatch(text) or _YEAR_FIRST.fullmatch(text)
    if parts is not None:
        found = {_written(*parts.groups())}
    elif (parts := _YEAR_LAST.fullmatch(text)) is not None:
        first, between, second, year = parts.groups()
        found = {_written(year, second, first)}
        if not between.startswith(".") or not (first + second).isdecimal():
            found.add(_written(year, first, second))
    else:
        found = set()
    return found - {""}


def _written(year: str, month: str, day: str) -> str:
    """Nothing where this is no month, or the day no number."""
    short = month[:3].lower()
    number = MONTHS.index(short) + 1 if short in MONTHS else int(month) if month.isdecimal() else 0
    return f"{year}-{number:02}-{int(day):02}" if 1 <= number <= 12 and day.isdecimal() else ""
