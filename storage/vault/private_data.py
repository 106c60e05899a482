"""Index a vault's private data (encrypted off-chain documents whose digests are in the ledger state), and track each
institution's usage.

The data is stored in the vault like envelopes. The index is in the same store, so a backup includes both.
"""

from __future__ import annotations

import struct
import threading
from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple

from consilium.ledger.errors import Refused
from consilium.storage import schema
from consilium.storage.kv import KeyValue, Write

LETTERS_MAX: Final = 1_000_000
"""The limit of private data items per institution at one node."""
LETTERS_BYTES_MAX: Final = 16 * 1024 * 1024 * 1024
"""The limit of private data bytes per institution at one node."""
RECENT_DIGESTS_MAX: Final = 10_000
"""How many of the newest items' digests the index keeps in memory."""

_TRY_BYTES: Final = 16
_ENTRY_HEAD: Final = struct.Struct(">32s16sI")
_TOTALS_ROW: Final = struct.Struct(">QQ")


class PrivateDataEntry(NamedTuple):
    """An index entry: the vault digest, the depositing institution and the size.

    `state_key` is the only state key for which the data is served, or empty for any that references it.
    """

    envelope: bytes
    institution: bytes
    size: int
    state_key: bytes = b""


class PrivateDataTotals(NamedTuple):
    """The number of private data items and their total bytes."""

    letters: int
    bytes: int


class PrivateDataIndex:
    """The private data index. Use one instance per store, because it caches the totals."""

    def __init__(self, store: KeyValue) -> None:
        self._store = store
        self._lock = threading.Lock()
        self.added_count = 0
        """The number of items that this instance has added."""
        self._recent_digests: deque[bytes] = deque(maxlen=RECENT_DIGESTS_MAX)
        self._totals_by_institution = {
            key[1:]: PrivateDataTotals(*_TOTALS_ROW.unpack(row))
            for key, row in store.iterate(schema.LETTERS_OF)
        }

    @property
    def totals(self) -> PrivateDataTotals:
        """The totals of all private data, without disk access."""
        institution_totals = list(self._totals_by_institution.values())
        return PrivateDataTotals(
            sum(totals.letters for totals in institution_totals),
            sum(totals.bytes for totals in institution_totals),
        )

    def find(self, digest: bytes) -> PrivateDataEntry | None:
        """Return the index entry of the private data with this digest, or None."""
        raw = self._store.get(schema.LETTER + digest)
        if raw is None:
            return None
        vault_digest, institution, size = _ENTRY_HEAD.unpack_from(raw)
        return PrivateDataEntry(vault_digest, institution, size, raw[_ENTRY_HEAD.size :])

    def has_envelope(self, vault_digest: bytes) -> bool:
        """Return whether the vault entry with this digest is private data."""
        return self._store.get(schema.LETTER_AS + vault_digest) is not None

    def digests(self) -> set[bytes]:
        """Return the digests of all indexed private data."""
        return {key[1:] for key, _ in self._store.iterate(schema.LETTER)}

    def digests_added(self, start_count: int, end_count: int) -> set[bytes]:
        """Return the digests of the remaining items that raised `added_count` from `start_count` to `end_count`.

        If too many items have arrived since `start_count`, return all digests.
        """
        with self._lock:
            recent_digests = list(self._recent_digests)
            dropped_count = self.added_count - len(recent_digests)
        if start_count < dropped_count:
            return self.digests()
        added_digests = recent_digests[start_count - dropped_count : end_count - dropped_count]
        return {digest for digest in added_digests if self.find(digest) is not None}

    def add(self, digest: bytes, index_entry: PrivateDataEntry) -> None:
        """Index an item before it is stored in the vault, so that none is orphaned.

        It is durable with the vault's next write. Raises Refused `letters.full`.
        """
        with self._lock:
            if self.find(digest) is not None:
                return
            old_totals = self._totals_by_institution.get(index_entry.institution, PrivateDataTotals(0, 0))
            new_totals = PrivateDataTotals(old_totals.letters + 1, old_totals.bytes + index_entry.size)
            if new_totals.letters > LETTERS_MAX or new_totals.bytes > LETTERS_BYTES_MAX:
                raise Refused(
                    "letters.full", f"{old_totals.letters} private data items with {old_totals.bytes} bytes"
                )
            writes: list[Write] = [
                (schema.LETTER + digest, _ENTRY_HEAD.pack(*index_entry[:3]) + index_entry.state_key),
                (schema.LETTER_AS + index_entry.envelope, b""),
            ]
            self._write(writes, {index_entry.institution: new_totals})
            self._recent_digests.append(digest)
            self.added_count += 1

    def wrong_answer_hashes(self, digest: bytes) -> set[bytes]:
        """Return the shortened hashes of the wrong passcode attempts."""
        raw = self._store.get(schema.LETTER_TRIES + digest) or b""
        return {raw[offset : offset + _TRY_BYTES] for offset in range(0, len(raw), _TRY_BYTES)}

    def wrong_answers(self, digest: bytes, attempt_hash: bytes | None = None) -> int:
        """Return the number of wrong passcode attempts, after durably recording the hash `attempt_hash` if it is given.

        Each hash counts once, so replaying a request uses up no tries.
        """
        with self._lock:
            attempt_hashes = self.wrong_answer_hashes(digest)
            if attempt_hash is not None and attempt_hash[:_TRY_BYTES] not in attempt_hashes:
                attempt_hashes.add(attempt_hash[:_TRY_BYTES])
                self._store.write(
                    [(schema.LETTER_TRIES + digest, b"".join(sorted(attempt_hashes)))], sync=True
                )
            return len(attempt_hashes)

    def remove(self, digests: Sequence[bytes]) -> None:
        """Remove index entries after the vault has deleted their data."""
        with self._lock:
            writes: list[Write] = []
            new_totals: dict[bytes, PrivateDataTotals] = {}
            for digest in dict.fromkeys(digests):
                index_entry = self.find(digest)
                if index_entry is None:
                    continue
                writes += [(schema.LETTER + digest, None), (schema.LETTER_AS + index_entry.envelope, None)]
                writes.append((schema.LETTER_TRIES + digest, None))
                old_totals = (
                    new_totals.get(index_entry.institution)
                    or self._totals_by_institution[index_entry.institution]
                )
                new_totals[index_entry.institution] = PrivateDataTotals(
                    old_totals.letters - 1, old_totals.bytes - index_entry.size
                )
            self._write(writes, new_totals)

    def _write(self, writes: list[Write], new_totals: dict[bytes, PrivateDataTotals]) -> None:
        for institution, totals in new_totals.items():
            row = _TOTALS_ROW.pack(*totals) if totals.letters else None
            writes.append((schema.LETTERS_OF + institution, row))
        self._store.write(writes, sync=False)
        self._totals_by_institution.update(new_totals)
        self._totals_by_institution = {
            institution: totals
            for institution, totals in self._totals_by_institution.items()
            if totals.letters
        }
