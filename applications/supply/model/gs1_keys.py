"""What GS1 keys name, in one form, whatever they came in.

An EPC URN says how long its maker's company prefix is, a GTIN does not. So the canonical form has none: a number with
its check digit, as it is printed, and what tells one thing from others of its kind. `str(key)` is that form, the path
of a GS1 Digital Link. Serial and lot numbers keep upper and lower case, which tell two packs apart.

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

_WRITTEN: Final = re.compile(r"[!\"%&'()*+,\-./0-9:;<=>?A-Z_a-z]+")
"""What serial and lot numbers consist of: GS1's character set 82."""


class Key(msgspec.Struct, frozen=True):
    """What a code names. Two are equal if they name the same thing."""

    @property
    def path(self) -> str:
        """The canonical form, as in `01/09521001123457/21/1001`."""
        raise NotImplementedError

    @property
    def link(self) -> str:
        """The same as a web address on GS1's own site."""
        return SITE + self.path

    def __str__(self) -> str:
        return self.path


class Product(Key, frozen=True, tag="product"):
    """All packs of one product: a GTIN of 14 digits."""

    gtin: str

    @property
    def path(self) -> str:
        return f"01/{self.gtin}"


class Lot(Key, frozen=True, tag="lot"):
    """What was made together."""

    gtin: str
    lot: str

    @property
    def path(self) -> str:
        return f"01/{self.gtin}/10/{quoted(self.lot)}"


class Pack(Key, frozen=True, tag="pack"):
    """One package, or one device, with a serial number of its own."""

    gtin: str
    serial: str

    @property
    def path(self) -> str:
        return f"01/{self.gtin}/21/{quoted(self.serial)}"


class Case(Key, frozen=True, tag="case"):
    """A case, a pallet or whatever else is moved as one: an SSCC of 18 digits."""

    sscc: str

    @property
    def path(self) -> str:
        return f"00/{self.sscc}"


class Place(Key, frozen=True, tag="place"):
    """A location: a GLN of 13 digits, and a part of it, such as a shelf."""

    gln: str
    part: str = ""

    @property
    def path(self) -> str:
        return f"414/{self.gln}" + (f"/254/{quoted(self.part)}" if self.part else "")


class Party(Key, frozen=True, tag="party"):
    """A firm, a pharmacy or a hospital: a GLN of 13 digits."""

    gln: str

    @property
    def path(self) -> str:
        return f"417/{self.gln}"


class Other(Key, frozen=True, tag="other"):
    """What no pack of medicine is or travels in: a crate that comes back, a document, a thing with another name."""

    named: str

    @property
    def path(self) -> str:
        return self.named


def in_capitals(key: Key) -> Key | None:
    """The same with capital letters; None where it has no small ones. Small and capital letters tell two packs apart,
    but who typed a code may have meant this one: ask about it before a pack is called unknown."""
    match key:
        case Pack(serial=text) if text != text.upper():
            return Pack(key.gtin, text.upper())
        case Lot(lot=text) if text != text.upper():
            return Lot(key.gtin, text.upper())
    return None


def issued_under(gtin: str, prefix: str) -> bool:
    """Whether a GTIN is one of a firm's, by the firm's company prefix."""
    return gtin[1:].startswith(prefix)


def check_digit(digits: str) -> str:
    """The last digit of a GS1 number, from those before it."""
    total = sum(int(one) * (1 if place % 2 else 3) for place, one in enumerate(reversed(digits)))
    return str(-total % 10)


@lru_cache(maxsize=4_096)
def number(digits: str, length: int, name: str) -> str:
    """A number with its check digit, in full length: leading zeros carry no meaning, and spreadsheets lose them.

    Raises Refused `supply.bad_code`, `supply.bad_check_digit`, `supply.too_long`.
    """
    if not (digits.isascii() and digits.isdigit()):
        raise BAD_CODE(f"{name} {digits[:40]!r} has other characters than digits")
    if len(digits) > length:
        raise TOO_LONG(f"{name} {digits[:40]} has {len(digits)} digits, not {length}")
    whole = digits.zfill(length)
    if not int(whole):
        raise BAD_CODE(f"{name} {digits} is no number that anything has")
    right = check_digit(whole[:-1])
    if whole[-1] != right:
        raise BAD_CHECK_DIGIT(f"{name} {digits} ends in {whole[-1]}; after the others comes {right}")
    return whole


def gtin(digits: str) -> str:
    """A GTIN of 8, 12, 13 or 14 digits, or one that lost leading zeros, as 14 digits. Raises as `number`."""
    return number(digits, GTIN_DIGITS, "GTIN")


def written(text: str, chars_max: int, name: str) -> str:
    """A serial or lot number. Raises Refused `supply.bad_code`, `supply.too_long`, `supply.too_short`."""
    if not text:
        raise TOO_SHORT(f"the {name} is empty")
    if len(text) > chars_max:
        raise TOO_LONG(f"the {name} {text[:60]!r} has {len(text)} characters; {chars_max} are allowed")
    if not _WRITTEN.fullmatch(text):
        raise BAD_CODE(f"the {name} {text!r} has characters that GS1 does not allow")
    return text


def quoted(text: str) -> str:
    """Text as it stands in the path of a web address."""
    return text if text.isalnum() else quote(text, safe="';=")
