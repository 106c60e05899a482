"""Canonical GS1 keys, independent of the notation that they arrived in.

An EPC URN shows the length of the company prefix but a GTIN does not, so the canonical form omits it. It consists
of the printed number with its check digit and any serial or lot number. `str(key)` returns it as a GS1 Digital Link
path. Serial and lot numbers are case-sensitive.

Source: GS1 General Specifications.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final
from urllib.parse import quote

import msgspec

from consilium.applications.supply.errors import BAD_CHECK_DIGIT, BAD_CODE, TOO_LONG, TOO_SHORT

SITE: Final = "https://id.gs1.org/"
GTIN_DIGITS: Final = 14
GLN_DIGITS: Final = 13
SSCC_DIGITS: Final = 18
SERIAL_CHARS_MAX: Final = 20
LOT_CHARS_MAX: Final = 20
PART_CHARS_MAX: Final = 20
INTERNAL_PREFIX: Final = "04"
"""The GS1 prefix for numbers that have a meaning only within one company."""

_ALLOWED_CHARS: Final = re.compile(r"[!\"%&'()*+,\-./0-9:;<=>?A-Z_a-z]+")
"""The characters that are allowed in serial and lot numbers: GS1 character set 82."""


class Key(msgspec.Struct, frozen=True):
    """The object that a code identifies. Two keys are equal if they identify the same object."""

    @property
    def path(self) -> str:
        """The canonical form, such as `01/09521001123457/21/1001`."""
        raise NotImplementedError

    @property
    def link(self) -> str:
        """The key as a GS1 Digital Link on GS1's own domain."""
        return SITE + self.path

    def __str__(self) -> str:
        return self.path


class Product(Key, frozen=True, tag="product"):
    """A product, identified by a 14-digit GTIN."""

    gtin: str

    @property
    def path(self) -> str:
        return f"01/{self.gtin}"


class Lot(Key, frozen=True, tag="lot"):
    """A production batch of a product, identified by GTIN and lot number."""

    gtin: str
    lot: str

    @property
    def path(self) -> str:
        return f"01/{self.gtin}/10/{quoted(self.lot)}"


class Pack(Key, frozen=True, tag="pack"):
    """One pack or device, identified by GTIN and serial number."""

    gtin: str
    serial: str

    @property
    def path(self) -> str:
        return f"01/{self.gtin}/21/{quoted(self.serial)}"


class Case(Key, frozen=True, tag="case"):
    """A case, pallet or other logistic unit, identified by an 18-digit SSCC."""

    sscc: str

    @property
    def path(self) -> str:
        return f"00/{self.sscc}"


class Place(Key, frozen=True, tag="place"):
    """A location, identified by a 13-digit GLN and an optional extension such as a shelf."""

    gln: str
    part: str = ""

    @property
    def path(self) -> str:
        return f"414/{self.gln}" + (f"/254/{quoted(self.part)}" if self.part else "")


class Party(Key, frozen=True, tag="party"):
    """A company, pharmacy or hospital, identified by a 13-digit GLN."""

    gln: str

    @property
    def path(self) -> str:
        return f"417/{self.gln}"


class Other(Key, frozen=True, tag="other"):
    """Any other identified object, such as a returnable crate or a document."""

    named: str

    @property
    def path(self) -> str:
        return self.named


def in_capitals(key: Key) -> Key | None:
    """Return the key with its serial or lot number in upper case, or None if it already is.

    These numbers are case-sensitive, but a user may have typed lower case. Try this variant before reporting a pack
    as unknown.
    """
    match key:
        case Pack(serial=text) if text != text.upper():
            return Pack(key.gtin, text.upper())
        case Lot(lot=text) if text != text.upper():
            return Lot(key.gtin, text.upper())
    return None


def is_internal(gln: str) -> bool:
    """Return whether a GLN is only for use within one company."""
    return gln.startswith(INTERNAL_PREFIX)


def check_digit(digits: str) -> str:
    """Compute the check digit for the preceding digits of a GS1 number."""
    from biip.checksums import gs1_standard_check_digit

    return str(gs1_standard_check_digit(digits))


@lru_cache(maxsize=4_096)
def number(digits: str, length: int, field_name: str) -> str:
    """Validate a GS1 number and pad it to full length, because spreadsheets drop leading zeros.

    Raises Refused `supply.bad_code`, `supply.bad_check_digit`, `supply.too_long`.
    """
    if not (digits.isascii() and digits.isdigit()):
        raise BAD_CODE(f"{field_name} {digits[:40]!r} must contain only digits")
    if len(digits) > length:
        raise TOO_LONG(f"{field_name} {digits[:40]} has {len(digits)} digits, not {length}")
    padded = digits.zfill(length)
    if not int(padded):
        raise BAD_CODE(f"{field_name} {digits} must not be zero")
    expected_digit = check_digit(padded[:-1])
    if padded[-1] != expected_digit:
        raise BAD_CHECK_DIGIT(
            f"{field_name} {digits} ends in {padded[-1]}, but its check digit should be {expected_digit}"
        )
    return padded


def gtin(digits: str) -> str:
    """Validate a GTIN of up to 14 digits and pad it to 14. Raises the same errors as `number`."""
    return number(digits, GTIN_DIGITS, "GTIN")


def checked_text(text: str, chars_max: int, field_name: str) -> str:
    """Validate a serial or lot number. Raises Refused `supply.bad_code`, `supply.too_long`, `supply.too_short`."""
    if not text:
        raise TOO_SHORT(f"the {field_name} is empty")
    if len(text) > chars_max:
        raise TOO_LONG(f"the {field_name} {text[:60]!r} has {len(text)} characters; {chars_max} are allowed")
    if not _ALLOWED_CHARS.fullmatch(text):
        raise BAD_CODE(f"the {field_name} {text!r} has characters that GS1 does not allow")
    return text


def quoted(text: str) -> str:
    """Percent-encode text for a URL path."""
    return text if text.isalnum() else quote(text, safe="';=")
