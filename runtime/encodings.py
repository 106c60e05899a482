"""Text as people's editors save it, in UTF-8."""

from __future__ import annotations

import codecs
from typing import Final

_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
"""Byte order marks; the longer ones first, for one begins another."""


def encoding_of(head: bytes) -> tuple[int, str]:
    """How many bytes of mark a text begins with, and its encoding. Without a mark, the zero beside a first letter of
    ASCII tells UTF-16 from UTF-8; two more zeros are no letter."""
    for mark, name in _MARKS:
        if head.startswith(mark):
            return len(mark), name
    if len(head) > 1 and head[2:4] != b"\0\0":
        if head[0] and not head[1]:
            return 0, "utf-16-le"
        if head[1] and not head[0]:
            return 0, "utf-16-be"
    return 0, "utf-8"


def as_utf8(raw: bytes) -> bytes:
    """Text in UTF-8 without a mark. What is no text in the encoding that its beginning shows stays as it is."""
    mark, encoding = encoding_of(raw)
    if encoding == "utf-8":
        return raw[mark:]
    try:
        return raw[mark:].decode(encoding).encode()
    except UnicodeError:
        return raw
