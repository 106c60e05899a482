"""Which keys the state may hold: a filter in memory, so that a key that is new costs no look into the store.

What a transaction asks for and the store does not have are mostly ids that were just drawn at random, and for LevelDB
an absent key is the dearest: it searches each of its levels in vain. Four bits for each stored key answer instead.
Where all are set the store is asked; where one is not, the key is not there. So every key that is stored must be noted,
by whoever stores it, before a reader may expect it.

Sources: B. H. Bloom, *Space/time trade-offs in hash coding with allowable errors*, 1970; with a key's bits in one word,
so that it takes one look.
"""

from __future__ import annotations

import struct
from array import array
from collections.abc import Iterator, Sequence
from typing import Final

FILTER_BYTES_MIN: Final = 256 * 1024
FILTER_BYTES_MAX: Final = 64 * 1024 * 1024
"""Beyond it the filter fills: it answers ever less often, and never falsely."""
WORD_BYTES: Final = 8
"""There is a word for each key, or the filter doubles. Both halves keep all bits, so after eight doublings one absent
key in a hundred is looked for in the store."""
EVERYTHING: Final = b"\xff" * 33
"""Above every hash of a key."""

_LOW: Final = tuple(1 << (byte & 15) | 1 << 16 + (byte >> 4) for byte in range(256))
_HIGH: Final = tuple(bits << 32 for bits in _LOW)
"""A key has one bit in each quarter of its word, by two bytes of its path."""
_PLACE: Final = struct.Struct(">26xBBI")
"""The end of a path says which bits and which word: its beginning is the same all over a range of the store."""


class KnownKeys:
    """See the module. Paths are the hashes of keys, 32 bytes. One thread notes; any may ask.

    `upto` says how far the paths that were stored before this began are noted; beyond it every key may be there.
    """

    __slots__ = ("_count", "_mask", "_table", "_words_max", "upto")

    def __init__(self, bytes_min: int = FILTER_BYTES_MIN, bytes_max: int = FILTER_BYTES_MAX) -> None:
        """Both are powers of two, and a word at least."""
        self._words_max = bytes_max // WORD_BYTES
        self._table = array("Q", bytes(bytes_min))
        self._mask = len(self._table) - 1
        self._count = 0
        self.upto = b""

    def lacks(self, path: bytes) -> bool:
        """Whether the state certainly has no such key."""
        if path >= self.upto:  # asked first: what another thread notes, it notes before it moves this
            return False
        low, high, number = _PLACE.unpack(path)
        # The mask is taken before the table: another thread may double it in between, and half of it will do.
        bits, word = _LOW[low] | _HIGH[high], number & self._mask
        is_absent: bool = self._table[word] & bits != bits
        return is_absent

    def may_have(self, paths: Sequence[bytes]) -> list[int]:
        """The places of those paths of which `lacks` does not say so. For the thread that notes."""
        table, mask, upto = self._table, self._mask, self.upto
        return [
            at
            for at, (low, high, number) in enumerate(_places(paths))
            if table[number & mask] & (bits := _LOW[low] | _HIGH[high]) == bits or paths[at] >= upto
        ]

    def note(self, paths: Sequence[bytes]) -> None:
        """These are stored now."""
        self._count += len(paths)
        self.make_room(self._count)
        table, mask = self._table, self._mask
        for low, high, number in _places(paths):
            table[number & mask] |= _LOW[low] | _HIGH[high]

    def make_room(self, keys: int) -> None:
        """For so many keys in all. The sooner, the fewer bits are doubled."""
        while len(self._table) < min(keys, self._words_max):
            # Whatever the further bit of an index is, the key is found: both halves have it.
            self._table = self._table + self._table
            self._mask = len(self._table) - 1


def _places(paths: Sequence[bytes]) -> Iterator[tuple[int, int, int]]:
    return _PLACE.iter_unpack(b"".join(paths))
