"""Parse numbers and dates in table cells, as people and spreadsheets write them.

An ambiguous cell is resolved from the rest of its column: `2/13/2026` shows how to read `2/3/2026`. If it remains
ambiguous, it is rejected and never guessed. The parsers raise ValueError with the reason.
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
"""The maximum length of a number including its unit."""
MISSING: Final = frozenset(
    ("", "-", "--", "---", "?", "err", "error", "k.a.", "n.v.", "n/a", "na", "nan", "none", "null", "–", "—")
)
"""Cell contents that mean the sensor had no value. So do spreadsheet errors, which start with #."""
_HIGH: Final = (
    "hi high hoch haut haute élevé élevée alto alta elevado hoog hög högt høj højt høy høyt korkea "
    "wysoki wysokie vysoká magas yüksek"
)
_LOW: Final = (
    "lo low niedrig tief bas basse faible bajo baja baixo baixa basso bassa laag låg lågt lav lavt matala "
    "niski niskie nízká alacsony düşük"
)
OFF_SCALE: Final = {**dict.fromkeys(_HIGH.split(), ">"), **dict.fromkeys(_LOW.split(), "<")}
"""The words that meters display for values outside their range."""

_PLAIN: Final = re.compile(r"[0-9]{1,12}(?:\.[0-9]{1,9})?")
_NUMBER: Final = re.compile(r"([<>]?)=? ?([+-]?[0-9][0-9.,' ]*(?:[eE][+-]?[0-9]{1,2})?) ?([^0-9]*)")
_GROUPED: Final = re.compile(r"[1-9][0-9]{0,2}(?:[.,][0-9]{3})+")
_NOT_SIGNS: Final = re.compile(r"[^.,]")
_PAIR: Final = re.compile(r"([0-9]{2,3}) ?/ ?([0-9]{2,3})(?: ?/ ?([0-9]{2,3}))?(?: ?mm ?Hg)?", re.IGNORECASE)

_SINCE_1970: Final = re.compile(r"(1[0-9]{9})([0-9]{3})?(?:\.[0-9]+)?")
"""A Unix time in seconds or milliseconds, from 2001 to 2033."""


# --- numbers --------------------------------------------------------------------------------------------------------


def is_number(cell: str) -> bool:
    """Return whether a cell is a number or a blood pressure such as 120/80."""
    text = cell.strip()
    return bool(_number(text) or is_pair(text)) and parts_of_time(text) is None


def is_pair(cell: str) -> bool:
    """Return whether a cell is a blood pressure such as 120/80."""
    return _PAIR.fullmatch(cell.strip()) is not None


def _number(cell: str) -> re.Match[str] | None:
    """Match a cell against the number pattern. Long cells are skipped, because matching takes quadratic time."""
    return _NUMBER.fullmatch(cell.strip()) if len(cell) <= NUMBER_CHARS_MAX else None


def decimal_sign(cells: Sequence[str], separator: str) -> str:
    """Determine whether a column uses a decimal point or a decimal comma."""
    column_text = "\n".join(cells)
    if "," not in column_text and (separator == "," or "." not in column_text):
        return "."  # a comma-separated file cannot use decimal commas
    examples_by_sign: dict[str, str] = {}
    ambiguous_cell = ""
    for cell in cells:
        match = _number(cell)
        signs = _NOT_SIGNS.sub("", match[2]) if match else ""
        if len(set(signs)) == 2:
            examples_by_sign.setdefault(signs[-1], cell)
        elif len(signs) > 1:
            examples_by_sign.setdefault("." if signs[0] == "," else ",", cell)
        elif signs and match and not _GROUPED.fullmatch(match[2]):
            examples_by_sign.setdefault(signs, cell)
        elif signs:
            ambiguous_cell = ambiguous_cell or cell.strip()
    if len(examples_by_sign) > 1:
        raise ValueError(
            f"{' and '.join(map(repr, examples_by_sign.values()))} use different decimal separators"
        )
    if ambiguous_cell and not examples_by_sign:
        integer_part, _, fraction_part = ambiguous_cell.replace(",", ".").rpartition(".")
        raise ValueError(
            f"{ambiguous_cell!r} may be {integer_part}{fraction_part} or {integer_part}.{fraction_part}: "
            f"write {integer_part}{fraction_part} or {integer_part}.{fraction_part}0"
        )
    return next(iter(examples_by_sign), ".")


def number_in(cell: str, decimal_separator: str) -> tuple[Decimal | None, str, str]:
    """Parse a cell into its number (None if absent), its bound (`<`, `>` or empty) and its unit, if any."""
    if _PLAIN.fullmatch(cell) and (decimal_separator == "." or "." not in cell):
        return Decimal(cell), "", ""
    text = unicodedata.normalize("NFKC", cell).strip()
    word = text.casefold()
    if word in MISSING or text.startswith("#"):
        return None, "", ""
    if word in OFF_SCALE:
        return None, OFF_SCALE[word], ""
    match = _number(text)
    if match is None:
        raise ValueError(f"{text[:40]!r} is not a number")
    digits = re.sub(r"[' ]|" + re.escape("," if decimal_separator == "." else "."), "", match[2]).replace(
        decimal_separator, "."
    )
    if digits.count(".") > 1 or len(digits) > DIGITS_MAX:
        raise ValueError(f"{text[:40]!r} is not a number of at most {DIGITS_MAX} digits")
    return Decimal(digits), match[1], match[3].strip()


def pressures_in(cell: str) -> tuple[Decimal, ...]:
    """Parse `120/80` or `120/80/65` into its numbers. Return an empty tuple for a missing value."""
    text = unicodedata.normalize("NFKC", cell).strip()
    if text.casefold() in MISSING or text.startswith("#"):
        return ()
    match = _PAIR.fullmatch(text)
    if match is None:
        raise ValueError(f"{text[:40]!r} is not a blood pressure such as 120/80")
    return tuple(Decimal(group) for group in match.groups() if group)


# --- dates ------------------------------------------------------------------------------------------------------------


def is_unix_time(cell: str) -> bool:
    """Return whether a cell is a Unix time in seconds or milliseconds, as phone apps write it."""
    return _SINCE_1970.fullmatch(cell.strip()) is not None


def parts_of_time(cell: str) -> tuple[str, str] | None:
    """Split a cell into its date text and its optional time text, or return None if it has no date."""
    text = cell.strip()
    if is_unix_time(text):
        unix_seconds = Decimal(text) / (1 if text[10:11] in ("", ".") else 1_000)
        moment = dates.EPOCH + timedelta(microseconds=int(unix_seconds * 1_000_000))
        return f"{moment:%Y-%m-%d}", f"{moment:%H:%M:%S.%fZ}"
    return typed_dates.split(text)
