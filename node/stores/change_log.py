"""Record which keys have changed, so that a backup reads only those (docs/adr/0092-institution-backup-format.md).

A record lasts only as long as its process. After a restart or a crash there is none, and a backup compares everything.
"""

from __future__ import annotations

import os
import secrets
import tempfile
import threading
import weakref
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import IO, Final

import msgspec

from consilium.client.crypto import boxes
from consilium.storage.kv import KeyValue, Snapshot, Write
from consilium.storage.leveldb import PURGE_MARK

BUFFER_BYTES_MAX: Final = 256 * 1024
LOG_BYTES_MAX: Final = 1024 * 1024 * 1024
"""The size at which a log gives up. It holds about 30 million keys."""


class ChangeLog:
    """A bounded list of keys, which may repeat. Its owner must not call it from two threads at once.

    The older keys are in a file without a name, encrypted under a key that is never stored.

    Attributes:
        is_complete: False if a change is missing, because the log or the disk became full or the owner found a gap.
    """

    def __init__(self, folder: Path) -> None:
        self._folder, self._secret = folder, secrets.token_bytes(boxes.CIPHER_KEY_BYTES)
        self._buffer: list[bytes] = []
        self._buffer_bytes = self._file_bytes = 0
        self._file: IO[bytes] | None = None
        self._extents: list[tuple[int, int]] = []
        self.is_complete = True

    def note(self, keys: Sequence[bytes]) -> None:
        """Add keys. This never raises an error, because a block's commit calls it."""
        if not self.is_complete or not keys:
            return
        self._buffer.append(batch := msgspec.msgpack.encode(keys))
        self._buffer_bytes += len(batch)
        if self._file_bytes + self._buffer_bytes > LOG_BYTES_MAX:
            self.abandon()
        elif self._buffer_bytes > BUFFER_BYTES_MAX:
            try:
                self._spill()
            except OSError:
                self.abandon()

    def abandon(self) -> None:
        """Mark the log as incomplete, and release its memory and its file."""
        self.is_complete, self._buffer, self._extents, self._file = False, [], [], None

    def batches(self) -> Iterator[list[bytes]] | None:
        """Return the keys that have been noted so far, or None if the log is incomplete. Any thread may iterate."""
        if not self.is_complete:
            return None
        return self._read(self._file, [*self._extents], [*self._buffer])

    def _spill(self) -> None:
        if self._file is None:
            with tempfile.TemporaryFile(dir=self._folder) as unnamed_file:
                descriptor = os.dup(unnamed_file.fileno())
            # The file stays open until neither this log nor one of its readers refers to it.
            self._file = os.fdopen(descriptor, "r+b", buffering=0, closefd=False)
            weakref.finalize(self._file, os.close, descriptor)
        ciphertext = boxes.lock(self._secret, msgspec.msgpack.encode(self._buffer))
        if self._file.write(ciphertext) != len(ciphertext):
            raise OSError("the disk accepted only a part of the changed keys")
        self._extents.append((len(ciphertext), self._file_bytes))
        self._file_bytes += len(ciphertext)
        self._buffer, self._buffer_bytes = [], 0

    def _read(
        self, file: IO[bytes] | None, extents: list[tuple[int, int]], buffer: list[bytes]
    ) -> Iterator[list[bytes]]:
        decoder = msgspec.msgpack.Decoder(list[bytes])
        if file is not None:
            for extent in extents:
                plaintext = boxes.unlock(self._secret, os.pread(file.fileno(), *extent))
                yield from map(decoder.decode, decoder.decode(plaintext))
        yield from map(decoder.decode, buffer)


class ChangeRecorder:
    """Shares a change log between threads. It records nothing before the first call of `restart`."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.log: ChangeLog | None = None

    def restart(self, folder: Path) -> ChangeLog | None:
        """Start a new log, and return the previous one."""
        with self.lock:
            previous_log, self.log = self.log, ChangeLog(folder)
        return previous_log

    def note(self, keys: Sequence[bytes]) -> None:
        """Add keys to the current log, if there is one."""
        with self.lock:
            if self.log is not None:
                self.log.note(keys)

    def batches(self) -> Iterator[list[bytes]] | None:
        """Return the keys since `restart`, including those of a write in progress, or None if some are unknown."""
        with self.lock:
            return None if self.log is None else self.log.batches()


class RecordedStore:
    """A `KeyValue` wrapper that records the keys of all writes. Reads go directly to the store."""

    def __init__(self, store: KeyValue) -> None:
        self._store = store
        self.get, self.iterate = store.get, store.iterate
        self.changes = ChangeRecorder()

    def write(self, writes: Sequence[Write], *, sync: bool) -> None:
        with self.changes.lock:  # A new log must not start between the note and the write.
            if self.changes.log is not None and self.changes.log.is_complete:
                self.changes.log.note([key for key, _ in writes])
            self._store.write(writes, sync=sync)

    def snapshot(self) -> Snapshot:
        return self._store.snapshot()

    def size_bytes(self, prefix: bytes) -> int:
        return self._store.size_bytes(prefix)

    def compact(self, prefix: bytes) -> None:
        self._store.compact(prefix)

    def purge(self, prefixes: Sequence[bytes]) -> bool:
        """Purge like `KeyValue.purge`, and record the keys of the deletion markers that it writes."""
        marker_keys = [key for prefix in prefixes for key in (prefix, prefix + PURGE_MARK)]
        self.changes.note(marker_keys)
        try:
            return self._store.purge(prefixes)
        finally:
            self.changes.note(marker_keys)  # A backup may have started a new log meanwhile.

    def close(self) -> None:
        """Close the store."""
        self._store.close()
