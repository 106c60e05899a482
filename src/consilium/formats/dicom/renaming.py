"""Replace the patient in a DICOM file by an account's id, without changing the file's size or any offset in it.

The file's group 0010 is overwritten. It rarely has room for another name, so the name stays empty.
Source: DICOM PS3.5, section 7.
"""

from __future__ import annotations

import re
import struct
import zlib
from collections.abc import Iterator
from typing import Final

from consilium.formats.dicom.layout import EXPLICIT_BIG_ENDIAN

DEFLATED: Final = "1.2.840.10008.1.2.1.99"
INFLATED_BYTES_MAX: Final = 64 * 1024 * 1024
COPIED_BYTES_MIN: Final = 6
"""A shorter value could occur in a private attribute by chance."""
_IMPLICIT: Final = "1.2.840.10008.1.2"
_PREAMBLE_BYTES: Final = 132
_HEADER_BYTES: Final = 8
_PATIENT_GROUP, _ITEM_GROUP, _ITEM, _UNDEFINED_LENGTH = 0x0010, 0xFFFE, 0xE000, 0xFFFFFFFF
_NAME, _ID, _BIRTH_DATE, _SEX, _COMMENTS = 0x0010, 0x0020, 0x0030, 0x0040, 0x4000
_HISTORY_GROUP: Final = 0x0400
_IDENTIFYING: Final = (_NAME, _ID, _BIRTH_DATE, 0x1000, 0x1001, 0x1005, 0x1040, 0x1060, 0x2154)
"""Her names, numbers, birth date, address and telephone number."""
_REPRESENTATIONS: Final = {_NAME: b"PN", _ID: b"LO", _BIRTH_DATE: b"DA", _SEX: b"CS", _COMMENTS: b"LT"}
_LONG_REPRESENTATIONS: Final = b"OB OD OF OL OV OW SQ SV UC UN UR UT UV".split()

Patch = tuple[int, bytes]
"""An offset, and the bytes that replace those at that offset."""


def patient_patches(beginning: bytes, syntax: str, patient_id: str) -> list[Patch]:
    """Return the patches that make a file name only `patient_id`, or no patient if that does not fit.

    A deflated file must be given whole, and one patch is for the inflated copy that is stored after it.
    Raises ValueError if the file cannot be rewritten.
    """
    try:
        start = _find_group(beginning, _PREAMBLE_BYTES, 3, "")
        if syntax != DEFLATED:
            return _patches(beginning, start, syntax, patient_id)
        inflated = bytearray(
            zlib.decompressobj(-zlib.MAX_WBITS).decompress(beginning[start:], INFLATED_BYTES_MAX)
        )
        patches = _patches(bytes(inflated), 0, syntax, patient_id)
    except (struct.error, zlib.error) as error:
        raise ValueError("its attributes cannot be followed") from error
    for offset, replacement in patches:
        inflated[offset : offset + len(replacement)] = replacement
    deflated = zlib.compress(inflated, zlib.Z_BEST_COMPRESSION, -zlib.MAX_WBITS)
    if len(deflated) > len(beginning) - start:
        if not patient_id:
            raise ValueError("it would grow")
        return patient_patches(beginning, syntax, "")
    copy_patches = ((len(beginning) + offset, replacement) for offset, replacement in patches)
    return [(start, deflated.ljust(len(beginning) - start, b"\0")), *copy_patches]


def _patches(content: bytes, position: int, syntax: str, patient_id: str) -> list[Patch]:
    start, replacement = _patch(content, position, syntax, patient_id)
    patient_group = content[start : start + len(replacement)]
    return [
        (start, replacement),
        *_earlier_values(content, position, syntax),
        *_private_copies(content, position, syntax, patient_group),
    ]


def _private_copies(content: bytes, position: int, syntax: str, patient_group: bytes) -> Iterator[Patch]:
    """Blank the copies of the patient's details that a device has put into private attributes."""
    spans = _identifying_spans(patient_group, 0, len(patient_group), syntax)
    values = {patient_group[start : start + size_bytes].strip(b" \0^") for start, size_bytes in spans}
    texts = sorted((value for value in values if len(value) >= COPIED_BYTES_MIN), key=len, reverse=True)
    copy_pattern = re.compile(b"|".join(map(re.escape, texts)))
    order = ">" if syntax == EXPLICIT_BIG_ENDIAN else "<"
    while texts and position + _HEADER_BYTES <= len(content):
        (group,) = struct.unpack_from(f"{order}H", content, position)
        try:
            end = _find_group(content, position, group + 1, syntax)
        except struct.error:
            end = len(content)
        for copy in copy_pattern.finditer(content, position, end) if group % 2 else ():
            yield copy.start(), b" " * len(copy[0])
        position = end


def _earlier_values(content: bytes, position: int, syntax: str) -> Iterator[Patch]:
    """Blank the patient's details that an archive has kept in the Original Attributes Sequence."""
    try:
        start = _find_group(content, position, _HISTORY_GROUP, syntax)
    except struct.error:  # The file, or its beginning, ends before that group.
        return
    try:
        end = _find_group(content, start, _HISTORY_GROUP + 1, syntax)
    except struct.error:
        end = len(content)
    for offset, size_bytes in _identifying_spans(content, start, end, syntax):
        yield offset, b" " * size_bytes


def _identifying_spans(content: bytes, start: int, end: int, syntax: str) -> Iterator[tuple[int, int]]:
    """Yield the offset and the size of each value in _IDENTIFYING."""
    order = ">" if syntax == EXPLICIT_BIG_ENDIAN else "<"
    tags = b"|".join(
        re.escape(struct.pack(f"{order}HH", _PATIENT_GROUP, element)) for element in _IDENTIFYING
    )
    length = rb"(..)\0\0" if syntax == _IMPLICIT else rb"(?:PN|LO|DA|SH)(..)"
    for attribute in re.compile(rb"(?:%b)%b" % (tags, length), re.DOTALL).finditer(content, start, end):
        (size_bytes,) = struct.unpack(f"{order}H", attribute[1])
        yield attribute.end(), min(size_bytes, end - attribute.end())


def _patch(content: bytes, position: int, syntax: str, patient_id: str) -> Patch:
    start = _find_group(content, position, _PATIENT_GROUP, syntax)
    free_bytes, values = _find_group(content, start, _PATIENT_GROUP + 1, syntax) - start, dict[int, bytes]()
    for element in (_ID, _NAME, _BIRTH_DATE, _SEX, _COMMENTS):
        value = patient_id.encode() if element == _ID else b""
        if free_bytes >= _HEADER_BYTES + len(value):
            values[element], last_element = value, element
            free_bytes -= _HEADER_BYTES + len(value)
    if free_bytes:
        values[last_element] += b" " * free_bytes
    order = ">" if syntax == EXPLICIT_BIG_ENDIAN else "<"
    return start, b"".join(
        struct.pack("<HHI", _PATIENT_GROUP, element, len(value)) + value
        if syntax == _IMPLICIT
        else struct.pack(f"{order}HH2sH", _PATIENT_GROUP, element, _REPRESENTATIONS[element], len(value))
        + value
        for element, value in sorted(values.items())
    )


def _find_group(content: bytes, position: int, wanted_group: int, syntax: str) -> int:
    """Return the offset of the first attribute outside any sequence whose group is at least `wanted_group`."""
    order, implicit_levels = ">" if syntax == EXPLICIT_BIG_ENDIAN else "<", [syntax == _IMPLICIT]
    while True:
        group, element, representation, length = struct.unpack_from(f"{order}HH2sH", content, position)
        if group >= wanted_group and len(implicit_levels) == 1:
            return position
        if implicit_levels[-1] or group == _ITEM_GROUP:
            (length,) = struct.unpack_from(f"{order}I", content, position + 4)
        elif representation in _LONG_REPRESENTATIONS:
            position += 4
            (length,) = struct.unpack_from(f"{order}I", content, position + 4)
        position += _HEADER_BYTES
        if group == _ITEM_GROUP and element != _ITEM:
            implicit_levels.pop()
        elif length == _UNDEFINED_LENGTH:
            implicit_levels.append(implicit_levels[-1] or representation == b"UN")
        else:
            position += length
