"""Count a DICOM data set's attributes and items before pydicom builds an object for each.

For example, a deflated file of 89 kB can hold 7 million empty items. This walk reads only their headers, so it refuses
that file in a fraction of a second. Source: DICOM PS3.5, section 7.
"""

from __future__ import annotations

import struct
from typing import BinaryIO, Final

OBJECTS_MAX: Final = 500_000
ITEM_WEIGHT: Final = 5
"""An item costs as much time and memory as this many attributes."""
_ITEM_GROUP, _ITEM, _SEQUENCE_END = 0xFFFE, 0xE000, 0xE0DD
_PIXEL_GROUP: Final = 0x7FE0
_UNDEFINED_LENGTH: Final = 0xFFFFFFFF
_LONG_REPRESENTATIONS: Final = frozenset(b"OB OD OF OL OV OW SQ SV UC UN UR UT UV".split())


def has_too_many_objects(file: BinaryIO, is_implicit: bool, is_little_endian: bool) -> bool:
    """Walk from the file's position to its end, or to the limit, and then return to that position."""
    order, start = "<" if is_little_endian else ">", file.tell()
    header, short_length, long_length = (struct.Struct(order + form) for form in ("HHI", "H", "I"))
    item_tag = header.pack(_ITEM_GROUP, _ITEM, 0)[:4]
    position, count, is_in_pixels = start, 0, False
    while count <= OBJECTS_MAX and len(head := file.read(16)) >= header.size:
        group, element, length = header.unpack_from(head)
        representation, head_size = head[4:6], header.size
        is_explicit = representation.isalpha() and representation.isupper()
        is_implicit &= not (
            position == start and is_explicit
        )  # Like pydicom, this corrects a wrong declaration.
        if group == _ITEM_GROUP:
            is_in_pixels &= element != _SEQUENCE_END
            count += 1 if is_in_pixels else ITEM_WEIGHT * (element == _ITEM) or 1
            length = length if is_in_pixels and length != _UNDEFINED_LENGTH else 0
        else:
            count += 1
            if is_explicit and not is_implicit and representation in _LONG_REPRESENTATIONS:
                (length,), head_size = long_length.unpack_from(head.ljust(12), 8), 12
            elif is_explicit and not is_implicit:
                (length,) = short_length.unpack_from(head, 6)
            is_in_pixels = group == _PIXEL_GROUP and length == _UNDEFINED_LENGTH
            if length == _UNDEFINED_LENGTH or (
                group != _PIXEL_GROUP and head.startswith(item_tag, head_size)
            ):
                length = 0  # The walk enters a sequence.
        file.seek(position := position + head_size + length)
    file.seek(start)
    return count > OBJECTS_MAX
