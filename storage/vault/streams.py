"""Stream large envelopes into a vault as chunks under a temporary id, and commit them once the digest matches."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, Protocol

from consilium.ledger.crypto import Hasher
from consilium.ledger.errors import Refused
from consilium.storage import schema
from consilium.storage.kv import KeyValue
from consilium.storage.vault.port import PIECE_BYTES, STREAM_BYTES_MAX

TABLE_BYTES: Final = 2 * 1024 * 1024
"""The size of the vault's tables. It is small, because reading a large file keeps 64 of them memory-mapped."""
_UNUSED_PREFIX: Final = b"\xff"


class StreamVault(Protocol):
    """The vault operations that finish a stream."""

    def hasher(self) -> Hasher: ...

    def adopt(self, digest: bytes, stream_id: bytes, size: int) -> None:
        """Commit the stream as an envelope."""

    def abandon(self, stream_id: bytes) -> None:
        """Discard the stream."""

    def leave(self, digest: bytes, stream_id: bytes) -> None:
        """Keep the stream for resumption."""


class Receiving:
    """An upload that writes chunks without syncing. The final synced row makes them all durable."""

    def __init__(self, vault: StreamVault, store: KeyValue, digest: bytes, stream_id: bytes) -> None:
        self._vault = vault
        self._store = store
        self._digest = digest
        self._stream_id = stream_id
        self._hasher = vault.hasher()
        self._buffer = bytearray()
        self._piece_number = 0
        self._size = 0
        self._is_open = True

    @property
    def size(self) -> int:
        return self._size

    def write(self, piece: bytes) -> None:
        self._size += len(piece)
        if self._size > STREAM_BYTES_MAX:
            raise Refused("vault.oversized", f"the envelope has more than {STREAM_BYTES_MAX} bytes")
        self._hasher.update(piece)
        self._buffer += piece
        while len(self._buffer) >= PIECE_BYTES:
            self._put(bytes(memoryview(self._buffer)[:PIECE_BYTES]))
            del self._buffer[:PIECE_BYTES]

    def finish(self) -> int:
        if self._hasher.digest() != self._digest:
            raise Refused(
                "vault.damaged", f"the bytes given for {self._digest.hex()[:16]} do not match that digest"
            )
        if self._buffer:
            self._put(bytes(self._buffer))
            self._buffer.clear()
        self._vault.adopt(self._digest, self._stream_id, self._size)
        self._is_open = False
        return self._size

    def _put(self, piece: bytes) -> None:
        self._store.write([(schema.piece_key(self._stream_id, self._piece_number), piece)], sync=False)
        self._piece_number += 1
        if self._piece_number * PIECE_BYTES % TABLE_BYTES == 0:
            # LevelDB never splits a table of ascending keys, so a stream must not fill the larger write buffer.
            # Compacting an empty range only writes that buffer to a table.
            self._store.compact(_UNUSED_PREFIX)

    def __enter__(self) -> Receiving:
        return self

    def __exit__(self, *_: object) -> None:
        if self._is_open:
            self._is_open = False
            self._vault.abandon(self._stream_id)


class ResumableUpload(Receiving):
    """A resumable upload that continues from earlier chunks and keeps its own if interrupted.

    Invalid data discards the whole stream.
    """

    def __init__(self, vault: StreamVault, store: KeyValue, digest: bytes, stream_id: bytes) -> None:
        super().__init__(vault, store, digest, stream_id)
        while len(chunk := store.get(schema.piece_key(stream_id, self._piece_number)) or b"") == PIECE_BYTES:
            self._hasher.update(chunk)
            self._piece_number += 1
            self._size += PIECE_BYTES

    def write(self, piece: bytes) -> None:
        with self._discard_if_invalid():
            super().write(piece)

    def finish(self) -> int:
        with self._discard_if_invalid():
            return super().finish()

    def __exit__(self, *_: object) -> None:
        if self._is_open:
            self._is_open = False
            self._vault.leave(self._digest, self._stream_id)

    @contextmanager
    def _discard_if_invalid(self) -> Iterator[None]:
        try:
            yield
        except Refused as refusal:
            if refusal.code != "vault.unavailable":  # An unavailable disk does not mean that the data is bad.
                self._is_open = False
                self._vault.abandon(self._stream_id)
            raise
