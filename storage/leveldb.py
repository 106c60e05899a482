"""The LevelDB implementation of the key-value interface.

By default, LevelDB silently drops everything after a flipped bit in its log, which is unsafe for a validator.
Paranoid checks and checksums are therefore enabled, and a corrupt store is never repaired, because that could lose
data that a vote relied on. A full or unreachable disk is not corruption and has its own code
(`runtime.disk_errors`).

Corruption raises `Refused` only at opening. Later it halts the node, because contracts would mistake a `Refused`
for a verdict. A truncated log is indistinguishable from a crash; the consensus restart rule and the vote log cover
that case.
"""

from __future__ import annotations

import itertools
import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from consilium.ledger.errors import InvariantBroken, Refused, StoreFailed
from consilium.runtime import disk_errors
from consilium.runtime.files import names_in, unmounted
from consilium.runtime.locks import lock_folder
from consilium.storage import engine, log_tail
from consilium.storage.close_guard import CloseGuard, GuardClosed
from consilium.storage.kv import Write, prefix_end

WRITE_BUFFER_BYTES: Final = 64 * 1024 * 1024
"""The write buffer size. With LevelDB's default of 4 MB, writers stall for a second while tables are written."""
BLOCK_CACHE_BYTES: Final = 32 * 1024 * 1024
TABLE_FILE_BYTES: Final = 8 * 1024 * 1024
"""The table size, small enough for one table to stay in level 1 (10 MiB).

If that level were empty, LevelDB would flush each buffer straight into it and compact it alone. Instead, four
gather in level 0, overwritten data is dropped there, and lower levels are rewritten once for all four
(docs/adr/0085-keep-leveldb-and-stagger-compactions.md).
"""
OPEN_FILES_MAX: Final = 256
OPEN_FILES_MIN: Final = 74
"""LevelDB's minimum: 64 tables and 10 other files. Open tables are memory-mapped."""
BLOOM_FILTER_BITS: Final = 10
DAMAGED_FILE: Final = "damaged"
"""The name of a marker file that records detected corruption.

Without it, a damaged store could open and run until it reads the damaged row again.
"""
PURGE_PASSES: Final = 2
PURGE_WAIT_S: Final = 2.0
"""How long a purge waits for open readers. A longer one, such as a backup, postpones it."""
PURGE_MARK: Final = b"\xff" * 8
"""A suffix that sorts after every key under a purged prefix."""


def _restore_ownership(folder: Path) -> None:
    """If the process runs as root, transfer the files that LevelDB created to the folder's owner.

    Otherwise, that user could no longer open the store.
    """
    if os.geteuid() != 0:
        return
    with suppress(OSError):
        folder_stat = folder.stat()
        for path in folder.iterdir() if folder_stat.st_uid != 0 else ():
            if path.lstat().st_uid == 0:
                os.chown(path, folder_stat.st_uid, folder_stat.st_gid, follow_symlinks=False)


def _prepare_folder(folder: Path, *, create: bool) -> None:
    """Check that the folder holds a store, or create it empty if `create` is set."""
    with disk_errors.translate_disk_errors(folder):
        file_names = names_in(folder)
        if create:
            if file_names:
                raise Refused("store.exists", f"{folder} is not empty")
            folder.mkdir(parents=True, exist_ok=True)
        elif "CURRENT" not in file_names:
            if any(name.endswith(".ldb") or name.startswith("MANIFEST-") for name in file_names):
                raise Refused("store.corrupt", f"{folder} holds tables but no CURRENT file")
            raise Refused("store.missing", f"no store in {folder}{unmounted(folder)}")


def _open(folder: Path, *, create: bool, write_buffer_bytes: int, cache_bytes: int, table_bytes: int) -> Any:
    """Open the store, first truncating any unwritten log tail that a power loss left."""
    with disk_errors.translate_disk_errors(folder):
        if (damaged_file := log_tail.damaged_length(folder)) is not None:
            raise Refused("store.corrupt", f"{damaged_file}: the length of a record is damaged")
    try:
        return _open_as_is(folder, create, write_buffer_bytes, cache_bytes, table_bytes)
    except Refused as refusal:
        if refusal.code != "store.corrupt":
            raise
        with disk_errors.translate_disk_errors(folder):
            if not log_tail.cut(folder):
                raise
    return _open_as_is(folder, create, write_buffer_bytes, cache_bytes, table_bytes)


def _open_as_is(folder: Path, create: bool, buffer_bytes: int, cache_bytes: int, table_bytes: int) -> Any:
    table_bytes = min(table_bytes, buffer_bytes)
    try:
        return engine.DB(
            str(folder),
            create_if_missing=create,
            error_if_exists=create,
            paranoid_checks=True,
            write_buffer_size=buffer_bytes,
            max_open_files=OPEN_FILES_MAX if table_bytes >= TABLE_FILE_BYTES else OPEN_FILES_MIN,
            lru_cache_size=cache_bytes,
            max_file_size=table_bytes,
            bloom_filter_bits=BLOOM_FILTER_BITS,
            compression=None,  # hashes, signatures and ciphertext do not compress
        )
    except engine.IOError as error:
        text = text_of(error)
        if (code := disk_errors.code_in(text)) is not None:
            raise Refused(code, f"{folder}: {text}") from None
        if f"lock {folder}" in text:
            raise Refused("store.locked", f"{folder}: {text}") from None
        raise Refused("store.corrupt", f"{folder}: {text}") from None
    except engine.Error as error:
        raise Refused("store.corrupt", f"{folder}: {text_of(error)}") from None


def text_of(error: Exception) -> str:
    """Return an error's message as text. The bindings raise errors with bytes."""
    return " ".join(
        part.decode("utf-8", "replace") if isinstance(part, bytes) else str(part) for part in error.args
    )


def _store_failure(folder: Path, activity: str, error: Exception) -> StoreFailed:
    text = text_of(error)
    code = disk_errors.code_in(text)
    if code is None:
        code = "store.corrupt"
        with suppress(OSError):
            (folder / DAMAGED_FILE).touch()
    return StoreFailed(code, f"the store in {folder} failed while {activity}: {text}")


def _closed_error(folder: Path) -> InvariantBroken:
    return InvariantBroken(f"the store in {folder} is closed")


def _seek_first_row(iterator: Any, prefix: bytes, start: bytes | None, *, reverse: bool) -> None:
    """Position a raw iterator at the first row of a scan, or outside the prefix if the scan is empty."""
    if not reverse:
        iterator.seek(max(prefix, start or b""))
        return
    end_key = prefix_end(prefix)
    if start is not None and (end_key is None or start < end_key):
        end_key = start + b"\0"
    if end_key is not None:
        iterator.seek(end_key)
    if end_key is not None and iterator.valid():
        iterator.prev()
    else:
        iterator.seek_to_last()


class _Handles(dict[int, Any]):
    """The open iterators and snapshots by identity."""

    __slots__ = ("_changed",)

    def __init__(self) -> None:
        super().__init__()
        self._changed = threading.Condition()

    def open(self, create: Callable[..., Any], **options: bool) -> Any:
        """Create and register a handle in one step, so that `wait_closed` cannot miss it."""
        with self._changed:
            handle = create(**options)
            self[id(handle)] = handle
        return handle

    def close(self, handle: Any) -> None:
        with self._changed:
            self.pop(id(handle), None)
            handle.close()
            self._changed.notify_all()

    def wait_closed(self, timeout_s: float) -> bool:
        """Wait for the handles that are open now, and return whether all of them were closed in time."""
        with self._changed:
            open_handles = self.copy()
            return self._changed.wait_for(lambda: self.keys().isdisjoint(open_handles), timeout_s)


class _LevelReader:
    """A reader for a LevelDB database or one of its snapshots, which have the same methods."""

    __slots__ = ("_close_guard", "_handles", "_source", "folder")

    def __init__(self, source: Any, folder: Path, close_guard: CloseGuard, handles: _Handles) -> None:
        self._source = source
        self._close_guard = close_guard
        self._handles = handles
        """The open iterators and snapshots, which must be closed before LevelDB."""
        self.folder = folder

    def get(self, key: bytes) -> bytes | None:
        try:
            with self._close_guard:
                value: bytes | None = self._source.get(key, verify_checksums=True)
        except GuardClosed:
            raise _closed_error(self.folder) from None
        except engine.Error as error:
            raise _store_failure(self.folder, "reading", error) from error
        return value

    def iterate(
        self, prefix: bytes, *, start: bytes | None = None, reverse: bool = False, limit: int | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        try:
            if limit == 1:  # This is a lookup. Like `get`, it holds nothing open once it has left the guard.
                with (
                    self._close_guard,
                    self._source.raw_iterator(verify_checksums=True, fill_cache=False) as iterator,
                ):
                    _seek_first_row(iterator, prefix, start, reverse=reverse)
                    row = iterator.item() if iterator.valid() else None
                if row is not None and row[0].startswith(prefix):
                    yield row
                return
            with self._close_guard:
                # Only the raw iterator always reports errors. The other mistakes a corrupt last block for the end.
                iterator = self._handles.open(
                    self._source.raw_iterator, verify_checksums=True, fill_cache=False
                )
            try:
                advance = iterator.prev if reverse else iterator.next
                for index in itertools.count() if limit is None else range(limit):
                    # Enter the guard per row, so that a slow reader does not block closing.
                    with self._close_guard:
                        if index:
                            advance()
                        else:
                            _seek_first_row(iterator, prefix, start, reverse=reverse)
                        row = iterator.item() if iterator.valid() else None
                    if row is None or not row[0].startswith(prefix):
                        return
                    yield row
            finally:
                self._release(iterator)
        except GuardClosed:
            raise _closed_error(self.folder) from None
        except engine.Error as error:
            raise _store_failure(self.folder, "reading", error) from error

    def _release(self, handle: Any) -> None:
        """Close an iterator or a snapshot, unless the store did so when it was closed."""
        try:
            with self._close_guard:
                self._handles.close(handle)
        except GuardClosed:
            pass


class LevelSnapshot(_LevelReader):
    """A LevelDB snapshot. The caller must close it, because it prevents LevelDB from discarding old values."""

    __slots__ = ()

    def close(self) -> None:
        self._release(self._source)

    def __enter__(self) -> LevelSnapshot:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


class LevelKV(_LevelReader):
    """A LevelDB key-value store in its own folder. Writes block and release the GIL, so call them from a thread."""

    __slots__ = ("_failure_code", "_folder_lock", "_write_lock")

    def __init__(
        self,
        folder: Path,
        *,
        create: bool = False,
        write_buffer_bytes: int = WRITE_BUFFER_BYTES,
        cache_bytes: int = BLOCK_CACHE_BYTES,
        table_bytes: int = TABLE_FILE_BYTES,
    ) -> None:
        """Open the store in `folder`, or create one with `create`. A small `write_buffer_bytes` or `table_bytes` gives
        small tables and fewer open files.

        Raises Refused `store.missing`, `store.exists` (when creating), `store.locked`, `store.corrupt`, and the
        codes of `runtime.disk_errors`.
        """
        _prepare_folder(folder, create=create)
        self._folder_lock = lock_folder(folder)
        try:
            source = _open(
                folder,
                create=create,
                write_buffer_bytes=write_buffer_bytes,
                cache_bytes=cache_bytes,
                table_bytes=table_bytes,
            )
        except Refused:
            os.close(self._folder_lock)
            raise
        super().__init__(source, folder, CloseGuard(), _Handles())
        self._write_lock = threading.Lock()
        self._failure_code = ""
        """The error code of the failure that stopped all writes."""

    def write(self, writes: Sequence[Write], *, sync: bool) -> None:
        with self._write_lock:
            if self._failure_code:
                raise StoreFailed(
                    self._failure_code, f"the store in {self.folder} rejects writes after an earlier failure"
                )
            try:
                with self._close_guard:
                    self._write(writes, sync)
            except GuardClosed:
                raise _closed_error(self.folder) from None
            except engine.Error as error:
                failure = _store_failure(self.folder, "writing", error)
                self._failure_code = failure.code
                raise failure from error

    def _write(self, writes: Sequence[Write], sync: bool) -> None:
        batch = self._source.write_batch(sync=sync)
        put, delete = batch.put, batch.delete
        for key, value in writes:
            if value is None:
                delete(key)
            else:
                put(key, value)
        batch.write()

    def snapshot(self) -> LevelSnapshot:
        try:
            with self._close_guard:
                source = self._handles.open(self._source.snapshot)
                return LevelSnapshot(source, self.folder, self._close_guard, self._handles)
        except GuardClosed:
            raise _closed_error(self.folder) from None

    def size_bytes(self, prefix: bytes) -> int:
        try:
            with self._close_guard:
                return int(self._source.approximate_size(prefix, prefix_end(prefix) or b"\xff" * 64))
        except GuardClosed:
            raise _closed_error(self.folder) from None

    def compact(self, prefix: bytes) -> None:
        try:
            with self._close_guard:
                self._source.compact_range(start=prefix, stop=prefix_end(prefix))
        except GuardClosed:
            raise _closed_error(self.folder) from None

    def purge(self, prefixes: Sequence[bytes]) -> bool:
        """Remove deleted data under these prefixes from LevelDB's files, in two compaction passes.

        LevelDB does not rewrite a bottom-level table that holds both a row and its deletion, so new deletion markers
        above it force the rewrite.
        """
        # An older snapshot would keep the deleted rows alive.
        if not self._handles.wait_closed(PURGE_WAIT_S):
            return False
        for _ in range(PURGE_PASSES):
            deletion_markers = [
                (marker_key, None) for prefix in prefixes for marker_key in (prefix, prefix + PURGE_MARK)
            ]
            self.write(deletion_markers, sync=False)
            for prefix in prefixes:
                self.compact(prefix)
        # A reader that began meanwhile keeps old files, which LevelDB deletes at its next compaction.
        if not self._handles.wait_closed(PURGE_WAIT_S):
            return False
        self.compact(PURGE_MARK)
        return True

    def check(self) -> int:
        """Read the whole store, verify every checksum, and return the number of keys.

        Raises Refused `store.corrupt`.
        """
        count = 0
        try:
            for _ in self.iterate(b""):
                count += 1
        except InvariantBroken as error:
            raise disk_errors.damage(error) from error
        return count

    def close(self) -> None:
        """Wait for active reads and writes, then close. Later calls raise an error."""
        self._close_guard.close()
        for handle in self._handles.values():
            handle.close()
        self._handles.clear()
        self._source.close()
        if self._folder_lock >= 0:
            _restore_ownership(self.folder)
            os.close(self._folder_lock)
            self._folder_lock = -1
