"""The custodian's journal of the records that it has released to readers and must still report (attest) on the ledger.
The journal is synced before any data leaves the node.

The share store has one row per verdict. It holds one bit per record position, so a refetched record counts once,
and the number of records already attested. A crash between the sync and the response journals a release that was
never received, so the accounting can over-report but never under-report.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Annotated, Final

import msgspec

from consilium.ledger import codec
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.storage import schema
from consilium.storage.kv import KeyValue

POSITIONS_MAX: Final = 65_536
"""The maximum number of records per verdict."""
ROWS_MAX: Final = 65_536
"""The journal's row limit. At the limit, the custodian releases no records until rows have been attested on the ledger
and their access verdicts have expired.
"""
_BITMASK_BYTES_MAX: Final = POSITIONS_MAX // 8
_ROW_BYTES_MAX: Final = _BITMASK_BYTES_MAX + 64


@dataclass(frozen=True, slots=True, order=True)
class ReleaseKey:
    """Identifies an access verdict by transaction id, operation index, and verdict index within the operation."""

    transaction: bytes
    operation: int
    verdict: int


@dataclass(frozen=True, slots=True)
class ReleaseNote:
    """The records about to be released under one verdict, by position.

    `epoch` is an epoch in which this custodian holds the compartment, and `valid_until` is the end of the verdict's
    window. `is_automated` means that no person's action caused the read.
    """

    key: ReleaseKey
    epoch: int
    positions: tuple[int, ...]
    released_ms: int
    valid_until: int
    is_automated: bool = False


@dataclass(frozen=True, slots=True)
class PendingRelease:
    """A release of records that the custodian has not yet reported on the ledger: the number of records released under
    one access verdict, and the time of the last release.
    """

    key: ReleaseKey
    epoch: int
    records: int
    released_ms: int


class _Row(codec.Wire, frozen=True):
    """A journal row. `places` is a little-endian bitmask of positions, and `told` counts the attested records."""

    epoch: codec.Uint
    places: Annotated[bytes, msgspec.Meta(max_length=_BITMASK_BYTES_MAX)]
    released_ms: codec.Uint
    valid_until: codec.Uint
    told: codec.Uint

    @property
    def records(self) -> int:
        return int.from_bytes(self.places, "little").bit_count()


class ReleaseJournal:
    """The thread-safe release journal. Methods block on disk I/O."""

    def __init__(self, store: KeyValue) -> None:
        self._store = store
        self._lock = threading.Lock()
        self._unattested_since_ms: dict[ReleaseKey, int] = {}
        """The local time in milliseconds since which each verdict is unattested.

        After a restart, it is its last release time.
        """
        self._automated_keys: set[ReleaseKey] = set()
        """The unattested verdicts of automated reads since the start."""
        self._count = 0
        for key, raw in store.iterate(schema.RELEASED):
            self._count += 1
            row = _decode_row(raw)
            if row.told < row.records:
                self._unattested_since_ms[_decode_key(key)] = row.released_ms

    def note(self, notes: Sequence[ReleaseNote]) -> None:
        """Durably journal releases in one write. Raises Refused `custodian.untold` if the journal is full."""
        if not notes:
            return
        with self._lock:
            raw_rows = {note.key: self._store.get(_encode_key(note.key)) for note in notes}
            new_row_count = sum(1 for raw in raw_rows.values() if raw is None)
            if self._count + new_row_count > ROWS_MAX:
                raise Refused("custodian.untold", f"the release journal is full ({self._count} rows)")
            if len(raw_rows) != len(notes):
                raise ValueError("the same verdict appears twice in one call")
            updated_rows = {note.key: _merge_note(raw_rows[note.key], note) for note in notes}
            self._store.write(
                [(_encode_key(key), codec.encode(row)) for key, row in updated_rows.items()], sync=True
            )
            self._count += new_row_count
            for key, row in updated_rows.items():
                if row.told < row.records:
                    self._unattested_since_ms.setdefault(key, row.released_ms)
            self._automated_keys.update(
                note.key for note in notes if note.is_automated and note.key in self._unattested_since_ms
            )

    @property
    def waiting(self) -> int:
        """The number of verdicts with unattested releases."""
        return len(self._unattested_since_ms)

    @property
    def has_only_automated(self) -> bool:
        """Whether automated reads have caused all unattested releases."""
        return len(self._automated_keys) == len(self._unattested_since_ms)

    @property
    def waiting_since_ms(self) -> int | None:
        """The local time of the oldest unattested release, or None if there is none."""
        with self._lock:
            return min(self._unattested_since_ms.values(), default=None)

    def unattested(self, limit: int) -> list[PendingRelease]:
        """Return up to `limit` unattested releases, oldest first."""
        with self._lock:
            releases = []
            for key in list(self._unattested_since_ms)[:limit]:
                row = self._get(key)
                releases.append(PendingRelease(key, row.epoch, row.records, row.released_ms))
            return releases

    def mark_attested(self, releases: Iterable[PendingRelease]) -> None:
        """Mark releases as attested. This is not synced, because attesting again is idempotent."""
        with self._lock:
            writes = []
            for release in releases:
                row = self._get(release.key)
                row = msgspec.structs.replace(row, told=max(row.told, release.records))
                writes.append((_encode_key(release.key), codec.encode(row)))
                if row.told >= row.records:
                    self._unattested_since_ms.pop(release.key, None)
                    self._automated_keys.discard(release.key)
            self._store.write(writes, sync=False)

    def forget(self, before_ms: int) -> int:
        """Delete the fully attested rows whose access verdicts expired before `before_ms`, and return how many were
        deleted.
        """
        with self._lock:
            expired_keys = [
                key
                for key, raw in self._store.iterate(schema.RELEASED)
                if (row := _decode_row(raw)).told >= row.records and row.valid_until < before_ms
            ]
            self._store.write([(key, None) for key in expired_keys], sync=False)
            self._count -= len(expired_keys)
            return len(expired_keys)

    def _get(self, key: ReleaseKey) -> _Row:
        raw = self._store.get(_encode_key(key))
        if raw is None:
            raise InvariantBroken("an unattested release is missing from its store")
        return _decode_row(raw)


def _merge_note(raw_row: bytes | None, note: ReleaseNote) -> _Row:
    stored_row = None if raw_row is None else _decode_row(raw_row)
    bitmask = 0 if stored_row is None else int.from_bytes(stored_row.places, "little")
    old_bitmask = bitmask
    for position in note.positions:
        if not 0 <= position < POSITIONS_MAX:
            raise ValueError(f"record position {position} is out of range; the limit is {POSITIONS_MAX}")
        bitmask |= 1 << position
    raw_bitmask = bitmask.to_bytes((bitmask.bit_length() + 7) // 8, "little")
    if stored_row is None:
        return _Row(note.epoch, raw_bitmask, note.released_ms, note.valid_until, 0)
    # Only new records advance the time, because a refetch is the same disclosure.
    released_ms = (
        stored_row.released_ms if bitmask == old_bitmask else max(stored_row.released_ms, note.released_ms)
    )
    return msgspec.structs.replace(stored_row, places=raw_bitmask, released_ms=released_ms)


def _decode_row(raw: bytes) -> _Row:
    try:
        return codec.decode(raw, _Row, _ROW_BYTES_MAX)
    except Refused:
        raise InvariantBroken("the store of shares holds a malformed release row") from None


def _encode_key(key: ReleaseKey) -> bytes:
    return schema.release_key(key.transaction, key.operation, key.verdict)


def _decode_key(raw: bytes) -> ReleaseKey:
    return ReleaseKey(raw[1:33], int.from_bytes(raw[33:35], "big"), int.from_bytes(raw[35:37], "big"))
