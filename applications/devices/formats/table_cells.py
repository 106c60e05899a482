"""Cells of a table as people and spreadsheets write them: numbers and days.

What may mean two things is decided by the whole column: `2/3/2026` by `2/13/2026` beside it. Where that leaves it open,
it is refused, and never guessed. All raise ValueError with the reason.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Sequence
from datetime import timedelta
from decimal import Decimal
from typing import Final

from consilium.formats import dates, typed_dates

DIGITS_MAX: Final = 20
NUMBER_CHARS_MAX: Final = 60
"""With its unit."""
MISSING: Final = frozenset(
    ("", "-", "--", "---", "?", "err", "error", "k.a.", "n.v.", "n/a", "na", "nan", "none", "null", "–", "—")
)
"""What stands where a sensor had no value; so do a spreadsheet's errors, which begin with #."""
OFF_SCALE: Final = {"hi": ">", "high": ">", "hoch": ">", "lo": "<", "low": "<", "niedrig": "<", "tief": "<"}
"""What meters show above and below all that they can measure."""

_PLAIN: Final = re.compile(r"[0-9]{1,12}(?:\.[0-9]{1,9})?")
_NUMBER: Final = re.compile(r"([<>]?)=? ?([+-]?[0-9][0-9.,' ]*(?:[eE][+-]?[0-9]{1,2})?) ?([^0-9]*)")
_GROUPED: Final = re.compile(r"[1-9][0-9]{0,2}(?:[.,][0-9]{3})+")
_NOT_SIGNS: Final = re.compile(r"[^.,]")
_PAIR: Final = re.compile(r"([0-9]{2,3}) ?/ ?([0-9]{2,3})(?: ?/ ?([0-9]{2,3}))?(?: ?mm ?Hg)?", re.IGNORECASE)

_SINCE_1970: Final = re.compile(r"(1[0-9]{9})([0-9]{3})?(?:\.[0-9]+)?")
"""Seconds or milliseconds, from 2001 to 2033."""


# --- numbers --------------------------------------------------------------------------------------------------------


def is_number(cell: str) -> bool:
    """Whether a cell is a number, or a blood pressure such as 120/80."""
    text = cell.strip()
    return bool(_number(text) or is_pair(text)) and parts_of_time(text) is None


def is_pair(cell: str) -> bool:
    """Whether a cell is a blood pressure such as 120/80."""
    return _PAIR.fullmatch(cell.strip()) is not None


def _number(cell: str) -> re.Match[str] | None:
    """Long cells are notes; looking for a number in them takes quadratic time."""
    return _NUMBER.fullmatch(cell.strip()) if len(cell) <= NUMBER_CHARS_MAX else None


def decimal_sign(cells: Sequence[str], separator: str) -> str:
    """What stands before the fraction in a column: a point or a comma."""
    together = "\n".join(cells)
    if "," not in together and (separator == "," or "." not in together):
        return "."  # who writes commas before fractions cannot separate cells by them
    told: dict[str, str] = {}
    unclear = ""
    for cell in cells:
        found = _number(cell)
        signs = _NOT_SIGNS.sub("", found[2]) if found else ""
        if len(set(signs)) == 2:
            told.setdefault(signs[-1], cell)
        elif len(signs) > 1:
            told.setdefault("." if signs[0] == "," else ",", cell)
        elif signs and found and not _GROUPED.fullmatch(found[2]):
            told.setdefault(signs, cell)
        elif signs:
            unclear = unclear or cell.strip()
    if len(told) > 1:
        raise ValueError(
            f"{' and '.join(map(repr, told.values()))} have their fractions behind different signs"
        )
    if unclear and not told:
        whole, _, rest = unclear.replace(",", ".").rpartition(".")
        raise ValueError(
            f"{unclear!r} may be {whole}{rest} or {whole}.{rest}: write {whole}{rest} or {whole}.{rest}0"
        )
    return next(iter(told), ".")


def number_in(cell: str, sign: str) -> tuple[Decimal | None, str, str]:
    """A number, None where there is none; `<` or `>` where it only says that there is less or more; and its unit, where
    it stands beside it."""
    if _PLAIN.fullmatch(cell) and (sign == "." or "." not in cell):
        return Decimal(cell), "", ""
    text = unicodedata.normalize("NFKC", cell).strip()
    word = text.casefold()
    if word in MISSING or text.startswith("#"):
        return None, "", ""
    if word in OFF_SCALE:
        return None, OFF_SCALE[word], ""
    found = _number(text)
    if found is None:
        raise ValueError(f"{text[:40]!r} is no number")
    digits = re.sub(r"[' ]|" + re.escape("," if sign == "." else "."), "", found[2]).replace(sign, ".")
    if digits.count(".") > 1 or len(digits) > DIGITS_MAX:
        raise ValueError(f"{text[:40]!r} is no number of at most {DIGITS_MAX} digits")
    return Decimal(digits), found[1], found[3].strip()


def pressures_in(cell: str) -> tuple[Decimal, ...]:
    """The two or three numbers of `120/80` and `120/80/65`; none where there are none."""
    text = unicodedata.normalize("NFKC", cell).strip()
    if text.casefold() in MISSING or text.startswith("#"):
        return ()
    found = _PAIR.fullmatch(text)
    if found is None:
        raise ValueError(f"{text[:40]!r} is no blood pressure such as 120/80")
    return tuple(Decimal(one) for one in found.groups() if one)


# --- days -----------------------------------------------------------------------------------------------------------


def is_since_1970(cell: str) -> bool:
    """Whether a cell counts seconds or milliseconds, as telephones write times."""
    return _SINCE_1970.fullmatch(cell.strip()) is not None


def parts_of_time(cell: str) -> tuple[str, str] | None:
    """The day in a cell, and the time of the day or nothing, both as they are written; None where it has no day."""
    text = cell.strip()
    if is_since_1970(text):
        counted = Decimal(text) / (1 if text[10:11] in ("", ".") else 1_000)
        moment = dates.EPOCH + timedelta(microseconds=int(counted * 1_000_000))
        return f"{moment:%Y-%m-%d}", f"{moment:%H:%M:%S.%fZ}"
    return typed_dates.split(text)
