"""Choose a message's character set, by its sender's profile or by MSH-18 (HL7 table 0211)."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from consilium.ingest.readers.hl7v2.syntax.parser import malformed
from consilium.ingest.validation.problems import shown

_UNICODE: Final = "utf-8"
_FALLBACK: Final = "cp1252"
"""The usual encoding of Western systems that leave MSH-18 empty."""
_CODECS_BY_NAME: Final = {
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
_ERROR: Final = "bundle.not_utf8"
_ISO: Final = re.compile(r"(?:ISO)?8859(1[0-6]|[1-9])")


def codec_of(segments: Sequence[bytes], declared_charset: str, configured_codec: str) -> tuple[str, bool]:
    """Return the codec that decodes a message, and whether it was guessed because the message is not UTF-8.

    `declared_charset` is MSH-18, and `configured_codec` is the codec in the sender's profile, which takes priority.

    Raises:
        Refused: `bundle.not_utf8` if the character set is unknown or does not match the text.
    """
    normalised_name = re.sub(r"[^A-Z0-9]", "", declared_charset.upper())
    iso_match = _ISO.fullmatch(normalised_name)
    codec = configured_codec or (
        f"iso8859-{iso_match[1]}"
        if iso_match and iso_match[1] != "12"
        else _CODECS_BY_NAME.get(normalised_name)
    )
    if codec is None:
        if all(segment.isascii() and b"\x1b" not in segment for segment in segments):
            return "ascii", False  # Plain ASCII is the same in every character set.
        raise malformed("MSH-18", f"it names an unknown character set: {shown(declared_charset)}", _ERROR)
    try:
        for segment in segments:
            segment.decode(codec)
    except UnicodeError:
        if not (normalised_name or configured_codec):
            return _FALLBACK, True
        source = "the sender's profile" if configured_codec else "it"
        reason = (
            f"{source} declares {shown(configured_codec or declared_charset)}, "
            "but the text is not in that character set"
        )
        raise malformed("MSH-18", reason, _ERROR) from None
    return codec, False
