"""Decode a message with the character set in MSH-18 (HL7 table 0211)."""

from __future__ import annotations

import re
from typing import Final

from consilium.ingest.validation.problems import shown
from consilium.ledger.errors import Refused

_UNICODE: Final = "utf-8"
_FALLBACK: Final = "cp1252"
"""The usual encoding of Western systems that leave MSH-18 empty."""
_NAMED: Final = {
    "": _UNICODE,
    "ASCII": _UNICODE,
    "UNICODE": _UNICODE,
    "UNICODEUTF8": _UNICODE,
    "UTF8": _UNICODE,
    "ISOIR192": _UNICODE,
    "WINDOWS1252": "cp1252",
    "CP1252": "cp1252",
    "WINDOWS1250": "cp1250",
    "WINDOWS1251": "cp1251",
    "ISOIR6": _UNICODE,
    "ISOIR14": "iso2022_jp",
    "ISOIR87": "iso2022_jp",
    "ISOIR159": "iso2022_jp_1",
    "GB180302000": "gb18030",
    "GB18030": "gb18030",
    "KSX1001": "euc_kr",
    "BIG5": "big5",
    "CNS116431992": "big5",
}
_ISO: Final = re.compile(r"(?:ISO)?8859(1[0-6]|[1-9])")


def decoded(raw: bytes, named: str) -> tuple[str, bool]:
    """Decode a message. Also return whether the encoding was guessed, because none is declared and it is not UTF-8.

    Raises:
        Refused: `bundle.not_utf8` if the declared character set is unknown or does not match the text.
    """
    plain = re.sub(r"[^A-Z0-9]", "", named.upper())
    iso = _ISO.fullmatch(plain)
    encoding = f"iso8859-{iso[1]}" if iso else _NAMED.get(plain)
    if encoding is None:
        if raw.isascii() and b"\x1b" not in raw:
            return raw.decode("ascii"), False  # Plain ASCII is the same in every character set.
        raise Refused("bundle.not_utf8", f"MSH-18 names an unknown character set: {shown(named)}")
    try:
        return raw.decode(encoding), False
    except UnicodeError:
        if plain:
            raise Refused(
                "bundle.not_utf8",
                f"MSH-18 declares {shown(named)}, but the text is not in that character set",
            ) from None
        return raw.decode(_FALLBACK, "replace"), True
