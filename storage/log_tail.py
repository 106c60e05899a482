"""Tell an unfinished write from damage at the end of a LevelDB log.

A power loss can leave unwritten space, which reads as zeros. LevelDB accepts a log that ends mid-record and drops the
unacknowledged record. If zeros follow the record, or lie inside it because pages were written out of order, its
paranoid checks report corruption. `cut` removes only that unwritten tail and its record. Altered bytes, and holes that
another record follows, remain corruption.

The opposite mistake is possible too: if a flipped bit makes a length point past the end of the file, LevelDB takes the
record for unfinished, and silently drops it and all later ones. `damaged_length` finds that before the store opens.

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

    offset: int
    checksum: int
    content: bytes
    """The fragment's type byte followed by its data."""

    @property
    def end(self) -> int:
        return self.offset + _HEAD.size + len(self.content) - 1

    @property
    def kind(self) -> int:
        return self.content[0]

    @property
    def starts_record(self) -> bool:
        """Whether this fragment starts a log record."""
        return self.kind in _FIRST


def cut(folder: Path) -> int:
    """Truncate the unwritten tails of a closed store's logs, and return the number of bytes removed.

    Raises OSError.
    """
    return sum(_cut(path) for path in sorted(folder.glob("*.log")))


def damaged_length(folder: Path) -> Path | None:
    """Return a log or manifest that seems to end in an unfinished record, although that record is whole.

    Raises OSError.
    """
    return next(filter(_has_damaged_length, (*folder.glob("MANIFEST-*"), *folder.glob("*.log"))), None)


def _has_damaged_length(path: Path) -> bool:
    # LevelDB itself reports a wrong length in any block but the last.
    with path.open("rb") as file:
        file.seek(path.stat().st_size // BLOCK_BYTES * BLOCK_BYTES)
        block = file.read(BLOCK_BYTES)
    offset = 0
    while (fragment := _parse_fragment(block, offset, 0)) is not None:
        offset = fragment.end
    if offset + _HEAD.size > len(block):
        return False
    checksum, length, _ = _HEAD.unpack_from(block, offset)
    return length > 0 and checksum in map(_masked, _running_crcs(block[offset + _HEAD.size - 1 :]))


def _cut(path: Path) -> int:
    size = path.stat().st_size
    last_record: list[_Fragment] = []
    """The fragments of the last record."""
    with path.open("rb") as file:
        for fragment in _fragments(file):
            if fragment.starts_record:
                last_record = []
            last_record.append(fragment)
        last_record_end = last_record[-1].end if last_record else 0
        if not _is_unwritten(file, last_record_end, size) or _has_later_record(file, last_record_end):
            return 0
    new_size = last_record_end
    damaged_fragment = next(
        (fragment for fragment in last_record if _checksum(fragment.content) != fragment.checksum), None
    )
    if damaged_fragment is not None and _has_hole(damaged_fragment):
        new_size = last_record[0].offset
    if new_size < size:
        with path.open("r+b") as file:
            file.truncate(new_size)
            os.fsync(file.fileno())
    return size - new_size


def _fragments(file: BinaryIO) -> Iterator[_Fragment]:
    """Yield the log's fragments up to the first invalid position."""
    block_start = 0
    while block := file.read(BLOCK_BYTES):
        offset = 0
        while offset + _HEAD.size <= len(block):
            fragment = _parse_fragment(block, offset, block_start)
            if fragment is None:
                return
            yield fragment
            offset = fragment.end - block_start
        block_start += len(block)


def _parse_fragment(block: bytes, offset: int, block_start: int) -> _Fragment | None:
    """Parse the fragment at an offset in the block that begins at `block_start`."""
    if offset + _HEAD.size > len(block):
        return None
    checksum, length, kind = _HEAD.unpack_from(block, offset)
    if (length, kind) == (0, 0) or offset + _HEAD.size + length > len(block):
        return None
    return _Fragment(
        block_start + offset, checksum, block[offset + _HEAD.size - 1 : offset + _HEAD.size + length]
    )


def _is_unwritten(file: BinaryIO, offset: int, size: int) -> bool:
    """Return whether the file is all zeros from this offset to the end of its page."""
    file.seek(offset)
    return not any(file.read(min(size - offset, PAGE_BYTES - offset % PAGE_BYTES)))


def _has_later_record(file: BinaryIO, offset: int) -> bool:
    """Return whether a record begins after the hole, which means that the hole is in previously written data."""
    block_start = offset - offset % BLOCK_BYTES
    file.seek(block_start)
    offset -= block_start
    while block := file.read(BLOCK_BYTES):
        while (
            continuation := _parse_fragment(block, offset, block_start)
        ) is not None and continuation.kind in _REST:
            offset = continuation.end - block_start
        if any(
            _starts_record_at(block, candidate_offset)
            for candidate_offset in _candidate_offsets(block, offset)
        ):
            return True
        block_start, offset = block_start + len(block), 0
    return False


def _candidate_offsets(block: bytes, offset: int) -> Iterator[int]:
    """Yield the offsets from `offset` onwards at which a record may begin, judging only by the type byte."""
    for kind in _FIRST:
        type_offset = block.find(kind, offset + _HEAD.size - 1)
        while type_offset >= 0:
            yield type_offset - _HEAD.size + 1
            type_offset = block.find(kind, type_offset + 1)


def _starts_record_at(block: bytes, offset: int) -> bool:
    fragment = _parse_fragment(block, offset, 0)
    if fragment is None or (fragment.kind == _FIRST_PIECE and fragment.end < BLOCK_BYTES):
        return False
    return _checksum(fragment.content) == fragment.checksum


def _has_hole(fragment: _Fragment) -> bool:
    """Return whether one of the fragment's pages was never written. Systems write whole pages."""
    content_offset = fragment.offset + _HEAD.size - 1
    first_page_offset = -content_offset % PAGE_BYTES
    return any(
        not any(fragment.content[page_offset : page_offset + PAGE_BYTES])
        for page_offset in range(first_page_offset, len(fragment.content), PAGE_BYTES)
    )


def _checksum(content: bytes) -> int:
    """Return the CRC-32C checksum in the masked form that LevelDB stores."""
    *_, crc = _running_crcs(content)
    return _masked(crc)


def _running_crcs(content: bytes) -> Iterator[int]:
    """Yield the CRC-32C checksum of each prefix."""
    crc = 0xFFFFFFFF
    for byte in content:
        crc = _TABLE[(crc ^ byte) & 0xFF] ^ (crc >> 8)
        yield crc ^ 0xFFFFFFFF


def _masked(crc: int) -> int:
    return ((crc >> 15 | crc << 17) + _MASK_DELTA) & 0xFFFFFFFF


def _crc_table_entry(crc: int) -> int:
    for _ in range(8):
        crc = crc >> 1 ^ (_POLYNOMIAL if crc & 1 else 0)
    return crc


_TABLE: Final = tuple(map(_crc_table_entry, range(256)))
