"""Detect codes that a misconfigured keyboard-mode scanner has garbled, and work out what it may have scanned.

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
"""The characters that each keyboard layout produces for the US keys in `_US`, first without and then with Shift."""
_LAYOUT_MISMATCHES: Final = [
    (
        f"the scanner is set to {scanner} and the computer to {computer}",
        str.maketrans(typed_chars, intended_chars),
    )
    for name, keys in _LAYOUTS.items()
    for scanner, computer, typed_chars, intended_chars in (("US", name, keys, _US), (name, "US", _US, keys))
]
_LAYOUT_MISMATCHES.append(  # A scanner that types digits on the numeric keypad changes only letters.
    ("only one of the scanner and the computer is set to French", str.maketrans("aqzwAQZW", "qawzQAWZ"))
)
_NEXT_FIELD: Final = re.compile(r"(?=10|11|15|17|21|240|71[0-9]|9[0-9])")
"""Matches the start of the fields that follow a serial or lot number on a pack."""


class Suspicion(NamedTuple):
    """A pack that the user may have scanned, and the scanner error to report if that pack exists."""

    pack: Pack
    fault: Refused


def in_other_layouts(text: str) -> Iterator[tuple[str, str]]:
    """Yield each text that the wrong keyboard layout would garble into `text`, with a description of the mismatch."""
    for mismatch, table in _LAYOUT_MISMATCHES:
        if (intended_text := text.translate(table)) != text:
            yield intended_text, mismatch


def suspicions(key: Key) -> list[Suspicion]:
    """Return the packs that a faulty scanner would read as this pack or lot."""
    faults_by_serial: dict[str, Refused] = {}
    if isinstance(key, Lot):
        for lot, following_fields in _splits(key.lot):
            if serial := fields_of(following_fields).get("21"):
                faults_by_serial.setdefault(
                    serial, LOST_SEPARATOR(f"the lot number {lot} runs on into the serial number")
                )
    elif isinstance(key, Pack):
        for serial, fault in _variants(key.serial, "serial number"):
            faults_by_serial.setdefault(serial, fault)
    return [
        Suspicion(Pack(getattr(key, "gtin", ""), serial), fault) for serial, fault in faults_by_serial.items()
    ]


def fault_in(scanned_text: str, recorded_text: str, field_name: str) -> Refused | None:
    """Return the scanner fault that explains why a field differs from the recorded one, or None."""
    return next((fault for text, fault in _variants(scanned_text, field_name) if text == recorded_text), None)


def _variants(text: str, field_name: str) -> Iterator[tuple[str, Refused]]:
    for intended_text in (text.swapcase(), text.upper()):
        if intended_text != text:
            yield intended_text, CAPS_LOCK(f"the {field_name} {intended_text} was read as {text}")
    for intended_text, mismatch in in_other_layouts(text):
        if intended_text.isascii():
            yield (
                intended_text,
                KEYBOARD_LAYOUT(f"the {field_name} {intended_text} was read as {text}, as if {mismatch}"),
            )
    for intended_text, _ in _splits(text):
        yield intended_text, LOST_SEPARATOR(f"the {field_name} {intended_text} runs on into the next field")


def _splits(text: str) -> Iterator[tuple[str, str]]:
    """Yield each way to split a value into a shorter value and further fields, allowing one stray character between
    them.
    """
    for start in (match.start() for match in _NEXT_FIELD.finditer(text, 1)):
        try:
            fields_of(text[start:])
        except Refused as refusal:
            if refusal.code == LOST_SEPARATOR.code:
                yield text[:start], ""
            continue
        yield text[:start], text[start:]
        if start > 1 and not text[start - 1].isalnum():
            yield text[: start - 1], text[start:]
