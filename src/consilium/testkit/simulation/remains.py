"""Everything that an institution can still read in its stores and backups, with all the keys that it holds."""

from __future__ import annotations

import sqlite3
import zlib
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final

import msgspec
import sqlalchemy as sa

from consilium.appkit import plugins
from consilium.database import Database, catalog, open_database
from consilium.database.keys import PATIENT_KEYS, key_id_of
from consilium.database.layout import DATA_FILE
from consilium.database.schema import PATIENT
from consilium.ledger.crypto import DIGEST_BYTES
from consilium.ledger.errors import Refused
from consilium.node.backup.key_store import KeyPart, KeyRows
from consilium.node.backup.keys import load_recovery_key
from consilium.node.backup.repository import KEYS, open_repository
from consilium.node.stores import disk
from consilium.node.stores.encryption import ROWS_BY_STORE, VAULT, cipher_of, with_encryption
from consilium.storage.kv import KeyValue
from consilium.storage.vault.cipher import MAGIC
from consilium.testkit.simulation.declarations import ERASED, Violation
from consilium.testkit.simulation.network import Institution

LOADED_FOLDERS: Final = {disk.CHAIN_FOLDER, disk.VAULT_FOLDER, disk.SHARES_FOLDER}
"""A running node has these stores in memory, so their files are out of date."""
PLAIN_DECODERS: Final[tuple[Callable[[bytes], object], ...]] = (msgspec.msgpack.decode, zlib.decompress)


def decrypted_store(institution: Institution, name: str) -> KeyValue:
    """Return a running node's chain, vault or share store, without its encryption at rest."""
    store = institution.disk.stores[name]
    return with_encryption(store, institution.wallet, name) if name in ROWS_BY_STORE else store


def in_stores(institution: Institution) -> Iterator[tuple[str, bytes]]:
    """Yield the name and the content of each store, file and decrypted table."""
    for name in institution.disk.stores:
        store = decrypted_store(institution, name)
        yield f"{institution.name}'s {name} store", b"\n".join(value for _, value in store.iterate(b""))
    with open_database(institution.config(), institution.wallet) as database:
        for path in _files(institution.folder):
            if path.name == DATA_FILE:
                for table, rows in _tables(path):
                    yield f"{institution.name}'s table {table}", b"\n".join(_expand(rows, database, set()))
            # Closing any descriptor of an SQLite file would release this process's locks on it.
            elif ".sqlite" not in path.name and not LOADED_FOLDERS & set(path.parts):
                yield f"{institution.name}'s file {path.name}", path.read_bytes()


def tables_with_erased_owners(institution: Institution) -> Iterator[str]:
    """Yield the name of each table that has a row which it would refuse, because the row's patient is erased."""
    with open_database(institution.config(), institution.wallet) as database, database.read() as transaction:
        tables = {table.name: table for schema in plugins.schemas() for table in schema.tables}
        for name in sorted(catalog.existing_tables(transaction.connection, tables)):
            if PATIENT in (table := tables[name]).c:
                owners = transaction.execute(sa.select(table.c[PATIENT]).distinct()).scalars().all()
                if not all(transaction.admits(table, owner) for owner in owners):
                    yield name


def in_backups(institution: Institution, recovery_key: Path) -> Iterator[tuple[str, bytes]]:
    """Yield the name and the decrypted content of each object at the backup target.

    Raises Violation if the target has a key that the institution has destroyed.
    """
    config, keys = institution.config(), load_recovery_key(recovery_key)
    target = Path(config.backup.target)
    with open_database(config, institution.wallet) as database, open_repository(config, keys) as repository:
        for name in repository.target.names(KEYS):
            rows = repository.unseal(repository.read(name, KeyPart).sealed, KeyRows)
            if any(database.keys.by_id(row["id"]) is None for row in rows.get(PATIENT_KEYS.name, ())):
                raise Violation(ERASED, f"{institution.name}'s backup {name} has a destroyed key")
        seen_values: set[bytes] = set()
        for path in _files(target):
            name = path.relative_to(target).as_posix()
            value = repository.read(name, msgspec.Raw)
            yield (
                f"{institution.name}'s backup {name}",
                b"\n".join(_expand(bytes(value), database, seen_values, keys.decrypt)),
            )


def _files(folder: Path) -> list[Path]:
    return sorted(path for path in folder.rglob("*") if path.is_file())


def _tables(path: Path) -> Iterator[tuple[str, list[Any]]]:
    with closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as connection:
        for (name,) in connection.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall():
            yield name, connection.execute(f'SELECT * FROM "{name}"').fetchall()


def _expand(
    value: object, database: Database, seen_values: set[bytes], *decoders: Callable[[bytes], object]
) -> Iterator[bytes]:
    """Yield the new bytes in a value, and everything that can be decoded, decompressed or decrypted from them."""

    def decrypt(ciphertext: bytes) -> bytes | None:
        key = database.keys.by_id(key_id_of(ciphertext))
        return None if key is None else key.decrypt(ciphertext)

    match value:
        case [bytes(row_key), bytes(stored)] if stored.startswith(MAGIC) and database.wallet is not None:
            yield cipher_of(database.wallet, VAULT).decrypt_unverified(row_key, stored)
    if isinstance(value, dict):
        value = list(value.items())
    if isinstance(value, list | tuple):
        for element in value:
            yield from _expand(element, database, seen_values, *decoders)
    elif isinstance(value, str):
        yield value.encode()
    elif isinstance(value, bytes) and value not in seen_values:
        seen_values.add(value)
        yield value
        for decode in (*PLAIN_DECODERS, decrypt, *decoders) if len(value) > DIGEST_BYTES else ():
            with suppress(ValueError, TypeError, zlib.error, Refused):
                unused_decoders = () if decode in decoders else decoders  # A backup seals its content once.
                yield from _expand(decode(value), database, seen_values, *unused_decoders)
