"""Match serial numbers that users enter against device identifiers.

A device sends `urn:oid:1.2.840|SN-0812`, its label shows the last part, and a user may type `sn 0812`. Only case,
spaces and dashes are ignored: `12` does not match `112`.
"""

from __future__ import annotations

import re
import unicodedata
from typing import Final

_BETWEEN: Final = re.compile(r"[\W_]+")
_WORD: Final = re.compile(r"[^\W_]+")


def printed(device_identifier: str) -> str:
    """Return the serial number as printed on the device, without the identifier's system prefix."""
    return device_identifier.rpartition("|")[2]


def folded(text: str) -> str:
    """Normalise a serial number for comparison. A dash between digits is kept, because `1-12` is not `11-2`."""
    text = "".join(unicodedata.normalize("NFKC", text).casefold().split())

    def replacement(match: re.Match[str]) -> str:
        neighbours = text[match.start() - 1 : match.start()], text[match.end() : match.end() + 1]
        return "-" if all(char.isdigit() for char in neighbours) else ""

    return _BETWEEN.sub(replacement, text)


def is_same(device_identifier: str, query: str) -> bool:
    """Return whether the text that a user entered is the serial number in this device identifier."""
    return folded(printed(device_identifier)) == folded(query)


def matches_suffix(device_identifier: str, query: str) -> bool:
    """Return whether the text that a user entered matches whole words at the end of a device identifier."""
    return folded(query) in suffixes(device_identifier)


def suffixes(device_identifier: str) -> set[str]:
    """Return each normalised run of whole words at the end of an identifier."""
    return {folded(device_identifier[word.start() :]) for word in _WORD.finditer(device_identifier)}
