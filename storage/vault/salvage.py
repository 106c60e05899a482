"""Repair the vault's store after a power loss or other damage.

No other store is repaired, because repair can silently lose rows. That is safe here: each envelope is verified by
its digest, other institutions supply missing ones, and the chain records erasures. The surviving data is made
consistent and reconciled with the whole chain, as after a restore.

LevelDB's repair may bring back old versions of rows until all tables are rewritten.
"""

from __future__ import annotations

import shutil
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from consilium.ledger.errors import Refused, StoreFailed
from consilium.runtime import disk_errors
from consilium.runtime.files import exists
from consilium.runtime.locks import folder_lock
from consilium.storage import engine, schema
from consilium.storage.kv import KeyValue, Write
from consilium.storage.leveldb import DAMAGED_FILE, LevelKV, text_of
from consilium.storage.vault.encrypted import RESTART_MIGRATION
from consilium.storage.vault.port import Totals
from consilium.storage.vault.rows import row_in, totals_write
from consilium.storage.vault.streams import TABLE_BYTES

SALVAGED_FILE: Final = "salvaged"
"""A marker file that exists from the start of a salvage until the rows are consistent."""
LOST_FOLDER: Final = "lost"
"""The folder in which LevelDB's repair leaves unreadable data. It is deleted, because it may hold erased data."""


def open_vault(folder: Path, *, write_buffer_bytes: int) -> LevelKV:
    """Open the vault's store, repairing it if necessary.

    Raises Refused like `LevelKV`, but `store.corrupt` only if nothing is readable.
    """
    salvage_marker, damage_marker = folder / SALVAGED_FILE, folder / DAMAGED_FILE
    store = None if exists(damage_marker) else _open_if_intact(folder, write_buffer_bytes)
    if store is not None and not exists(salvage_marker):
        return store
    with disk_errors.translate_disk_errors(folder):
        salvage_marker.touch()
    if store is None:
        _repair(folder)
        store = LevelKV(folder, write_buffer_bytes=write_buffer_bytes, table_bytes=TABLE_BYTES)
    try:
        store.compact(b"")
        make_consistent(store)
        with disk_errors.translate_disk_errors(folder):
            damage_marker.unlink(missing_ok=True)
            salvage_marker.unlink()
    except BaseException:
        store.close()
        raise
    return store


def _open_if_intact(folder: Path, write_buffer_bytes: int) -> LevelKV | None:
    """Return the store if it opens and its startup rows are readable, and otherwise None."""
    store = None
    try:
        store = LevelKV(folder, write_buffer_bytes=write_buffer_bytes, table_bytes=TABLE_BYTES)
        if store.get(schema.FORMAT) is not None:
            unfinished_prefixes = [schema.PIECE + key[1:] for key, _ in store.iterate(schema.RECEIVING)]
            for key_prefix in (
                *unfinished_prefixes,
                schema.STORAGE_KEY,
                schema.ENCRYPTED_UNTIL,
                schema.ERASURE_OWED,
                schema.ERASURE_UNFINISHED,
                schema.ERASURE_WITHHELD,
                schema.ERASURES_SCANNED,
                schema.VAULT_TOTALS,
                schema.ANCHORS_SEEN,
            ):
                deque(store.iterate(key_prefix), maxlen=0)
            return store
    except (Refused, StoreFailed) as error:
        if error.code != "store.corrupt":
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
    """Make the surviving rows consistent: delete erased envelopes, recount totals, mark orphaned chunks, and reset the
    chain cursor.
    """
    if store.get(schema.FORMAT) is None:
        store.write([(schema.FORMAT, schema.format_bytes(schema.VAULT_FORMAT))], sync=True)
    for key, _ in store.iterate(schema.TOMBSTONE):
        digest = key[1:]
        if store.get(schema.ENVELOPE_SIZE + digest) is not None or store.get(schema.ENVELOPE + digest):
            deletions: list[Write] = [(schema.ENVELOPE_SIZE + digest, None), (schema.ENVELOPE + digest, None)]
            store.write([*deletions, (schema.DELETED + schema.ENVELOPE + digest, b"")], sync=False)
    envelope_count = size_bytes = 0
    referenced_stream_ids = set()
    for _, raw in store.iterate(schema.ENVELOPE_SIZE):
        row = row_in(raw)
        envelope_count, size_bytes = envelope_count + 1, size_bytes + row.size
        referenced_stream_ids.add(row.stream)
    for stream_id in _streams(store):
        if stream_id not in referenced_stream_ids:
            store.write(
                [(schema.RECEIVING + stream_id, b"")], sync=False
            )  # The vault deletes these when it opens.
    store.write(RESTART_MIGRATION, sync=False)
    store.write([totals_write(Totals(envelope_count, size_bytes)), (schema.ANCHORS_SEEN, None)], sync=True)


def _streams(store: KeyValue) -> Iterator[bytes]:
    """Yield the ids of the streams that have chunks, reading one row of each."""
    start_key = schema.PIECE
    while rows := list(store.iterate(schema.PIECE, start=start_key, limit=1)):
        stream_id = rows[0][0][1:9]
        yield stream_id
        start_key = schema.PIECE + stream_id + b"\xff" * 5
