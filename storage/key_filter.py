"""An in-memory Bloom filter of state keys, so that looking up a new key needs no disk read.

Most absent keys are new random ids, and they are the most expensive lookups, because LevelDB searches every level.
The filter sets four bits per key. Every stored key must be added before a reader can expect it.

Source: B. H. Bloom, *Space/time trade-offs in hash coding with allowable errors*, 1970. A key's bits share one
word, so a check is one memory access.
"""

from __future__ import annotations

import struct
from array import array
from collections.abc import Iterator, Sequence
from typing import Final, cast

from consilium.ledger import compiled
from consilium.ledger.trie_proof import KEY_TAG

FILTER_BYTES_MIN: Final = 256 * 1024
FILTER_BYTES_MAX: Final = 64 * 1024 * 1024
"""Beyond this size, the filter saturates. False positives increase, but there are no false negatives."""
WORD_BYTES: Final = 8
"""The size of one word of the Bloom filter, which doubles in size to keep one word per key.

Doubling copies all bits into both halves, so after eight doublings the false positive rate is one in a hundred.
"""
EVERYTHING: Final = b"\xff" * 33
"""A sentinel that sorts after every key hash."""

_LOW: Final = tuple(1 << (byte & 15) | 1 << 16 + (byte >> 4) for byte in range(256))
_HIGH: Final = tuple(bits << 32 for bits in _LOW)
"""Two bytes of a key's hash select one bit in each quarter of its word."""
_HASH_TAIL: Final = struct.Struct(">26xBBI")
"""The layout of the last bytes of a key hash, which select the key's word and bits in the filter.

The first bytes are unsuitable, because neighbouring keys in the store share them.
"""


class KeyFilter:
    """A Bloom filter of 32-byte key hashes, for one writer thread and any number of readers.

    `upto` marks how far the pre-existing keys have been loaded. Beyond it, any key may be present.
    """

    __slots__ = ("_count", "_mask", "_table", "_words_max", "upto")

    def __init__(self, bytes_min: int = FILTER_BYTES_MIN, bytes_max: int = FILTER_BYTES_MAX) -> None:
        """Both sizes must be powers of two and at least one word."""
        self._words_max = bytes_max // WORD_BYTES
        self._table = array("Q", bytes(bytes_min))
        self._mask = len(self._table) - 1
        self._count = 0
        self.upto = b""

    def locate(self, key: bytes) -> bytes | None:
        """Return the hash of a state key, or None if the key is certainly absent."""
        path = KEY_TAG.digest_of(key)
        return None if self.lacks(path) else path

    def lacks(self, path: bytes) -> bool:
        """Return whether the key is certainly absent from the state."""
        if path >= self.upto:  # Check this first, because the writer adds keys before it advances `upto`.
            return False
        low_byte, high_byte, word_selector = _HASH_TAIL.unpack(path)
        # Read the mask before the table. If another thread doubles it in between, the first half is still valid.
        bits, word_index = _LOW[low_byte] | _HIGH[high_byte], word_selector & self._mask
        is_absent: bool = self._table[word_index] & bits != bits
        return is_absent

    def may_have(self, paths: Sequence[bytes]) -> list[int]:
        """Return the indexes of the hashes that may be present. Call this only from the writer thread."""
        table, mask, loaded_up_to = self._table, self._mask, self.upto
        return [
            index
            for index, (low_byte, high_byte, word_selector) in enumerate(_hash_tails(paths))
            if table[word_selector & mask] & (bits := _LOW[low_byte] | _HIGH[high_byte]) == bits
            or paths[index] >= loaded_up_to
        ]

    def note(self, paths: Sequence[bytes]) -> None:
        """Add key hashes to the filter."""
        self._count += len(paths)
        self.make_room(self._count)
        table, mask = self._table, self._mask
        for low_byte, high_byte, word_selector in _hash_tails(paths):
            table[word_selector & mask] |= _LOW[low_byte] | _HIGH[high_byte]

    def make_room(self, key_count: int) -> None:
        """Grow the filter to hold `key_count` keys. Growing copies the bits that are already set, so growing early
        causes fewer false positives.
        """
        while len(self._table) < min(key_count, self._words_max):
            # Both halves keep all bits, so a key is found whatever its new index bit is.
            self._table = self._table + self._table
            self._mask = len(self._table) - 1


def new_key_filter(bytes_min: int = FILTER_BYTES_MIN, bytes_max: int = FILTER_BYTES_MAX) -> KeyFilter:
    """Create an empty filter. If the extension is available, the filter is its native version."""
    if compiled.loops is not None:
        return cast("KeyFilter", compiled.loops.KeyFilter(bytes_min, bytes_max))
    return KeyFilter(bytes_min, bytes_max)


def _hash_tails(paths: Sequence[bytes]) -> Iterator[tuple[int, int, int]]:
    return _HASH_TAIL.iter_unpack(b"".join(paths))
