"""An on-disk ring buffer that caches state trie buckets evicted from memory.

Nearly every changed key changes a bucket of up to 1.5 KB. LevelDB would rewrite such rows about twenty times during
compaction, and rebuilding a bucket from state rows reads every level. Here, an eviction is one write and a bucket
is one read.

A result may be stale, overwritten, misplaced or damaged, so the caller must verify it against the parent's hash.
The file is anonymous, never synced, and deleted on exit. It is released if the disk fills up, and disk errors
disable the cache.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from array import array
from collections.abc import Mapping
from pathlib import Path
from typing import IO, Final

RING_BYTES_MAX: Final = 4 * 1024**3
"""The maximum size of the ring buffer file, which is six times the size of the trie buckets of ten million keys.

At this size, one bucket in 400 is overwritten before it changes again.
"""
FREE_PARTS: Final = 10
"""The file uses at most 1/FREE_PARTS of the disk's available space."""
INDEX_ENTRIES: Final = 4_194_301
"""The number of 8-byte index entries. It is prime, so that positions differing in any nibble spread evenly."""
LENGTH_BITS: Final = 11
"""The number of low bits of an index entry that hold the length. The rest hold the offset."""


class BucketRing:
    """An on-disk cache of state trie buckets (leaf nodes) that overwrites its oldest entries when it is full.

    It is not thread-safe. It allocates nothing until the first write, and the caller must close it.
    """

    def __init__(self, folder: Path, bytes_max: int = RING_BYTES_MAX) -> None:
        self._folder = folder
        self._bytes_max = bytes_max
        self._file: IO[bytes] | None = None
        self._index = array("Q")
        self._end = self._size = 0

    def get(self, position: bytes) -> bytes | None:
        """Return the cached bucket for a trie position, or None. The caller must verify its hash."""
        if self._file is None or not (index_entry := self._index[int.from_bytes(position) % INDEX_ENTRIES]):
            return None
        try:
            return os.pread(
                self._file.fileno(), index_entry & (1 << LENGTH_BITS) - 1, index_entry >> LENGTH_BITS
            )
        except OSError:
            return None

    def put_all(self, buckets: Mapping[bytes, bytes]) -> None:
        """Cache buckets by trie position, overwriting the oldest entries."""
        try:
            offset = self._append(b"".join(buckets.values()))
        except OSError:
            self.close()
            return
        if offset is not None:
            index = self._index
            for position, bucket in buckets.items():
                index[int.from_bytes(position) % INDEX_ENTRIES] = offset << LENGTH_BITS | len(bucket)
                offset += len(bucket)

    def close(self) -> None:
        """Release the file. The next write starts a new one."""
        if self._file is not None:
            self._file.close()
        self._file, self._index, self._end, self._size = None, array("Q"), 0, 0

    def _append(self, bucket_bytes: bytes) -> int | None:
        """Append bytes and return their offset, or None if they do not fit."""
        free_bytes = shutil.disk_usage(self._folder).free
        if free_bytes < self._size:  # The disk is filling up, and the stores have priority.
            self.close()
        limit_bytes = min(self._bytes_max, (free_bytes + self._size) // FREE_PARTS)
        if len(bucket_bytes) > limit_bytes:
            return None
        if self._file is None:
            self._file = tempfile.TemporaryFile(buffering=0, dir=self._folder)  # noqa: SIM115 - until `close`
            self._index = array("Q", [0]) * INDEX_ENTRIES
            if hasattr(os, "posix_fadvise"):  # Disable read-ahead, which would waste I/O on kilobyte reads.
                os.posix_fadvise(self._file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)
        offset = self._end if self._end + len(bucket_bytes) <= limit_bytes else 0
        os.pwrite(self._file.fileno(), bucket_bytes, offset)
        self._end = offset + len(bucket_bytes)
        self._size = max(self._size, self._end)
        return offset
