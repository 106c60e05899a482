"""Cells of tables, and what people type, as days, doses and codes of vaccines.

`3/2/1985` is in February or in March. Other days of the same table often tell which, as `13/2/1985` does; where none
does it is refused, and never guessed. All raise ValueError with the reason.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import date
from typing import Final

from consilium.applications.vaccination.model import vaccines
from consilium.applications.vaccination.model.entry import YEARS_MAX
from consilium.applications.vaccination.model.vaccines import Code
from consilium.formats.fhir.dates import readings

SHOWN_CHARS: Final = 40
MONTHS: Final = {
    "jan": "ene enero gennaio januar janv janvier jänner",
    "feb": "febbraio febr febrero februar fev fevr fevrier février",
    "mar": "maart marzo mars mrz märz maerz",
    "apr": "abr abril aprile avr avril",
    "may": "mai mayo maggio",
    "jun": "giugno juin juni junio",
    "jul": "juil juillet juli julio luglio",
    "aug": "ago agosto aout août",
    "sep": "septembre septiembre set settembre",
    "oct": "octobre octubre okt oktober ottobre",
    "nov": "novembre noviembre",
    "dec": "déc décembre decembre dez dezember dic dicembre diciembre",
}
"""As others than English write them."""

_MONTH: Final = {word: month for month, words in MONTHS.items() for word in words.split()}
_LETTERS: Final = re.compile(r"[^\W\d_]+")
_TIME: Final = re.compile(r"(?:T|,? +)[0-9]{1,2}[:.][0-9]{2}\S*(?: ?[AaPp]\.?[Mm]\.?)?$")
_SLASHED: Final = re.compile(r"([0-9]{1,2})[-/]([0-9]{1,2})[-/](?:[0-9]{4}|[0-9]{2})")
_SHORT: Final = re.compile(r"((?![0-9]{4})[0-9A-Za-z]{1,9}[-/. ]+[0-9A-Za-z]{1,9}[-/. ]+)([0-9]{2})")
_SERIAL: Final = re.compile(r"[1-6][0-9]{4}(?:[.,][0-9]+)?")
_DOSE: Final = re.compile(
    r"(?:dose|dosis|nr\.?|no\.?|#)? *([0-9]{1,3})(?:\.|st|nd|rd|th)?(?: *(?:/|of|von|de|sur|out of) *([0-9]{1,3}))?"
    r" *(?:doses?|dosen|dosis)?",
    re.IGNORECASE,
)


def is_day_first(cells: Iterable[str]) -> bool | None:
    """Whether a table writes `13/2/1985`, and not `2/13/1985`; None where nothing tells."""
    told = {
        int(found[1]) > 12
        for cell in cells
        if (found := _SLASHED.match(cell.strip())) and max(int(found[1]), int(found[2])) > 12
    }
    return told.pop() if len(told) == 1 else None


def day_of(text: str, today: date, *, day_first: bool | None = None, since: date | None = None) -> date:
    """The day that a cell names. Where its year has two digits, it is not after `today`, nor before `since`."""
    cell = _TIME.sub("", " ".join(text.split()))
    cell = _LETTERS.sub(lambda word: _MONTH.get(word[0].casefold(), word[0]), cell)
    short = _SHORT.fullmatch(cell)
    spelled = [cell] if short is None else [f"{short[1]}{century}{short[2]}" for century in (19, 20)]
    found = {day for one in spelled for day in _days(one, day_first)}
    if short is not None:
        earliest = since or date(today.year - YEARS_MAX, 1, 1)
        found = {one for one in found if earliest <= one <= today}
    if len(found) == 1:
        return found.pop()
    shown = repr(text.strip()[:SHOWN_CHARS])
    if found:
        raise ValueError(f"{shown} may be {' or '.join(map(str, sorted(found)))}: write it like these")
    if _SERIAL.fullmatch(cell):
        raise ValueError(f"{shown} is a spreadsheet's own count of days: format its column as a date")
    raise ValueError(f"{shown} is no day: write 2026-12-24")


def _days(cell: str, day_first: bool | None) -> set[date]:
    slashed = _SLASHED.fullmatch(cell)
    found = set()
    for one in readings(cell):
        try:
            day = date.fromisoformat(one)
        except ValueError:
            continue
        if slashed is None or day_first is None or day.day == int(slashed[1 if day_first else 2]):
            found.add(day)
    return found


def dose_of(text: str) -> tuple[int | None, int | None]:
    """`2`, `2 of 3` or `2/3`: which dose, and of how many."""
    if not text.strip():
        return None, None
    found = _DOSE.fullmatch(" ".join(text.split()))
    if found is None:
        raise ValueError(f"{text.strip()[:SHOWN_CHARS]!r} is no dose: write 2 of 3")
    return int(found[1]), None if found[2] is None else int(found[2])


def codes_of(text: str, system: str = "") -> tuple[Code, ...]:
    """Codes such as `208`, `cvx|208`, `ATC J07BN01` or several of them behind commas. `system` is what their column is
    called."""
    found = []
    for one in filter(None, (part.strip() for part in re.split(r"[,;\n]", text))):
        said, _, code = one.rpartition("|") if "|" in one else one.rpartition(" ")
        known = vaccines.code_of(said or system, code)
        if known is None:
            raise ValueError(
                f"{said[:SHOWN_CHARS]!r} is none of {', '.join(vaccines.SYSTEMS)}: write cvx|208 or J07BN01"
            )
        found.append(known)
    return tuple(dict.fromkeys(found))
