"""Read the serial number on a device's label."""

from __future__ import annotations

import re
from typing import Final

from biip import ParseError
from biip.gs1_messages import GS1Message

from consilium.applications.devices.errors import UNKNOWN_DEVICE

_SYMBOLOGY: Final = re.compile(r"^\][A-Za-z]\d\x1d?")
_UDI: Final = re.compile(r"\(01\)\d{14}|01\d{14}(?:1[017]|21)")
SERIAL_AI: Final = "21"


def serial_in(code: str) -> str:
    """Return the serial number in a GS1 unique device identifier, or else the text itself.

    Raises:
        Refused: `devices.unknown_device` if the identifier is invalid or names only a product.
    """
    text = _SYMBOLOGY.sub("", code.strip())
    if not text.strip():
        raise UNKNOWN_DEVICE("the label has no serial number")
    if not _UDI.match(text):
        return " ".join(text.split())
    try:
        message = GS1Message.parse_hri(text) if text.startswith("(") else GS1Message.parse(text)
    except ParseError:
        raise UNKNOWN_DEVICE("the label is not a valid GS1 code") from None
    if (serial := message.element_strings.get(ai=SERIAL_AI)) is None:
        raise UNKNOWN_DEVICE("the label has no serial number")
    return serial.value
