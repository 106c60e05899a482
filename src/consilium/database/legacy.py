"""Move an earlier release's files into the database, and destroy them.

A store's legacy module defines two functions:

- `paths(config) -> Iterable[Path]` names the files or folders that may exist. Each is destroyed after its import.
- `load(transaction, path) -> None` imports one of them completely, or raises an exception.

The transaction that imports a path also marks it as imported. After a crash, a marked path is only destroyed and an
unmarked one is imported, so every file is imported exactly once.
"""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from importlib import import_module
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Final

from consilium.config.backup_status import RESTORED_FILE
from consilium.database.errors import CODES
from consilium.database.schema import IMPORTED_FILES, StoreSchema
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.runtime.files import (
    exclusive_folder_lock,
    exists,
    files_below,
    is_dir,
    is_file,
    sync_folder,
    write_atomically,
)

if TYPE_CHECKING:
    from consilium.config.loader import Config
    from consilium.database.database_port import DatabasePort
    from consilium.database.transaction import BaseTransaction

PATHS_PER_TRANSACTION: Final = 256
OVERWRITE_CHUNK_BYTES: Final = 1024 * 1024
_MARKS: Final = IMPORTED_FILES.select()
_SQLITE_COMPANIONS: Final = ("-wal", "-shm", "-journal")


@contextmanager
def read_sqlite(path: Path, version_max: int = 0) -> Iterator[sqlite3.Connection]:
    """Yield a connection to an earlier release's SQLite file, whose rows can be indexed by column name.

    Raises:
        Refused: `codec.newer_version` if the file's `user_version` is above `version_max`.
        sqlite3.Error: If the file is corrupt, or another process has it open.
    """
    with closing(sqlite3.connect(f"{path.resolve().as_uri()}?mode=rw", uri=True, timeout=0)) as connection:
        connection.execute("PRAGMA locking_mode = EXCLUSIVE")
        connection.execute("BEGIN EXCLUSIVE")
        codec.require_known(str(path), connection.execute("PRAGMA user_version").fetchone()[0], version_max)
        connection.row_factory = sqlite3.Row
        yield connection


def import_files(database: DatabasePort, schema: StoreSchema, paths: Iterable[Path] | None) -> int:
    """Import and destroy those of a store's files that exist, and return their number.

    Raises:
        Refused: `database.not_migrated`.
    """
    if schema.legacy is None or (paths is None and database.config is None):
        return 0
    count = 0
    _unmark_destroyed(database)
    module = import_module(schema.legacy)
    existing_paths = (
        path for path in (module.paths(database.config) if paths is None else paths) if exists(path)
    )
    while batch := list(islice(existing_paths, PATHS_PER_TRANSACTION)):
        with exclusive_folder_lock(database.folder):
            batch = [path for path in batch if exists(path)]  # Another process may have been faster.
            _request_erasures(database)
            with database.write() as transaction, transaction.admitting_erased():
                for path in batch:
                    if _mark_imported(transaction, path):
                        with _import_errors(path):
                            if is_dir(path):  # The import must not skip a folder that it cannot list.
                                list(files_below(path))
                            module.load(transaction, path)
            _request_erasures(database)  # The node may have answered the first request before the commit.
            for path in batch:
                destroy(path)
            for folder in {path.parent for path in batch if exists(path.parent)}:
                sync_folder(folder)
        _unmark_destroyed(database)
        count += len(batch)
    return count


def waiting_files(config: Config, schemas: Iterable[StoreSchema]) -> Iterator[Path]:
    """Yield one file of each store whose earlier files have not been imported."""
    for schema in schemas:
        if schema.legacy is not None:
            yield from islice(
                (path for path in import_module(schema.legacy).paths(config) if exists(path)), 1
            )


def _request_erasures(database: DatabasePort) -> None:
    """Ask the node to apply the ledger's erasures again, because the files can hold patients whom it has erased."""
    if database.config is not None and exists(database.config.data_dir):
        write_atomically(database.config.data_dir / RESTORED_FILE, b"")


def destroy(path: Path) -> None:
    """Overwrite and delete a file with SQLite's companion files, or a folder with all its contents.

    A file that has another hard link is only deleted, because the link may be an operator's backup.
    """
    if path.is_symlink():
        destroy(path.resolve())
        path.unlink()
    elif is_dir(path):
        for entry in list(path.iterdir()):
            if entry.is_symlink():
                entry.unlink()
            else:
                destroy(entry)
        if not path.is_mount():
            path.rmdir()
    else:
        # The file itself goes last, because its presence makes the next start finish the work.
        for file in (*(path.with_name(path.name + ending) for ending in _SQLITE_COMPANIONS), path):
            if is_file(file):
                _overwrite(file)
                file.unlink()


def _overwrite(file: Path) -> None:
    status = file.stat()
    if status.st_nlink > 1:
        return
    file.chmod(0o600)
    with file.open("r+b") as stream:
        for start in range(0, status.st_size, OVERWRITE_CHUNK_BYTES):
            stream.write(bytes(min(OVERWRITE_CHUNK_BYTES, status.st_size - start)))
        stream.flush()
        os.fsync(stream.fileno())


def _mark_imported(transaction: BaseTransaction, path: Path) -> bool:
    """Mark a path as imported. Return False if it was marked before."""
    encoded_path = os.fsencode(os.path.relpath(path, transaction.database.folder))
    row = {
        "mark": transaction.database.lookup("imported file", encoded_path),
        "path": transaction.encrypt(None, encoded_path),
    }
    return bool(transaction.insert_new(IMPORTED_FILES, row))


def _unmark_destroyed(database: DatabasePort) -> None:
    """Remove the marks of destroyed paths, so that a new file at such a path is imported."""
    with database.read() as transaction:
        rows = transaction.execute(_MARKS).all()
        paths_by_hash = {
            row.mark: database.folder / os.fsdecode(transaction.decrypt(row.path)) for row in rows
        }
    if stale_hashes := [path_hash for path_hash, path in paths_by_hash.items() if not exists(path)]:
        with database.write() as transaction:
            transaction.execute(IMPORTED_FILES.delete().where(IMPORTED_FILES.c.mark.in_(stale_hashes)))


@contextmanager
def _import_errors(path: Path) -> Iterator[None]:
    try:
        yield
    except (OSError, sqlite3.Error, ValueError, KeyError) as error:
        raise Refused("database.not_migrated", f"{path}: {error}") from error
    except Refused as refusal:
        if refusal.code in CODES or refusal.code == "codec.newer_version":
            raise
        raise Refused("database.not_migrated", f"{path}: {refusal}") from refusal
