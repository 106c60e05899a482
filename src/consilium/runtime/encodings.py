"""Detect the encoding of text that an editor saved, and convert it to UTF-8."""

from __future__ import annotations

import codecs
from typing import Final

_BYTE_ORDER_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
"""Byte order marks. UTF-32 comes before UTF-16, because its little-endian mark starts with UTF-16's."""


def encoding_of(head: bytes) -> tuple[int, str]:
    """Return the length of a text's byte order mark, and its encoding.

    Without a mark, a zero byte next to the first ASCII character indicates UTF-16, unless two more zero bytes
    follow.
    """
    for bom, encoding in _BYTE_ORDER_MARKS:
        if head.startswith(bom):
            return len(bom), encoding
    if len(head) > 1 and head[2:4] != b"\0\0":
        if head[0] and not head[1]:
            return 0, "utf-16-le"
        if head[1] and not head[0]:
            return 0, "utf-16-be"
    return 0, "utf-8"


def as_utf8(raw: bytes) -> bytes:
    """Convert text to UTF-8 without a byte order mark.

    If the text is invalid in the encoding that was detected, this function does not convert any of it.
    """
    bom_length, encoding = encoding_of(raw)
    if encoding == "utf-8":
        return raw[bom_length:]
    try:
        return raw[bom_length:].decode(encoding).encode()
    except UnicodeError:
        return raw
