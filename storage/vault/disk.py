"""Store envelopes (encrypted records) by digest on disk. Writes are durable, and digests are checked both ways.

A small envelope is one row. A large one, such as an imaging study, is streamed in chunks under a temporary id and
committed by one synced row once its digest matches. An interrupted stream is therefore never served, and a bad copy
cannot damage a good one.

Small envelopes that arrive in bulk are stored as streams of one chunk with consecutive ids. LevelDB rewrites rows
with random keys many times as the store grows, but it moves rows with ascending keys almost untouched.

An erased envelope leaves a permanent tombstone, so an old backup or a returning node cannot restore it. Envelopes
are opaque here, and the caller supplies the digest function.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from consilium.ledger.crypto import Hasher
from consilium.ledger.errors import Refused, StoreFailed
from consilium.runtime.clock import wall_ms
from consilium.storage import schema
from consilium.storage.kv import KeyValue, Write
from consilium.storage.scrubbing import scrub
from consilium.storage.vault.port import (
    ENVELOPE_BYTES_MAX,
    LIST_DIGESTS_MAX,
    PIECE_BYTES,
    EnvelopeStore,
    Incoming,
    Totals,
    checked_envelopes,
)
from consilium.storage.vault.rows import Row, row_in, totals_row, totals_write
from consilium.storage.vault.streams import Receiving, ResumableUpload

__all__ = ["EnvelopeStore", "Incoming", "Totals", "Vault"]

_STREAM_ID_BYTES: Final = 8
BULK_ENVELOPES_MIN: Final = 16
"""The minimum number of envelopes in one write for the vault to store them under consecutive ids instead of under their
digests.
"""
RESUMED_WITHIN_MS: Final = 24 * 3_600 * 1_000
"""How long a partial upload can be resumed."""


class _BufferingHasher:
    """Adapts a one-shot digest function to the Hasher interface by buffering. Use it only for small data."""

    def __init__(self, digest_of: Callable[[bytes], bytes]) -> None:
        self._digest_of = digest_of
        self._pieces: list[bytes] = []

    def update(self, piece: bytes, /) -> None:
        self._pieces.append(piece)

    def digest(self) -> bytes:
        return self._digest_of(b"".join(self._pieces))


class Vault:
    """An `EnvelopeStore` in its own key-value store.

    `digest_of` hashes a whole envelope, and `hasher` creates the equivalent incremental hasher.
    """

    def __init__(
        self,
        store: KeyValue,
        digest_of: Callable[[bytes], bytes],
        *,
        create: bool = False,
        hasher: Callable[[], Hasher] | None = None,
        clock_ms: Callable[[], int] = wall_ms,
    ) -> None:
        """Open the vault. Raises Refused `store.newer_format`, `store.older_format`, `store.corrupt`."""
        self._store = store
        self._digest_of = digest_of
        self.hasher: Callable[[], Hasher] = hasher or (lambda: _BufferingHasher(digest_of))
        self._clock_ms = clock_ms
        self._lock = threading.Lock()
        if create:
            store.write([(schema.FORMAT, schema.format_bytes(schema.VAULT_FORMAT))], sync=True)
        schema.check_custody_format(store, schema.VAULT_FORMAT)
        self._totals = totals_row(store)
        self._last_stream = int.from_bytes(os.urandom(_STREAM_ID_BYTES), "big")
        """The last consecutive stream id. The random start keeps the ids of different runs apart."""
        self._active_streams: set[bytes] = set()
        """The resumable streams that currently have a writer."""
        for key, upload_row in list(store.iterate(schema.RECEIVING)):  # A crash interrupted these.
            if not self._can_resume(upload_row):
                self.abandon(key[1:])

    @property
    def remote(self) -> bool:
        return False

    @property
    def problem(self) -> str:
        return ""

    def interrupt(self) -> None:
        """Do nothing, because no call waits for a remote store."""

    def put_many(self, envelopes: Sequence[tuple[bytes, bytes]]) -> None:
        envelopes_by_digest = checked_envelopes(envelopes, self._digest_of)
        with self._lock:
            if any(self.erased(digest) for digest in envelopes_by_digest):
                raise Refused("vault.deleted")
            writes: list[Write] = []
            added_count = added_bytes = 0
            now_ms, is_bulk = self._clock_ms(), len(envelopes_by_digest) >= BULK_ENVELOPES_MIN
            for digest, envelope in envelopes_by_digest.items():
                row = self._row(digest)
                if row is None:
                    added_count, added_bytes = added_count + 1, added_bytes + len(envelope)
                    row = Row(len(envelope), now_ms, self._next_stream() if is_bulk else b"")
                    row = row if row.is_one_row else row._replace(stream=b"")
                elif not row.is_one_row:
                    writes += row.without_pieces()
                    row = Row(len(envelope), now_ms, b"")
                writes.append((schema.ENVELOPE_SIZE + digest, row._replace(came_ms=now_ms).encode()))
                # Always overwrite, which repairs a damaged copy.
                writes.append((row.key(digest), envelope))
            self._write(writes, added_count, added_bytes)

    def receive(self, digest: bytes) -> Incoming:
        if self.erased(digest):
            raise Refused("vault.deleted")
        stream_id = os.urandom(_STREAM_ID_BYTES)
        self._store.write([(schema.RECEIVING + stream_id, b"")], sync=False)
        return Receiving(self, self._store, digest, stream_id)

    def resume(self, digest: bytes) -> Incoming:
        if self.erased(digest):
            raise Refused("vault.deleted")
        with self._lock:
            for key, upload_row in list(self._store.iterate(schema.RECEIVING)):
                if upload_row and key[1:] not in self._active_streams and not self._can_resume(upload_row):
                    self.abandon(key[1:])
            stream_id = self._unfinished_stream(digest)
            if stream_id is None:
                stream_id = os.urandom(_STREAM_ID_BYTES)
                upload_row = digest + self._clock_ms().to_bytes(8, "big")
                self._store.write([(schema.RECEIVING + stream_id, upload_row)], sync=False)
            self._active_streams.add(stream_id)
        return ResumableUpload(self, self._store, digest, stream_id)

    def received(self, digest: bytes) -> int:
        stream_id = self._unfinished_stream(digest)
        if stream_id is None:
            return 0
        # Chunks are contiguous, so binary search finds the first missing one.
        lower_bound, upper_bound = 0, 1
        while self._has_piece(stream_id, upper_bound - 1):
            lower_bound, upper_bound = upper_bound, 2 * upper_bound
        while upper_bound - lower_bound > 1:
            middle = (lower_bound + upper_bound) // 2
            lower_bound, upper_bound = (
                (middle, upper_bound) if self._has_piece(stream_id, middle - 1) else (lower_bound, middle)
            )
        return lower_bound * PIECE_BYTES

    def get(self, digest: bytes) -> bytes | None:
        row = self._row(digest)
        if row is not None and row.stream and row.size > ENVELOPE_BYTES_MAX:
            raise Refused("vault.oversized", f"{row.size} bytes: read it as a stream")
        if row is not None and not row.is_one_row:
            return b"".join(self._pieces(digest, row))
        envelope = self._read_row(schema.ENVELOPE + digest if row is None else row.key(digest), digest)
        if envelope is not None and self._digest_of(envelope) != digest:
            raise Refused("vault.damaged", f"the envelope {digest.hex()[:16]} was altered on this disk")
        return envelope

    def read(self, digest: bytes) -> Iterator[bytes] | None:
        row = self._row(digest)
        if row is None:
            return None
        if row.stream:
            return self._pieces(digest, row)
        envelope = self.get(digest)
        return None if envelope is None else iter((envelope,))

    def piece(self, digest: bytes, number: int) -> bytes | None:
        row = self._row(digest)
        if row is None or number * PIECE_BYTES >= row.size:
            return None
        if row.stream:
            return self._read_row(schema.piece_key(row.stream, number), digest)
        envelope = self._read_row(schema.ENVELOPE + digest, digest) or b""
        return envelope[number * PIECE_BYTES : (number + 1) * PIECE_BYTES] or None

    def size(self, digest: bytes) -> int | None:
        row = self._row(digest)
        return None if row is None else row.size

    def has(self, digest: bytes) -> bool:
        return self._store.get(schema.ENVELOPE_SIZE + digest) is not None

    def is_present(self, digest: bytes) -> bool:
        return self.has(digest)

    def came_ms(self, digest: bytes) -> int | None:
        row = self._row(digest)
        return None if row is None else row.came_ms

    def erase(self, digests: Sequence[bytes]) -> int:
        return self._delete(digests, tombstones=True)

    def forget(self, digests: Sequence[bytes]) -> int:
        return self._delete(digests, tombstones=False)

    def scrub(self) -> bool:
        return scrub(self._store, (schema.ENVELOPE, schema.PIECE))

    def erased(self, digest: bytes) -> bool:
        return self._store.get(schema.TOMBSTONE + digest) is not None

    def digests(self, after: bytes = b"", limit: int = LIST_DIGESTS_MAX) -> list[tuple[bytes, int]]:
        start = schema.ENVELOPE_SIZE + after + (b"\x00" if after else b"")
        rows = self._store.iterate(schema.ENVELOPE_SIZE, start=start, limit=min(limit, LIST_DIGESTS_MAX))
        return [(key[1:], int.from_bytes(row[:8], "big")) for key, row in rows]

    def totals(self) -> Totals:
        return self._totals

    def close(self) -> None:
        """Close the store."""
        self._store.close()

    # ---- streams

    def adopt(self, digest: bytes, stream_id: bytes, size: int) -> None:
        """Commit the verified chunks of an upload as an envelope, replacing any earlier copy.

        Raises Refused `vault.deleted` if the envelope has been erased.
        """
        with self._lock:
            if self.erased(digest):
                raise Refused("vault.deleted")
            old_row = self._row(digest)
            writes: list[Write] = [
                (schema.RECEIVING + stream_id, None),
                (schema.ENVELOPE + digest, None),
                (schema.ENVELOPE_SIZE + digest, Row(size, self._clock_ms(), stream_id).encode()),
                *(old_row.without_pieces() if old_row is not None else []),
                *([(schema.DELETED + schema.ENVELOPE + digest, b"")] if old_row is not None else []),
            ]
            self._write(writes, old_row is None, size - (old_row.size if old_row is not None else 0))
            self._active_streams.discard(stream_id)

    def abandon(self, stream_id: bytes) -> None:
        """Delete the chunks of an unfinished upload."""
        # Only one chunk is in memory at a time.
        keys = [key for key, _ in self._store.iterate(schema.PIECE + stream_id)]
        writes: list[Write] = [(key, None) for key in keys]
        writes.append((schema.RECEIVING + stream_id, None))
        if keys:
            writes.append((schema.DELETED + schema.PIECE + stream_id, b""))
        self._store.write(writes, sync=False)
        self._active_streams.discard(stream_id)

    def leave(self, digest: bytes, stream_id: bytes) -> None:
        """Keep an unfinished stream for resumption, unless its envelope has been erased."""
        self._active_streams.discard(stream_id)
        if self.erased(digest):
            self.abandon(stream_id)

    def _can_resume(self, upload_row: bytes) -> bool:
        """Return whether a stream's RECEIVING row allows resuming it."""
        digest, started_ms = upload_row[:-8], int.from_bytes(upload_row[-8:], "big")
        return (
            bool(upload_row) and not self.erased(digest) and self._clock_ms() < started_ms + RESUMED_WITHIN_MS
        )

    def _unfinished_stream(self, digest: bytes) -> bytes | None:
        """Return the id of an envelope's unfinished stream, if there is one."""
        for key, upload_row in self._store.iterate(schema.RECEIVING):
            if upload_row[:-8] == digest and key[1:] not in self._active_streams:
                return key[1:]
        return None

    def _has_piece(self, stream_id: bytes, chunk_number: int) -> bool:
        return len(self._store.get(schema.piece_key(stream_id, chunk_number)) or b"") == PIECE_BYTES

    def _pieces(self, digest: bytes, row: Row) -> Iterator[bytes]:
        hasher = self.hasher()
        for chunk_number, key in enumerate(row.piece_keys()):
            chunk = self._read_row(key, digest)
            if chunk is None:
                raise self._missing_chunk_error(digest)
            hasher.update(chunk)
            if (chunk_number + 1) * PIECE_BYTES >= row.size and hasher.digest() != digest:
                raise Refused("vault.damaged", f"the envelope {digest.hex()[:16]} was altered on this disk")
            yield chunk

    def _read_row(self, key: bytes, digest: bytes) -> bytes | None:
        """Read one of an envelope's rows. Corruption raises `vault.damaged`, because a good copy can replace it."""
        try:
            return self._store.get(key)
        except StoreFailed as error:
            if error.code != "store.corrupt":
                raise
            raise Refused("vault.damaged", f"the envelope {digest.hex()[:16]}: {error}") from None

    def _missing_chunk_error(self, digest: bytes) -> Refused:
        """Return the error for a missing chunk, which was deleted, replaced during the read, or lost by the disk."""
        code = "vault.deleted" if self.erased(digest) else "vault.damaged"
        return Refused(code, f"a chunk of envelope {digest.hex()[:16]} is missing")

    # --- internals ----------------------------------------------------------------------------------------------------

    def _delete(self, digests: Sequence[bytes], *, tombstones: bool) -> int:
        with self._lock:
            rows = {digest: self._row(digest) for digest in digests}
            existing_rows = [row for row in rows.values() if row is not None]
            writes: list[Write] = []
            for digest, row in rows.items():
                writes.append((schema.ENVELOPE + digest, None))
                writes.append((schema.ENVELOPE_SIZE + digest, None))
                writes.append((schema.DELETED + schema.ENVELOPE + digest, b""))
                writes += row.without_pieces() if row is not None else []
                if tombstones:
                    writes.append((schema.TOMBSTONE + digest, b""))
            self._write(writes, -len(existing_rows), -sum(row.size for row in existing_rows))
            for key, upload_row in list(self._store.iterate(schema.RECEIVING)) if tombstones else ():
                if (
                    upload_row[:-8] in rows and key[1:] not in self._active_streams
                ):  # An active writer cleans up its own stream.
                    self.abandon(key[1:])
        return len(existing_rows)

    def _next_stream(self) -> bytes:
        self._last_stream = (self._last_stream + 1) % 256**_STREAM_ID_BYTES
        return self._last_stream.to_bytes(_STREAM_ID_BYTES, "big")

    def _row(self, digest: bytes) -> Row | None:
        raw = self._store.get(schema.ENVELOPE_SIZE + digest)
        return None if raw is None else row_in(raw)

    def _write(self, writes: list[Write], added_count: int, added_bytes: int) -> None:
        """Write a synced batch and update the totals."""
        totals = Totals(self._totals.envelopes + added_count, self._totals.bytes + added_bytes)
        self._store.write([*writes, totals_write(totals)], sync=True)
        self._totals = totals
