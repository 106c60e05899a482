"""Buckets of the state trie that memory has no room for: appended to a file that begins again where it ends.

A block changes a bucket of up to 1.5 KB for nearly each key. LevelDB would write such rows some twenty times on their
way down, and to read a bucket off the state's rows takes a look into each of its levels. Here all that the cache
gives up at a time is one write, and a bucket is one read.

It is a cache, and promises nothing: what it gives may be old, overwritten, another place's or damaged, so whoever asks
holds it against the hash in the bucket's parent. The file has no name, is never synced, and ends with the process.
It gives its space back when the disk fills, and where the disk refuses it there is no cache.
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
"""Six times the buckets of ten million keys: one in 400 is overwritten before it changes again."""
FREE_PARTS: Final = 10
"""The file grows to one of so many parts of the space that the disk has without it, at most."""
PLACES: Final = 4_194_301
"""Entries of the index, eight bytes each. A prime, so that places which differ in any nibble spread over all."""
LENGTH_BITS: Final = 11
"""An entry is a bucket's offset, then its length in so many bits."""


class BucketRing:
    """See the module. For one thread. Takes neither memory nor disk until something is put; to be closed."""

    def __init__(self, folder: Path, bytes_max: int = RING_BYTES_MAX) -> None:
        self._folder = folder
        self._bytes_max = bytes_max
        self._file: IO[bytes] | None = None
        self._index = array("Q")
        self._end = self._size = 0

    def get(self, place: bytes) -> bytes | None:
        """What may be the bucket at a place."""
        if self._file is None or not (entry := self._index[int.from_bytes(place) % PLACES]):
            return None
        try:
            return os.pread(self._file.fileno(), entry & (1 << LENGTH_BITS) - 1, entry >> LENGTH_BITS)
        except OSError:
            return None

    def put_all(self, buckets: Mapping[bytes, bytes]) -> None:
        """Remember buckets by their places, instead of the oldest."""
        try:
            at = self._append(b"".join(buckets.values()))
        except OSError:
            self.close()
            return
        if at is not None:
            index = self._index
            for place, bucket in buckets.items():
                index[int.from_bytes(place) % PLACES] = at << LENGTH_BITS | len(bucket)
                at += len(bucket)

    def close(self) -> None:
        """Give the disk its space back. It begins anew with what is put next."""
        if self._file is not None:
            self._file.close()
        self._file, self._index, self._end, self._size = None, array("Q"), 0, 0

    def _append(self, joined: bytes) -> int | None:
        """Where the bytes stand now; None where there is no room for them."""
        free = shutil.disk_usage(self._folder).free
        if free < self._size:  # the disk fills: the stores need it more
            self.close()
        limit = min(self._bytes_max, (free + self._size) // FREE_PARTS)
        if len(joined) > limit:
            return None
        if self._file is None:
            self._file = tempfile.TemporaryFile(buffering=0, dir=self._folder)  # noqa: SIM115 - until `close`
            self._index = array("Q", [0]) * PLACES
            if hasattr(os, "posix_fadvise"):  # or each read of a kilobyte brings its neighbours too
                os.posix_fadvise(self._file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)
        at = self._end if self._end + len(joined) <= limit else 0
        os.pwrite(self._file.fileno(), joined, at)
        self._end = at + len(joined)
        self._size = max(self._size, self._end)
        return at
