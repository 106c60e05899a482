"""Encode a certificate as the text of one or more QR codes, which can be scanned in any order.

    CONSILIUM:VACCINATION/2/3/K4ZQ7M2A/…

This is part 2 of 3, followed by a checksum that all parts share. The payload uses only capital letters and digits,
which QR codes store most compactly and which other programs do not alter.
"""

from __future__ import annotations

import re
import zlib
from base64 import b32decode, b32encode
from collections.abc import Iterable
from typing import Final

from consilium.applications.vaccination.errors import NO_CERTIFICATE
from consilium.applications.vaccination.model import certificate
from consilium.applications.vaccination.model.certificate import FILE_BYTES_MAX, Certificate
from consilium.ledger.api import Tag, codec

BEGINNING: Final = "CONSILIUM:VACCINATION/"
PART_CHARS_MAX: Final = 1_900
"""The largest payload per QR code that phones can still scan from paper."""
PARTS_MAX: Final = 40
MARK_CHARS: Final = 8
TEXT_CHARS_MAX: Final = 2 * PARTS_MAX * PART_CHARS_MAX

_MARK: Final = Tag("consilium/vaccination/picture/1")
_PART: Final = re.compile(rf"([0-9]{{1,2}})/([0-9]{{1,2}})/([A-Z2-7]{{{MARK_CHARS}}})/([A-Z2-7]+)")
_COMPRESSION: Final = 9


def write(shown: Certificate) -> list[str]:
    """Return the text of each QR code. Raises `vaccination.no_certificate` if there would be too many."""
    packed = zlib.compress(codec.encode(shown), _COMPRESSION)
    letters = b32encode(packed).decode().rstrip("=")
    count = -(-len(letters) // PART_CHARS_MAX)
    if count > PARTS_MAX:
        raise NO_CERTIFICATE(f"it would need {count} QR codes: share the file instead")
    size = -(-len(letters) // count)
    mark = _mark(packed)
    return [
        f"{BEGINNING}{place + 1}/{count}/{mark}/{letters[place * size : (place + 1) * size]}"
        for place in range(count)
    ]


def read(texts: Iterable[str]) -> Certificate:
    """Reassemble a certificate from scanned QR code texts in any order.

    Raises:
        Refused: `vaccination.no_certificate`, naming any missing parts, or `codec.newer_version`.
    """
    text = re.sub(r"\s+", "", "".join(texts)).upper()
    if len(text) > TEXT_CHARS_MAX:
        raise NO_CERTIFICATE(f"{len(text)} characters; the limit is {TEXT_CHARS_MAX}")
    found: dict[int, str] = {}
    whole: set[tuple[int, str]] = set()
    for one in text.split(BEGINNING)[1:]:
        part = _PART.match(one)
        if part is None:
            raise NO_CERTIFICATE("the text of a QR code is cut off: scan it again")
        found[int(part[1])] = part[4]
        whole.add((int(part[2]), part[3]))
    if not whole:
        raise NO_CERTIFICATE(f"a certificate's QR code begins with {BEGINNING}")
    if len(whole) > 1:
        raise NO_CERTIFICATE(f"the QR codes belong to {len(whole)} certificates: scan only those of one")
    ((count, mark),) = whole
    missing = [str(place) for place in range(1, count + 1) if place not in found]
    if missing:
        told = "pictures {} of {} are missing" if len(missing) > 1 else "picture {} of {} is missing"
        raise NO_CERTIFICATE(f"{told.format(', '.join(missing), count)}: scan all of them")
    return certificate.decode(_unpacked("".join(found[place] for place in range(1, count + 1)), mark))


def _unpacked(letters: str, mark: str) -> bytes:
    try:
        packed = b32decode(letters + "=" * (-len(letters) % 8))
    except ValueError:
        packed = b""
    if _mark(packed) != mark:
        raise NO_CERTIFICATE("a character is wrong or missing: scan the QR codes again")
    unpacking = zlib.decompressobj()
    try:
        body = unpacking.decompress(packed, FILE_BYTES_MAX)
    except zlib.error as error:
        raise NO_CERTIFICATE(str(error)) from None
    if not unpacking.eof:
        raise NO_CERTIFICATE(f"it has more than {FILE_BYTES_MAX} bytes")
    return body


def _mark(packed: bytes) -> str:
    return b32encode(_MARK.digest(packed)).decode()[:MARK_CHARS]
