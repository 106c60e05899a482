"""Truncate the allocated but unwritten space that a power loss leaves at the end of a LevelDB log.

That space reads as zeros. LevelDB accepts a log that ends mid-record and drops the unacknowledged record. If zeros
follow the record, or lie inside it because pages were written out of order, its paranoid checks report corruption.
`cut` removes only that unwritten tail and its record. Altered bytes, and holes that another record follows, remain
corruption.

Source of the format: github.com/google/leveldb, doc/log_format.md; util/crc32c.h masks the checksum.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

BLOCK_BYTES: Final = 32 * 1024
PAGE_BYTES: Final = 4_096
_HEAD: Final = struct.Struct("<IHB")  # masked checksum of type and bytes, their length, type
_FIRST_PIECE: Final = 2  # The record continues in the next block.
_FIRST: Final = (1, _FIRST_PIECE)  # Type 1 is an unfragmented record.
_REST: Final = (3, 4)
_MASK_DELTA: Final = 0xA282EAD8
_POLYNOMIAL: Final = 0x82F63B78


class _Fragment(NamedTuple):
    """The part of a log record that lies in one block of the log file."""

    at: int
    checksum: int
    content: bytes
    """The fragment's type byte followed by its data."""

    @property
    def end(self) -> int:
        return self.at + _HEAD.size + len(self.content) - 1

    @property
    def kind(self) -> int:
        return self.content[0]

    @property
    def begins(self) -> bool:
        """Whether this fragment starts a log record."""
        return self.kind in _FIRST


def cut(folder: Path) -> int:
    """Truncate the unwritten tails of a closed store's logs, and return the number of bytes removed.

    Raises OSError.
    """
    return sum(_cut(path) for path in sorted(folder.glob("*.log")))


def _cut(path: Path) -> int:
    size = path.stat().st_size
    record: list[_Fragment] = []
    """The fragments of the last record."""
    with path.open("rb") as file:
        for fragment in _fragments(file):
            if fragment.begins:
                record = []
            record.append(fragment)
        stop = record[-1].end if record else 0
        if not _is_unwritten(file, stop, size) or _begins_behind(file, stop):
            return 0
    end = stop
    wrong = next((one for one in record if _checksum(one.content) != one.checksum), None)
    if wrong is not None and _has_hole(wrong):
        end = record[0].at
    if end < size:
        with path.open("r+b") as file:
            file.truncate(end)
            os.fsync(file.fileno())
    return size - end


def _fragments(file: BinaryIO) -> Iterator[_Fragment]:
    """Yield the log's fragments up to the first invalid position."""
    start = 0
    while block := file.read(BLOCK_BYTES):
        at = 0
        while at + _HEAD.size <= len(block):
            fragment = _fragment(block, at, start)
            if fragment is None:
                return
            yield fragment
            at = fragment.end - start
        start += len(block)


def _fragment(block: bytes, at: int, start: int) -> _Fragment | None:
    """Parse the fragment at an offset in the block that begins at `start`."""
    if at + _HEAD.size > len(block):
        return None
    checksum, length, kind = _HEAD.unpack_from(block, at)
    if (length, kind) == (0, 0) or at + _HEAD.size + length > len(block):
        return None
    return _Fragment(start + at, checksum, block[at + _HEAD.size - 1 : at + _HEAD.size + length])


def _is_unwritten(file: BinaryIO, at: int, size: int) -> bool:
    """Return whether the file is all zeros from this offset to the end of its page."""
    file.seek(at)
    return not any(file.read(min(size - at, PAGE_BYTES - at % PAGE_BYTES)))


def _begins_behind(file: BinaryIO, at: int) -> bool:
    """Return whether a record begins after the hole, which means that the hole is in previously written data."""
    start = at - at % BLOCK_BYTES
    file.seek(start)
    at -= start
    while block := file.read(BLOCK_BYTES):
        while (rest := _fragment(block, at, start)) is not None and rest.kind in _REST:
            at = rest.end - start
        if any(_begins_at(block, place) for place in _places(block, at)):
            return True
        start, at = start + len(block), 0
    return False


def _places(block: bytes, at: int) -> Iterator[int]:
    """Yield the offsets from `at` onwards at which a record may begin, judging only by the type byte."""
    for kind in _FIRST:
        place = block.find(kind, at + _HEAD.size - 1)
        while place >= 0:
            yield place - _HEAD.size + 1
            place = block.find(kind, place + 1)


def _begins_at(block: bytes, at: int) -> bool:
    found = _fragment(block, at, 0)
    if found is None or (found.kind == _FIRST_PIECE and found.end < BLOCK_BYTES):
        return False
    return _checksum(found.content) == found.checksum


def _has_hole(fragment: _Fragment) -> bool:
    """Return whether one of the fragment's pages was never written. Systems write whole pages."""
    begin = fragment.at + _HEAD.size - 1
    first = -begin % PAGE_BYTES
    return any(
        not any(fragment.content[page : page + PAGE_BYTES])
        for page in range(first, len(fragment.content), PAGE_BYTES)
    )


def _checksum(content: bytes) -> int:
    """Return the CRC-32C checksum in the masked form that LevelDB stores."""
    crc = 0xFFFFFFFF
    for byte in content:
        crc = _TABLE[(crc ^ byte) & 0xFF] ^ (crc >> 8)
    crc ^= 0xFFFFFFFF
    return ((crc >> 15 | crc << 17) + _MASK_DELTA) & 0xFFFFFFFF


def _row(value: int) -> int:
    for _ in range(8):
        value = value >> 1 ^ (_POLYNOMIAL if value & 1 else 0)
    return value


_TABLE: Final = tuple(map(_row, range(256)))
