"""Parse dates, doses and vaccine codes from table cells and typed input.

All functions raise ValueError with the reason.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import date
from typing import Final, NamedTuple

from consilium.applications.vaccination.model import vaccines
from consilium.applications.vaccination.model.entry import YEARS_MAX, BirthPrecision, precision_of
from consilium.applications.vaccination.model.vaccines import Code
from consilium.formats import dates, strict, typed_dates

SHOWN_CHARS: Final = 40

_YEAR_OR_MONTH: Final = re.compile(r"[0-9]{4}(?:-[0-9]{2})?")
_MONTH_FIRST: Final = re.compile(r"([0-9]{1,2})[-/.]([0-9]{4})")
_DOSE: Final = re.compile(
    r"(?:dose|dosis|nr\.?|no\.?|#)? *([0-9]{1,3})(?:\.|st|nd|rd|th)?(?: *(?:/|of|von|de|sur|out of) *([0-9]{1,3}))?"
    r" *(?:doses?|dosen|dosis)?",
    re.IGNORECASE,
)


class Span(NamedTuple):
    """The first and last day of a year, a month or a day."""

    first: date
    last: date
    precision: BirthPrecision


def span_of(text: str) -> Span:
    """Parse an ISO 8601 year, month or day."""
    parsed_date = dates.parse(text)
    return Span(parsed_date.start.date(), parsed_date.last_day, precision_of(parsed_date.precision))


def day_of(text: str, today: date, *, day_first: bool | None = None, since: date | None = None) -> date:
    """Parse a date. A two-digit year is resolved to fall between `since` and `today`."""
    cell = " ".join(text.split())
    day, clock = typed_dates.split(cell) or (cell, "")
    if clock:
        typed_dates.parse_clock(
            clock
        )  # The rest of the cell may be a second date, which must not be ignored.
    window = since or date(today.year - YEARS_MAX, 1, 1), today
    return typed_dates.parse_day(day, day_first=day_first, window=window)


def birth_of(text: str, today: date, *, day_first: bool | None = None) -> tuple[date, BirthPrecision]:
    """Parse a birth date, which may be only a year or a month, into its first day and its precision."""
    if (year_or_month := _year_or_month(text)) is not None:
        return year_or_month.first, year_or_month.precision
    return day_of(text, today, day_first=day_first), "day"


def expiry_of(text: str, *, day_first: bool | None = None) -> date:
    """Parse a lot's last day. A lot that is marked with a month lasts until the end of that month."""
    if (year_or_month := _year_or_month(text)) is not None:
        return year_or_month.last
    since, until = typed_dates.THIS_CENTURY
    return day_of(text, until, day_first=day_first, since=since)


def _year_or_month(text: str) -> Span | None:
    text = text.strip()
    if match := _MONTH_FIRST.fullmatch(text):
        text = f"{match[2]}-{match[1]:0>2}"
    elif month := typed_dates.parse_month(text):
        text = month.isoformat()[:7]
    return span_of(text) if _YEAR_OR_MONTH.fullmatch(text) else None


def least_complete(series: Sequence[tuple[int | None, int | None]]) -> tuple[int | None, int | None]:
    """Choose among the dose numbers of a combination vaccine, so that it is complete only if all its series are."""
    stated_series = [dose_numbers for dose_numbers in dict.fromkeys(series) if dose_numbers != (None, None)]
    if len(stated_series) > 1:
        strict.note("A dose counts in several series. Its certificate states the least complete one.")

    def progress(dose_numbers: tuple[int | None, int | None]) -> float:
        return (
            -0.5 if dose_numbers[0] is None or dose_numbers[1] is None else dose_numbers[0] - dose_numbers[1]
        )

    return min(stated_series, key=progress, default=(None, None))


def dose_of(text: str) -> tuple[int | None, int | None]:
    """Parse `2`, `2 of 3` or `2/3` into the dose number and the series length."""
    if not text.strip():
        return None, None
    dose_match = _DOSE.fullmatch(" ".join(text.split()))
    if dose_match is None:
        raise ValueError(f"{text.strip()[:SHOWN_CHARS]!r} is not a dose: write 2 of 3")
    return int(dose_match[1]), None if dose_match[2] is None else int(dose_match[2])


def codes_of(text: str, system: str = "") -> tuple[Code, ...]:
    """Parse comma-separated codes such as `208`, `cvx|208` or `ATC J07BN01`. `system` is the column's default."""
    codes = []
    for code_text in filter(None, (part.strip() for part in re.split(r"[,;\n]", text))):
        system_name, _, code = code_text.rpartition("|") if "|" in code_text else code_text.rpartition(" ")
        vaccine_code = vaccines.code_of(system_name or system, code)
        if vaccine_code is None:
            raise ValueError(
                f"{system_name[:SHOWN_CHARS]!r} is not one of {', '.join(vaccines.SYSTEMS)}: write cvx|208 or "
                "J07BN01"
            )
        codes.append(vaccine_code)
    return tuple(dict.fromkeys(codes))
