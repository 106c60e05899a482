"""Parse scanner output into fields: GS1 element strings and the German IFA code.

    0109521001123457211001<GS>1728022910LA26        FNC1 separates fields, and scanners send it as GS (1D)
    (01)09521001123457(21)1001(17)280229            the human-readable form, as printed and typed
    [)><RS>06<GS>9N111234567842<GS>S1001…           a code with a pharmacy product number (PPN)

Keyboards, spreadsheets and forms encode GS in various ways or drop it. Merged fields are rejected if they can be
detected, because a wrong serial number would make a genuine pack look falsified.

Sources: GS1 General Specifications, chapter 3 and figure 7.8.5-2; IFA, Coding of Medicinal Products 2.11.
"""

from __future__ import annotations

import re
from calendar import monthrange
from collections.abc import Iterator
from datetime import date
from functools import lru_cache
from typing import Final, NamedTuple

from consilium.applications.supply.errors import (
    BAD_CHECK_DIGIT,
    BAD_CODE,
    BAD_DATE,
    LOST_SEPARATOR,
    TOO_LONG,
    TOO_SHORT,
)
from consilium.applications.supply.formats.gs1_fields import collect_fields
from consilium.applications.supply.model.gs1_keys import check_digit

GS: Final = "\x1d"
SYMBOLOGY: Final = re.compile(r"\A\][A-Za-z][0-9]")
"""Matches the symbology identifier that scanners prepend, such as `]d2`, `]C1` or `]Q3`."""
_GS_NOTATIONS: Final = re.compile(
    r"[<\[{(](?:GS|FNC1|F1|0?x?1D)[>\]})]|\\x1d|\\u001d|_x001D_|%1D|&#(?:29|x1D);|\^\]|"
    r"\N{SYMBOL FOR GROUP SEPARATOR}|\N{LEFT RIGHT ARROW}",
    re.IGNORECASE,
)
"""Matches the notations for GS in screens, logs, JSON, Excel, web forms and terminals."""
_FORBIDDEN_CHARS: Final = re.compile(r"[\s#$@\[\\\]^`{|}~\x00-\x1f]+")
"""Matches characters that no field may contain, which a scanner can be configured to send for FNC1."""
_BRACKETED: Final = re.compile(r"\(([0-9]{2,4})\)")

_IDENTIFIER_DIGITS_MAX: Final = 4
_LENGTH: Final = re.compile(r"[NXYZ](?:\.\.)?([0-9]+)")
"""Matches one part of a field's format, such as `N14` or `X..20`."""
_LAST_DAY: Final = re.compile(r"17[0-9]{2}(?:0[1-9]|1[0-2])(?:[0-2][0-9]|3[01])(?:(?:10|21).+)?")

_IFA: Final = re.compile(r"(?:\[\)>[\x1d\x1e]*)?(?:06\x1d)?(?=9N|8P)")
_IFA_FIELDS: Final = {"9N": "PPN", "8P": "01", "1T": "10", "S": "21", "D": "17", "16D": "11"}


class _Field(NamedTuple):
    """An application identifier and the length of its value. A field with a fixed length needs no separator."""

    name: str
    chars_max: int
    is_fixed: bool


@lru_cache(maxsize=4_096)
def _field_at(start: str) -> _Field:
    """Return the field with which a text starts. Raises Refused `supply.bad_code`."""
    from biip import ParseError
    from biip.gs1_application_identifiers import GS1ApplicationIdentifier

    try:
        identifier = GS1ApplicationIdentifier.extract(start)
    except ParseError:
        raise BAD_CODE(f"no GS1 field begins with {start!r}") from None
    _, *lengths = map(int, _LENGTH.findall(identifier.format))
    return _Field(identifier.ai, sum(lengths), not identifier.separator_required)


def fields_of(text: str) -> dict[str, str]:
    """Return a scan's fields by application identifier. A pharmacy product number has the key `PPN`.

    Raises Refused `supply.bad_code`, `supply.too_long`, `supply.too_short`, `supply.lost_separator`.
    """
    text = _GS_NOTATIONS.sub(GS, text)
    ifa_match = _IFA.match(text)
    if ifa_match is not None:
        return collect_fields(_ifa_fields(text[ifa_match.end() :]))
    text = _FORBIDDEN_CHARS.sub(GS, text).strip(GS)
    if _BRACKETED.match(text):
        return collect_fields(_bracketed_fields(text))
    fields = collect_fields(_elements(text))
    if "17" not in fields:
        _require_separators(fields)
    return fields


def _elements(text: str) -> Iterator[tuple[str, str]]:
    while text := text.lstrip(GS):
        identifier, length, is_fixed = _field_at(text[:_IDENTIFIER_DIGITS_MAX])
        remaining_text = text[len(identifier) :]
        if is_fixed:
            value, text = remaining_text[:length].partition(GS)[0], remaining_text[length:]
        else:
            value, _, text = remaining_text.partition(GS)
            if len(value) > length and not text:
                _require_separators({identifier: value[: 4 * length]}, is_overlong=True)
        yield identifier, _check_length(identifier, value)


def _bracketed_fields(text: str) -> Iterator[tuple[str, str]]:
    parts = _BRACKETED.split(text)[1:]
    for identifier, value in zip(parts[::2], parts[1::2], strict=True):
        field, clean_value = _field_at(identifier), value.strip(GS)
        if field.name != identifier:
            raise BAD_CODE(f"({identifier}) is not a GS1 application identifier")
        if field.is_fixed:
            clean_value = clean_value.replace(GS, "")  # digits are printed in groups
        if identifier in ("01", "02"):
            clean_value = clean_value.zfill(field.chars_max)
        yield identifier, _check_length(identifier, clean_value)


def _check_length(identifier: str, value: str) -> str:
    _, chars_max, is_fixed = _field_at(identifier)
    if len(value) > chars_max:
        raise TOO_LONG(f"({identifier}) has {len(value)} characters; {chars_max} are allowed")
    if len(value) < (chars_max if is_fixed else 1):
        raise TOO_SHORT(
            f"({identifier}) has {len(value)} characters, not {chars_max if is_fixed else 'one or more'}"
        )
    return value


def _require_separators(fields: dict[str, str], *, is_overlong: bool = False) -> None:
    """Raise an error if a serial or lot number contains a following field because the separator was lost.

    The check looks for an expiry date and, if the value is too long, for a lot or serial number.
    """
    for identifier, other_identifier in (("10", "21"), ("21", "10")):
        value = fields.get(identifier, "")
        if is_overlong and other_identifier in value[1:-1]:
            raise LOST_SEPARATOR(f"({identifier}) would be {value!r}, with ({other_identifier}) in it")
        if any(_LAST_DAY.fullmatch(value, start) for start in range(1, len(value) - 7)):
            raise LOST_SEPARATOR(f"({identifier}) would be {value!r}, with a date in it")


# --- IFA ------------------------------------------------------------------------------------------------------------


def _ifa_fields(text: str) -> Iterator[tuple[str, str]]:
    for part in re.split("[\x1d\x1e\x04]+", text):
        ifa_prefix = next((prefix for prefix in _IFA_FIELDS if part.startswith(prefix)), None)
        if ifa_prefix is not None:  # other fields do not identify the pack
            value = part[len(ifa_prefix) :]
            identifier = _IFA_FIELDS[ifa_prefix]
            if ifa_prefix != "9N":
                value = value[2:] if ifa_prefix == "16D" else _check_length(identifier, value)
            yield identifier, value


def pzn_of(ppn: str) -> str:
    """Return the 8-digit German product number (PZN) in a PPN.

    Raises Refused `supply.bad_code`, `supply.bad_check_digit`.
    """
    if not re.fullmatch(r"11[0-9]{10}", ppn):
        raise BAD_CODE(f"{ppn[:40]!r} is not a German pharmacy product number (PPN)")
    checksum = sum(weight * ord(character) for weight, character in enumerate(ppn[:-2], 2)) % 97
    if int(ppn[-2:]) != checksum:
        raise BAD_CHECK_DIGIT(f"PPN {ppn} ends in {ppn[-2:]}, but its check digits should be {checksum:02}")
    return ppn[2:10]


def gtin_of(pzn: str) -> str:
    """Return the GTIN (NTIN) for a German product number. A pack may carry either of them."""
    digits = "04150" + pzn
    return digits + check_digit(digits)


# --- dates ----------------------------------------------------------------------------------------------------------


def day_of(text: str, today: date) -> date:
    """Parse a YYMMDD date, in which day 00 is the last of the month. Raises Refused `supply.bad_date`.

    The century is chosen so that the year is at most 49 years in the past or 50 in the future.
    """
    if not re.fullmatch(r"[0-9]{6}", text):
        raise BAD_DATE(f"{text[:40]!r} is not a date such as 280229")
    year, month, day = today.year - today.year % 100 + int(text[:2]), int(text[2:4]), int(text[4:])
    if year - today.year > 50:
        year -= 100
    elif year - today.year < -49:
        year += 100
    if not 1 <= month <= 12 or day > monthrange(year, month)[1]:
        raise BAD_DATE(f"{text}: there is no day {day} in month {month} of {year}")
    return date(year, month, day or monthrange(year, month)[1])
