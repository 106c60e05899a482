"""Index a vault's private data by the digests in state, and track each institution's usage.

The data is stored in the vault like envelopes. The index is in the same store, so a backup includes both.
"""

from __future__ import annotations

import struct
import threading
from collections.abc import Sequence
from typing import Final, NamedTuple

from consilium.ledger.errors import Refused
from consilium.storage import schema
from consilium.storage.kv import KeyValue, Write

LETTERS_MAX: Final = 1_000_000
"""The limit of private data items per institution at one node."""
LETTERS_BYTES_MAX: Final = 16 * 1024 * 1024 * 1024
"""The limit of private data bytes per institution at one node."""

_TRY_BYTES: Final = 16
_KEPT: Final = struct.Struct(">32s16sI")
_COUNTED: Final = struct.Struct(">QQ")


class PrivateDataEntry(NamedTuple):
    """An index entry: the vault digest, the depositing institution and the size.

    `thing` is the only state key for which the data is served, or empty for any that references it.
    """

    envelope: bytes
    institution: bytes
    size: int
    thing: bytes = b""


class PrivateDataTotals(NamedTuple):
    """The number of private data items and their total bytes."""

    letters: int
    bytes: int


class PrivateDataIndex:
    """The private data index. Use one instance per store, because it caches the totals."""

    def __init__(self, store: KeyValue) -> None:
        self._store = store
        self._lock = threading.Lock()
        self._left = {
            key[1:]: PrivateDataTotals(*_COUNTED.unpack(row)) for key, row in store.iterate(schema.LETTERS_OF)
        }

    @property
    def totals(self) -> PrivateDataTotals:
        """The totals of all private data, without disk access."""
        left = list(self._left.values())
        return PrivateDataTotals(sum(one.letters for one in left), sum(one.bytes for one in left))

    def find(self, digest: bytes) -> PrivateDataEntry | None:
        """Return the index entry of the private data with this digest, or None."""
        raw = self._store.get(schema.LETTER + digest)
        if raw is None:
            return None
        envelope, institution, size = _KEPT.unpack_from(raw)
        return PrivateDataEntry(envelope, institution, size, raw[_KEPT.size :])

    def has_envelope(self, envelope: bytes) -> bool:
        """Return whether the vault entry with this digest is private data."""
        return self._store.get(schema.LETTER_AS + envelope) is not None

    def digests(self) -> set[bytes]:
        """Return the digests of all indexed private data."""
        return {key[1:] for key, _ in self._store.iterate(schema.LETTER)}

    def add(self, digest: bytes, letter: PrivateDataEntry) -> None:
        """Index an item before it is stored in the vault, so that none is orphaned.

        It is durable with the vault's next write. Raises Refused `letters.full`.
        """
        with self._lock:
            if self.find(digest) is not None:
                return
            before = self._left.get(letter.institution, PrivateDataTotals(0, 0))
            after = PrivateDataTotals(before.letters + 1, before.bytes + letter.size)
            if after.letters > LETTERS_MAX or after.bytes > LETTERS_BYTES_MAX:
                raise Refused(
                    "letters.full", f"{before.letters} private data items with {before.bytes} bytes"
                )
            writes: list[Write] = [
                (schema.LETTER + digest, _KEPT.pack(*letter[:3]) + letter.thing),
                (schema.LETTER_AS + letter.envelope, b""),
            ]
            self._write(writes, {letter.institution: after})

    def wrong_answers(self, digest: bytes, wrong: bytes | None = None) -> int:
        """Return the number of wrong passcode attempts, after durably recording the hash `wrong` if it is given.

        Each hash counts once, so replaying a request uses up no tries.
        """
        with self._lock:
            raw = self._store.get(schema.LETTER_TRIES + digest) or b""
            known = {raw[at : at + _TRY_BYTES] for at in range(0, len(raw), _TRY_BYTES)}
            if wrong is not None and wrong[:_TRY_BYTES] not in known:
                known.add(wrong[:_TRY_BYTES])
                self._store.write([(schema.LETTER_TRIES + digest, b"".join(sorted(known)))], sync=True)
            return len(known)

    def remove(self, digests: Sequence[bytes]) -> None:
        """Remove index entries after the vault has deleted their data."""
        with self._lock:
            writes: list[Write] = []
            left: dict[bytes, PrivateDataTotals] = {}
            for digest in dict.fromkeys(digests):
                letter = self.find(digest)
                if letter is None:
                    continue
                writes += [(schema.LETTER + digest, None), (schema.LETTER_AS + letter.envelope, None)]
                writes.append((schema.LETTER_TRIES + digest, None))
                before = left.get(letter.institution) or self._left[letter.institution]
                left[letter.institution] = PrivateDataTotals(before.letters - 1, before.bytes - letter.size)
            self._write(writes, left)

    def _write(self, writes: list[Write], left: dict[bytes, PrivateDataTotals]) -> None:
        for institution, totals in left.items():
            row = _COUNTED.pack(*totals) if totals.letters else None
            writes.append((schema.LETTERS_OF + institution, row))
        self._store.write(writes, sync=False)
        self._left.update(left)
        self._left = {one: totals for one, totals in self._left.items() if totals.letters}
