"""The ways in which a scanner that acts as a keyboard garbles a code, and the codes that it may have scanned.

A garbled code is rejected and never corrected, because the user must repair the scanner's settings.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from consilium.applications.supply.errors import CAPS_LOCK, KEYBOARD_LAYOUT, LOST_SEPARATOR
from consilium.applications.supply.formats.scans import fields_of
from consilium.applications.supply.model.gs1_keys import Key, Lot, Pack
from consilium.ledger.api import Refused

_US: Final = "1234567890-=qwertyuiop[]asdfghjkl;'zxcvbnm,./!@#$%^&*()_+QWERTYUIOP{}ASDFGHJKL:\"ZXCVBNM<>?"
_LAYOUTS: Final = {
    "German": '1234567890ß´qwertzuiopü+asdfghjklöäyxcvbnm,.-!"§$%&/()=?`QWERTZUIOPÜ*ASDFGHJKLÖÄYXCVBNM;:_',
    "French": "&é\"'(-è_çà)=azertyuiop^$qsdfghjklmùwxcvbn,;:!1234567890°+AZERTYUIOP¨£QSDFGHJKLM%WXCVBN?./§",
    "Czech": '+ěščřžýáíé=´qwertzuiopú)asdfghjklů§yxcvbnm,.-1234567890%ˇQWERTZUIOP/(ASDFGHJKL"!YXCVBNM?:_',
    "Spanish": "1234567890'¡qwertyuiop`+asdfghjklñ´zxcvbnm,.-!\"·$%&/()=?¿QWERTYUIOP^*ASDFGHJKLÑ¨ZXCVBNM;:_",
    "Russian": '1234567890-=йцукенгшщзхъфывапролджэячсмитьбю.!"№;%:?*()_+ЙЦУКЕНГШЩЗХЪФЫВАПРОЛДЖЭЯЧСМИТЬБЮ,',
}
"""The characters of each layout on the keys of `_US`, first without and then with Shift."""
_SWAPS: Final = [
    (f"the scanner is set to {scanner} and the computer to {computer}", str.maketrans(typed, meant))
    for name, keys in _LAYOUTS.items()
    for scanner, computer, typed, meant in (("US", name, keys, _US), (name, "US", _US, keys))
]
_SWAPS.append(  # A scanner that types digits on the numeric keypad changes only letters.
    ("only one of the scanner and the computer is set to French", str.maketrans("aqzwAQZW", "qawzQAWZ"))
)
_NEXT_FIELD: Final = re.compile(r"(?=10|11|15|17|21|240|71[0-9]|9[0-9])")
"""Matches the start of the fields that follow a serial or lot number on a pack."""


class Suspicion(NamedTuple):
    """A pack that may have been scanned, and the error to report if it exists."""

    pack: Pack
    fault: Refused


def in_other_layouts(text: str) -> Iterator[tuple[str, str]]:
    """Yield each text that a mismatch of keyboard layouts turns into this one, with a description of the mismatch."""
    for mismatch, table in _SWAPS:
        if (meant := text.translate(table)) != text:
            yield meant, mismatch


def suspicions(key: Key) -> list[Suspicion]:
    """Return the packs that a faulty scanner would read as this pack or lot."""
    found: dict[str, Refused] = {}
    if isinstance(key, Lot):
        for lot, rest in _splits(key.lot):
            if serial := fields_of(rest).get("21"):
                found.setdefault(
                    serial, LOST_SEPARATOR(f"the lot number {lot} runs on into the serial number")
                )
    elif isinstance(key, Pack):
        for serial, fault in _variants(key.serial, "serial number"):
            found.setdefault(serial, fault)
    return [Suspicion(Pack(getattr(key, "gtin", ""), serial), fault) for serial, fault in found.items()]


def fault_in(scanned: str, recorded: str, name: str) -> Refused | None:
    """Return the scanner fault that explains why a field differs from the recorded one, or None."""
    return next((fault for text, fault in _variants(scanned, name) if text == recorded), None)


def _variants(text: str, name: str) -> Iterator[tuple[str, Refused]]:
    for meant in (text.swapcase(), text.upper()):
        if meant != text:
            yield meant, CAPS_LOCK(f"the {name} {meant} was read as {text}")
    for meant, mismatch in in_other_layouts(text):
        if meant.isascii():
            yield meant, KEYBOARD_LAYOUT(f"the {name} {meant} was read as {text}, as if {mismatch}")
    for meant, _ in _splits(text):
        yield meant, LOST_SEPARATOR(f"the {name} {meant} runs on into the next field")


def _splits(text: str) -> Iterator[tuple[str, str]]:
    """Yield each way to split a value into a shorter value and further fields. A stray character may be between."""
    for start in (one.start() for one in _NEXT_FIELD.finditer(text, 1)):
        try:
            fields_of(text[start:])
        except Refused as refusal:
            if refusal.code == LOST_SEPARATOR.code:
                yield text[:start], ""
            continue
        yield text[:start], text[start:]
        if start > 1 and not text[start - 1].isalnum():
            yield text[: start - 1], text[start:]
