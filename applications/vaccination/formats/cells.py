"""Parse dates, doses and vaccine codes from table cells and typed input.

All functions raise ValueError with the reason.
"""

from __future__ import annotations

import re
from datetime import date
from typing import Final

from consilium.applications.vaccination.model import vaccines
from consilium.applications.vaccination.model.entry import YEARS_MAX
from consilium.applications.vaccination.model.vaccines import Code
from consilium.formats import typed_dates

SHOWN_CHARS: Final = 40

_DOSE: Final = re.compile(
    r"(?:dose|dosis|nr\.?|no\.?|#)? *([0-9]{1,3})(?:\.|st|nd|rd|th)?(?: *(?:/|of|von|de|sur|out of) *([0-9]{1,3}))?"
    r" *(?:doses?|dosen|dosis)?",
    re.IGNORECASE,
)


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


def dose_of(text: str) -> tuple[int | None, int | None]:
    """Parse `2`, `2 of 3` or `2/3` into the dose number and the series length."""
    if not text.strip():
        return None, None
    found = _DOSE.fullmatch(" ".join(text.split()))
    if found is None:
        raise ValueError(f"{text.strip()[:SHOWN_CHARS]!r} is not a dose: write 2 of 3")
    return int(found[1]), None if found[2] is None else int(found[2])


def codes_of(text: str, system: str = "") -> tuple[Code, ...]:
    """Parse comma-separated codes such as `208`, `cvx|208` or `ATC J07BN01`. `system` is the column's default."""
    found = []
    for one in filter(None, (part.strip() for part in re.split(r"[,;\n]", text))):
        said, _, code = one.rpartition("|") if "|" in one else one.rpartition(" ")
        known = vaccines.code_of(said or system, code)
        if known is None:
            raise ValueError(
                f"{said[:SHOWN_CHARS]!r} is not one of {', '.join(vaccines.SYSTEMS)}: write cvx|208 or "
                "J07BN01"
            )
        found.append(known)
    return tuple(dict.fromkeys(found))
