"""Parse EPC URNs such as `urn:epc:id:sgtin:9521001.012345.1001`, the traditional identifiers of EPCIS.

Source: EPC Tag Data Standard 2.0, section 6.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final
from urllib.parse import unquote

import msgspec

from consilium.applications.supply.errors import BAD_CODE, TOO_LONG, TOO_SHORT
from consilium.applications.supply.model.gs1_keys import (
    LOT_CHARS_MAX,
    PART_CHARS_MAX,
    SERIAL_CHARS_MAX,
    Case,
    Key,
    Lot,
    Other,
    Pack,
    Party,
    Place,
    Product,
    check_digit,
    checked_text,
    quoted,
)


class _Scheme(msgspec.Struct, frozen=True):
    """The layout of an EPC scheme: its application identifier and the number of digits before the check digit.

    `is_turned` means that the first digit of the reference goes before the company prefix.
    """

    code: str
    digits: int = 0
    is_turned: bool = False
    serial: str = ""
    """The application identifier of the serial part, or empty if that is part of the number itself."""


_SCHEMES: Final = {
    "sgtin": _Scheme("01", 13, True, "21"),
    "lgtin": _Scheme("01", 13, True, "10"),
    "upui": _Scheme("01", 13, True, "235"),
    "itip": _Scheme("8006", 13, True, "21"),
    "sscc": _Scheme("00", 17, True),
    "sgln": _Scheme("414", 12, False, "254"),
    "pgln": _Scheme("417", 12),
    "grai": _Scheme("8003", 12),
    "gdti": _Scheme("253", 12),
    "sgcn": _Scheme("255", 12),
    "gsrn": _Scheme("8018", 17),
    "gsrnp": _Scheme("8017", 17),
    "gsin": _Scheme("402", 16),
    "giai": _Scheme("8004"),
    "ginc": _Scheme("401"),
    "cpi": _Scheme("8010", 0, False, "8011"),
}
_URN: Final = re.compile(r"urn:epc:(id|class|idpat):([a-z]+):([^.]*)\.([^.]*)(?:\.(.*))?", re.IGNORECASE)
_PREFIX_DIGITS: Final = range(6, 13)
_WILDCARD: Final = "*"
"""The wildcard that replaces the serial number in a pattern for a whole class."""


def of_urn(text: str) -> Key:
    """Return the key that an EPC URN identifies.

    Raises Refused `supply.bad_code`, `supply.too_long`, `supply.too_short`.
    """
    urn_match = _URN.fullmatch(text)
    if urn_match is None:
        raise BAD_CODE(f"{text[:80]!r} is not an EPC URN")
    form, scheme_name, prefix, reference, serial = urn_match.groups("")
    scheme_name = scheme_name.lower()
    scheme = _SCHEMES.get(scheme_name)
    if scheme is None:
        return Other(text)
    if "%" in serial:
        serial = unquote(serial)
    if scheme.digits:
        gs1_number = _printed_number(prefix, reference, scheme.digits, scheme.is_turned)
    else:
        gs1_number = _with_prefix(prefix, unquote(reference))
    match scheme_name:
        case "sgtin" if serial != _WILDCARD or form.lower() == "id":
            return Pack(gs1_number, checked_text(serial, SERIAL_CHARS_MAX, "serial number"))
        case "sgtin":
            return Product(gs1_number)
        case "lgtin":
            return Lot(gs1_number, checked_text(serial, LOT_CHARS_MAX, "lot number"))
        case "sscc":
            return Case(gs1_number)
        case "sgln":
            return Place(gs1_number, "" if serial == "0" else checked_text(serial, PART_CHARS_MAX, "part"))
        case "pgln":
            return Party(gs1_number)
    return _other_key(scheme, gs1_number, "" if serial == _WILDCARD and form.lower() == "idpat" else serial)


def _other_key(scheme: _Scheme, gs1_number: str, serial: str) -> Other:
    if scheme.code == "8006":  # a piece of a set: its index and the total are part of the number
        piece, total, serial = (*serial.split(".", 2), "", "")[:3]
        gs1_number, serial = gs1_number + piece + total, serial.removesuffix(_WILDCARD)
    elif scheme.code == "8003":
        gs1_number = "0" + gs1_number
    if scheme.serial and serial:
        return Other(f"{scheme.code}/{quoted(gs1_number)}/{scheme.serial}/{quoted(serial)}")
    return Other(f"{scheme.code}/{quoted(gs1_number + serial)}")


def _with_prefix(prefix: str, reference: str) -> str:
    if not (prefix.isascii() and prefix.isdigit()) or len(prefix) not in _PREFIX_DIGITS:
        raise BAD_CODE(f"{prefix[:40]!r} is not a company prefix of 6 to 12 digits")
    return prefix + reference


@lru_cache(maxsize=4_096)
def _printed_number(prefix: str, reference: str, digit_count: int, moves_first_digit: bool) -> str:
    """Return the printed form of the number, with its check digit and without a separator after the company prefix."""
    joined_digits = _with_prefix(prefix, reference)
    if not (joined_digits.isascii() and joined_digits.isdigit()):
        raise BAD_CODE(f"{prefix}.{reference[:40]} must contain only digits")
    if len(joined_digits) != digit_count:
        error_type = TOO_SHORT if len(joined_digits) < digit_count else TOO_LONG
        raise error_type(
            f"{prefix}.{reference} has {len(joined_digits)} digits, not {digit_count}: leading zeros are required"
        )
    ordered_digits = reference[:1] + prefix + reference[1:] if moves_first_digit else joined_digits
    return ordered_digits + check_digit(ordered_digits)
