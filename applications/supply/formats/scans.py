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
from typing import Final

from consilium.applications.supply.errors import (
    BAD_CHECK_DIGIT,
    BAD_CODE,
    BAD_DATE,
    LOST_SEPARATOR,
    TOO_LONG,
    TOO_SHORT,
)
from consilium.applications.supply.formats.gs1_fields import joined
from consilium.applications.supply.model.gs1_keys import check_digit

GS: Final = "\x1d"
_SYMBOLOGY: Final = re.compile(r"\A\][A-Za-z][0-9]")
"""Matches the symbology identifier that scanners prepend, such as `]d2`, `]C1` or `]Q3`."""
_SAID: Final = re.compile(
    r"[<\[{(](?:GS|FNC1|F1|0?x?1D)[>\]})]|\\x1d|\\u001d|_x001D_|%1D|&#(?:29|x1D);|\^\]|\N{SYMBOL FOR GROUP SEPARATOR}",
    re.IGNORECASE,
)
"""Matches the notations for GS in screens, logs, JSON, Excel, web forms and terminals."""
_STRANGE: Final = re.compile(r"[\s#$@\[\\\]^`{|}~\x00-\x1f]+")
"""Matches characters that no field may contain, which a scanner can be configured to send for FNC1."""
_BRACKETED: Final = re.compile(r"\(([0-9]{2,4})\)")

_FIXED: Final = {"00": 18, "01": 14, "02": 14, "03": 14, "04": 16, "20": 2, "41": 13} | {
    **{f"{one}": 6 for one in range(11, 20)},
    **{f"{one}": 6 for one in range(31, 37)},
}
"""The lengths of fixed-length fields, which need no separator, by the first two digits of their identifier."""
_IDENTIFIER_DIGITS: Final = {
    **{f"{one:02}": 2 for one in (*range(23), 30, 37, *range(90, 100))},
    **dict.fromkeys(("23", "24", "25", "40", "41", "42", "71"), 3),
    **dict.fromkeys((*map(str, range(31, 37)), "39", "43", "70", "72", "80", "81", "82"), 4),
}
_CHARS_MAX: Final = {
    "10": 20,
    "21": 20,
    "22": 20,
    "235": 28,
    "240": 30,
    "241": 30,
    "250": 30,
    "254": 20,
    "37": 8,
}
_OTHER_CHARS_MAX: Final = 90
_LAST_DAY: Final = re.compile(r"17[0-9]{2}(?:0[1-9]|1[0-2])(?:[0-2][0-9]|3[01])(?:(?:10|21).+)?")

_IFA: Final = re.compile(r"(?:\[\)>[\x1d\x1e]*)?(?:06\x1d)?(?=9N|8P)")
_IFA_FIELDS: Final = {"9N": "PPN", "8P": "01", "1T": "10", "S": "21", "D": "17", "16D": "11"}


def fields_of(text: str) -> dict[str, str]:
    """Return a scan's fields by application identifier. A pharmacy product number has the key `PPN`.

    Raises Refused `supply.bad_code`, `supply.too_long`, `supply.too_short`, `supply.lost_separator`.
    """
    text = _SAID.sub(GS, _SYMBOLOGY.sub("", text, count=1))
    ifa = _IFA.match(text)
    if ifa is not None:
        return joined(_ifa_fields(text[ifa.end() :]))
    text = _STRANGE.sub(GS, text).strip(GS)
    if _BRACKETED.match(text):
        return joined(_bracketed(text))
    found = joined(_elements(text))
    if "17" not in found:
        _require_separators(found)
    return found


def _elements(text: str) -> Iterator[tuple[str, str]]:
    while text := text.lstrip(GS):
        digits = _IDENTIFIER_DIGITS.get(text[:2], 0)
        name, rest = text[:digits], text[digits:]
        if not digits or not name.isdigit():
            raise BAD_CODE(f"no GS1 field begins with {text[:4]!r}")
        fixed = _FIXED.get(name[:2])
        if fixed is None:
            value, _, text = rest.partition(GS)
        else:
            value, text = rest[:fixed].partition(GS)[0], rest[fixed:]
        yield name, _of_length(name, value)


def _bracketed(text: str) -> Iterator[tuple[str, str]]:
    parts = _BRACKETED.split(text)[1:]
    for name, value in zip(parts[::2], parts[1::2], strict=True):
        plain = value.strip(GS)
        if name[:2] in _FIXED:
            plain = plain.replace(GS, "")  # digits are printed in groups
        if name in ("01", "02"):
            plain = plain.zfill(_FIXED[name])
        yield name, _of_length(name, plain)


def _of_length(name: str, value: str) -> str:
    fixed = _FIXED.get(name[:2])
    chars_max = fixed or _CHARS_MAX.get(name, _OTHER_CHARS_MAX)
    if len(value) > chars_max:
        raise TOO_LONG(f"({name}) has {len(value)} characters; {chars_max} are allowed")
    if len(value) < (fixed or 1):
        raise TOO_SHORT(f"({name}) has {len(value)} characters, not {fixed or 'one or more'}")
    return value


def _require_separators(found: dict[str, str]) -> None:
    """Detect a lost separator: a serial or lot number that runs on into an otherwise missing expiry date."""
    for name in ("10", "21"):
        value = found.get(name, "")
        if any(_LAST_DAY.fullmatch(value, start) for start in range(1, len(value) - 7)):
            raise LOST_SEPARATOR(f"({name}) would be {value!r}, with a date in it")


# --- IFA ------------------------------------------------------------------------------------------------------------


def _ifa_fields(text: str) -> Iterator[tuple[str, str]]:
    for part in re.split("[\x1d\x1e\x04]+", text):
        name = next((one for one in _IFA_FIELDS if part.startswith(one)), None)
        if name is not None:  # other fields do not identify the pack
            value = part[len(name) :]
            identifier = _IFA_FIELDS[name]
            yield identifier, value[2:] if name == "16D" else _of_length(identifier, value)


def pzn_of(ppn: str) -> str:
    """Return the 8-digit German product number (PZN) in a PPN.

    Raises Refused `supply.bad_code`, `supply.bad_check_digit`.
    """
    if not re.fullmatch(r"11[0-9]{10}", ppn):
        raise BAD_CODE(f"{ppn[:40]!r} is not a German pharmacy product number (PPN)")
    total = sum(weight * ord(one) for weight, one in enumerate(ppn[:-2], 2)) % 97
    if int(ppn[-2:]) != total:
        raise BAD_CHECK_DIGIT(f"PPN {ppn} ends in {ppn[-2:]}, but its check digits should be {total:02}")
    return ppn[2:10]


def gtin_of(pzn: str) -> str:
    """Return the GTIN (NTIN) for a German product number. A pack may carry either of them."""
    plain = "04150" + pzn
    return plain + check_digit(plain)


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
