"""Convert between a card's JWS and the `shc:/` text of its QR codes, and draw those codes."""

from __future__ import annotations

import re
from io import BytesIO
from typing import Final

import segno
from segno import consts

from consilium.applications.vaccination.errors import BAD_CARD

PREFIX: Final = "shc:/"
SINGLE_CHARS_MAX: Final = 1_195
"""The longest JWS that fits one QR code of version 22, the largest that the specification allows."""
CHUNK_CHARS_MAX: Final = 1_191
QUIET_ZONE_MODULES: Final = 4

_OFFSET: Final = ord("-")
_CODE: Final = re.compile(r"(?:([1-9][0-9]{0,2})/([1-9][0-9]{0,2})/)?((?:[0-9]{2})++)")
_SCANNER_PREFIX: Final = re.compile(r"(?:\]q[0-9]|qr-code:)(?=shc:/)")
"""The symbology identifier that a scanner sends if it is set up for GS1 codes, and the label that ZBar prints."""
_MALFORMED: Final = "the QR text is not shc:/ followed by pairs of digits"


def write(jws: str) -> list[str]:
    """Return the text of a card's QR code, or of several chunks of equal size if the card is too long for one."""
    digits = "".join(f"{ord(char) - _OFFSET:02}" for char in jws)
    if len(jws) <= SINGLE_CHARS_MAX:
        return [PREFIX + digits]
    chunk_count = -(-len(jws) // CHUNK_CHARS_MAX)
    chunk_digits = 2 * -(-len(jws) // chunk_count)
    return [
        f"{PREFIX}{index + 1}/{chunk_count}/{digits[index * chunk_digits : (index + 1) * chunk_digits]}"
        for index in range(chunk_count)
    ]


def read(text: str) -> list[str]:
    """Return the JWS of each card in scanned text. The chunks of one card can be in any order and can repeat.

    Raises:
        Refused: `vaccination.bad_card`, which names any missing chunks.
    """
    leading_text, *codes = _SCANNER_PREFIX.sub("", "".join(text.split()).lower()).split(PREFIX)
    if leading_text or not codes:
        raise BAD_CARD(_MALFORMED)
    cards: list[str] = []
    chunks: dict[int, str] = {}
    chunk_counts: set[int] = set()
    for code in codes:
        if (match := _CODE.fullmatch(code)) is None:
            raise BAD_CARD(_MALFORMED)
        jws_text = "".join(
            chr(int(match[3][offset : offset + 2]) + _OFFSET) for offset in range(0, len(match[3]), 2)
        )
        if match[1] is None:
            cards.append(jws_text)
            continue
        number, count = int(match[1]), int(match[2])
        if number > count:
            raise BAD_CARD(f"there is no QR code {number} of {count}")
        chunk_counts.add(count)
        if chunks.setdefault(number, jws_text) != jws_text or len(chunk_counts) > 1:
            raise BAD_CARD("the QR codes are chunks of different cards, so scan one card at a time")
    if chunk_counts:
        cards.append(_join(chunks, chunk_counts.pop()))
    return list(dict.fromkeys(cards))


def image(text: str, image_format: str = "svg", scale: int = 4) -> bytes:
    """Draw QR text as an SVG or PNG image, with the byte segment and the numeric segment that verifiers expect."""
    prefix, _, digits = text.rpartition("/")
    segments = [(f"{prefix}/", consts.MODE_BYTE), (digits, consts.MODE_NUMERIC)]
    output = BytesIO()
    code = segno.make_qr(segments, error="l")  # type: ignore[arg-type]  # The stubs omit lists of segments.
    code.save(output, kind=image_format, scale=scale, border=QUIET_ZONE_MODULES, light="#fff")
    return output.getvalue()


def _join(chunks: dict[int, str], count: int) -> str:
    if missing_numbers := [str(number) for number in range(1, count + 1) if number not in chunks]:
        raise BAD_CARD(f"the card has {count} QR codes, and these are missing: {', '.join(missing_numbers)}")
    return "".join(chunks[number] for number in range(1, count + 1))
