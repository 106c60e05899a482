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

PREFIX: Final = "CONSILIUM:VACCINATION/"
PART_CHARS_MAX: Final = 1_900
"""The largest payload per QR code that phones can still scan from paper."""
PARTS_MAX: Final = 40
CHECKSUM_CHARS: Final = 8
TEXT_CHARS_MAX: Final = 2 * PARTS_MAX * PART_CHARS_MAX

_CHECKSUM_TAG: Final = Tag("consilium/vaccination/picture/1")
_PART: Final = re.compile(rf"([0-9]{{1,2}})/([0-9]{{1,2}})/([A-Z2-7]{{{CHECKSUM_CHARS}}})/([A-Z2-7]+)")
_COMPRESSION: Final = 9


def write(disclosed_copy: Certificate) -> list[str]:
    """Return the text of each QR code. Raises `vaccination.no_certificate` if there would be too many."""
    compressed = zlib.compress(codec.encode(disclosed_copy), _COMPRESSION)
    payload = b32encode(compressed).decode().rstrip("=")
    part_count = -(-len(payload) // PART_CHARS_MAX)
    if part_count > PARTS_MAX:
        raise NO_CERTIFICATE(f"it would need {part_count} QR codes: share the file instead")
    part_chars = -(-len(payload) // part_count)
    checksum = _checksum(compressed)
    return [
        f"{PREFIX}{index + 1}/{part_count}/{checksum}/{payload[index * part_chars : (index + 1) * part_chars]}"
        for index in range(part_count)
    ]


def read(texts: Iterable[str]) -> Certificate:
    """Reassemble a certificate from scanned QR code texts in any order.

    Raises:
        Refused: `vaccination.no_certificate`, naming any missing parts, or `codec.newer_version`.
    """
    text = re.sub(r"\s+", "", "".join(texts)).upper()
    if len(text) > TEXT_CHARS_MAX:
        raise NO_CERTIFICATE(f"{len(text)} characters; the limit is {TEXT_CHARS_MAX}")
    parts_by_number: dict[int, str] = {}
    counts_and_checksums: set[tuple[int, str]] = set()
    for code_text in text.split(PREFIX)[1:]:
        match = _PART.match(code_text)
        if match is None:
            raise NO_CERTIFICATE("the text of a QR code is cut off: scan it again")
        parts_by_number[int(match[1])] = match[4]
        counts_and_checksums.add((int(match[2]), match[3]))
    if not counts_and_checksums:
        raise NO_CERTIFICATE(f"a certificate's QR code begins with {PREFIX}")
    if len(counts_and_checksums) > 1:
        raise NO_CERTIFICATE(
            f"the QR codes belong to {len(counts_and_checksums)} certificates: scan one at a time"
        )
    ((part_count, checksum),) = counts_and_checksums
    missing_numbers = [str(number) for number in range(1, part_count + 1) if number not in parts_by_number]
    if missing_numbers:
        template = (
            "QR codes {} of {} are missing" if len(missing_numbers) > 1 else "QR code {} of {} is missing"
        )
        raise NO_CERTIFICATE(f"{template.format(', '.join(missing_numbers), part_count)}: scan all of them")
    return certificate.decode(
        _decompress("".join(parts_by_number[number] for number in range(1, part_count + 1)), checksum)
    )


def _decompress(payload: str, checksum: str) -> bytes:
    try:
        compressed = b32decode(payload + "=" * (-len(payload) % 8))
    except ValueError:
        compressed = b""
    if _checksum(compressed) != checksum:
        raise NO_CERTIFICATE("a character is wrong or missing: scan the QR codes again")
    decompressor = zlib.decompressobj()
    try:
        body = decompressor.decompress(compressed, FILE_BYTES_MAX)
    except zlib.error as error:
        raise NO_CERTIFICATE(str(error)) from None
    if not decompressor.eof:
        raise NO_CERTIFICATE(f"it has more than {FILE_BYTES_MAX} bytes")
    return body


def _checksum(compressed: bytes) -> str:
    return b32encode(_CHECKSUM_TAG.digest(compressed)).decode()[:CHECKSUM_CHARS]
