"""What is printed on a device, and how people type it.

A device sends `urn:oid:1.2.840|SN-0812`. Its label has the end of that, and whoever reads it out types `sn 0812`. What
differs in more than letter case, blanks and dashes is another device: `12` does not mean `112`.
"""

from __future__ import annotations

import re
import unicodedata
from typing import Final

_BETWEEN: Final = re.compile(r"[\W_]+")
_WORD: Final = re.compile(r"[^\W_]+")


def printed(name: str) -> str:
    """What stands on the device itself: documents put a system before it."""
    return name.rpartition("|")[2]


def folded(text: str) -> str:
    """The same for all spellings. A dash between two digits stays: `1-12` is not `11-2`."""
    text = "".join(unicodedata.normalize("NFKC", text).casefold().split())

    def kept(found: re.Match[str]) -> str:
        around = text[found.start() - 1 : found.start()], text[found.end() : found.end() + 1]
        return "-" if all(one.isdigit() for one in around) else ""

    return _BETWEEN.sub(kept, text)


def is_same(name: str, typed: str) -> bool:
    """Whether somebody means a device of this name by its serial number."""
    return folded(printed(name)) == folded(typed)


def ends_so(name: str, typed: str) -> bool:
    """Whether whole words at the end of a name are what somebody typed."""
    meant = folded(typed)
    return any(folded(name[word.start() :]) == meant for word in _WORD.finditer(name))
