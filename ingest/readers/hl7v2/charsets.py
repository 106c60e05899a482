"""The character set that a message names in MSH-18 (HL7 table 0211), as Python calls it."""

from __future__ import annotations

import re
from typing import Final

from consilium.ingest.validation.problems import shown
from consilium.ledger.errors import Refused

_UNICODE: Final = "utf-8"
_FALLBACK: Final = "cp1252"
"""What Western systems write that name nothing."""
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
    """The text of a message, and whether its character set was guessed, because none is named and it is not UTF-8.

    Raises Refused `bundle.not_utf8` for a character set that is not known, or that the text is not in.
    """
    plain = re.sub(r"[^A-Z0-9]", "", named.upper())
    iso = _ISO.fullmatch(plain)
    encoding = f"iso8859-{iso[1]}" if iso else _NAMED.get(plain)
    if encoding is None:
        if raw.isascii() and b"\x1b" not in raw:
            return raw.decode("ascii"), False  # it is the same in all of them
        raise Refused("bundle.not_utf8", f"MSH-18 names a character set that is not known: {shown(named)}")
    try:
        return raw.decode(encoding), False
    except UnicodeError:
        if plain:
            raise Refused(
                "bundle.not_utf8", f"MSH-18 says {shown(named)}, and the text is not that"
            ) from None
        return raw.decode(_FALLBACK, "replace"), True
