"""The vault's store after a power loss, or any other damage: opened with whatever is left of it.

No other store is ever repaired, because a repaired one may have lost rows in silence. Here that does no harm. Every
envelope proves itself by its digest; what is missing comes from the other institutions that keep it; and what was
erased is known to the chain. So what is left is taken up, made consistent, and compared with the chain from its
beginning, as the vault of a node that was restored from a backup is.

LevelDB's repair may bring back old versions of rows, until all tables are written anew.
"""

from __future__ import annotations

import shutil
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from consilium.ledger.errors import Refused, StoreFailed
from consilium.runtime import disk_errors
from consilium.runtime.locks import folder_lock
from consilium.storage import engine, schema
from consilium.storage.kv import KeyValue, Write
from consilium.storage.leveldb import DAMAGED_FILE, LevelKV, text_of
from consilium.storage.vault.port import Totals
from consilium.storage.vault.rows import row_in, totals_write

SALVAGED_FILE: Final = "salvaged"
"""In the store's folder, from before anything is changed until the rows are consistent again."""
LOST_FOLDER: Final = "lost"
"""Where LevelDB's repair leaves what it could not read. It may hold what was erased, so it goes."""


def open_vault(folder: Path, *, write_buffer_bytes: int) -> LevelKV:
    """The vault's store. Raises Refused as `LevelKV`, but `store.corrupt` only where nothing can be read at all."""
    salvaged, damaged = folder / SALVAGED_FILE, folder / DAMAGED_FILE
    store = None if damaged.exists() else _sound(folder, write_buffer_bytes)
    if store is not None and not salvaged.exists():
        return store
    with disk_errors.told(folder):
        salvaged.touch()
    if store is None:
        _repair(folder)
        store = LevelKV(folder, write_buffer_bytes=write_buffer_bytes)
    try:
        store.compact(b"")
        make_consistent(store)
        with disk_errors.told(folder):
            damaged.unlink(missing_ok=True)
            salvaged.unlink()
    except BaseException:
        store.close()
        raise
    return store


def _sound(folder: Path, write_buffer_bytes: int) -> LevelKV | None:
    """The store, where it opens and gives what is read of it at every start."""
    store = None
    try:
        store = LevelKV(folder, write_buffer_bytes=write_buffer_bytes)
        if store.get(schema.FORMAT) is not None:
            broken_off = [schema.PIECE + key[1:] for key, _ in store.iterate(schema.RECEIVING)]
            for kind in (*broken_off, schema.ERASURE_OWED, schema.VAULT_TOTALS, schema.ANCHORS_SEEN):
                deque(store.iterate(kind), maxlen=0)
            return store
    except (Refused, StoreFailed) as failed:
        if failed.code != "store.corrupt":
            if store is not None:
                store.close()
            raise
    if store is not None:
        store.close()
    return None


def _repair(folder: Path) -> None:
    with folder_lock(folder):
        try:
            engine.repair(str(folder), paranoid_checks=True, compression=None)
        except engine.Error as error:
            text = text_of(error)
            raise Refused(disk_errors.code_in(text) or "store.corrupt", f"{folder}: {text}") from None
        shutil.rmtree(folder / LOST_FOLDER, ignore_errors=True)


def make_consistent(store: KeyValue) -> None:
    """Let the rows that are left fit each other: nothing erased is there, sizes are counted anew, no piece is without
    its envelope, and the chain is followed from its beginning."""
    if store.get(schema.FORMAT) is None:
        store.write([(schema.FORMAT, schema.format_bytes(schema.VAULT_FORMAT))], sync=True)
    for key, _ in store.iterate(schema.TOMBSTONE):
        digest = key[1:]
        if store.get(schema.ENVELOPE_SIZE + digest) is not None or store.get(schema.ENVELOPE + digest):
            gone: list[Write] = [(schema.ENVELOPE_SIZE + digest, None), (schema.ENVELOPE + digest, None)]
            store.write([*gone, (schema.DELETED + schema.ENVELOPE + digest, b"")], sync=False)
    count = size = 0
    streams = set()
    for _, raw in store.iterate(schema.ENVELOPE_SIZE):
        row = row_in(raw)
        count, size = count + 1, size + row.size
        streams.add(row.stream)
    for stream in _streams(store):
        if stream not in streams:
            store.write(
                [(schema.RECEIVING + stream, b"")], sync=False
            )  # the vault forgets these when it opens
    store.write([totals_write(Totals(count, size)), (schema.ANCHORS_SEEN, None)], sync=True)


def _streams(store: KeyValue) -> Iterator[bytes]:
    """The ids that there are pieces of: one row of each is read."""
    start = schema.PIECE
    while found := list(store.iterate(schema.PIECE, start=start, limit=1)):
        stream = found[0][0][1:9]
        yield stream
        start = schema.PIECE + stream + b"\xff" * 5
