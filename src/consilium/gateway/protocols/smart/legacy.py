"""Import an earlier release's clients, logins, browser keys and ID token key."""

from __future__ import annotations

import sqlite3
from collections import defaultdict
from pathlib import Path
from typing import Final

import msgspec
from joserfc.errors import JoseError
from joserfc.jwk import RSAKey

from consilium.config.loader import Config
from consilium.database import DatabaseTransaction, read_sqlite
from consilium.gateway.protocols.smart import store
from consilium.gateway.protocols.smart.browser_sessions import Screen, save_browser_key
from consilium.gateway.protocols.smart.client_registry import save_client
from consilium.gateway.protocols.smart.clients import Client
from consilium.gateway.protocols.smart.schema import ASSERTIONS
from consilium.gateway.protocols.smart.signing_key import save_signing_key
from consilium.gateway.shared.state.legacy import endpoint_paths, require_stopped
from consilium.ledger.errors import Refused
from consilium.runtime.files import read_bounded

JSON_BYTES_MAX: Final = 8 * 1024 * 1024


class _ClientsFile(msgspec.Struct, forbid_unknown_fields=True):
    clients: list[Client] = []


def paths(config: Config) -> list[Path]:
    """Return the paths at which an earlier release may have left its login files."""
    return endpoint_paths(config, *_LOADERS)


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import one of an earlier release's login files into the database."""
    require_stopped(path)
    _LOADERS[path.name](transaction, path)


def _load_clients(transaction: DatabaseTransaction, path: Path) -> None:
    for client in msgspec.json.decode(read_bounded(path, JSON_BYTES_MAX), type=_ClientsFile).clients:
        if not save_client(transaction, client):
            raise Refused("smart.client_exists", client.id)


def _load_browser_keys(transaction: DatabaseTransaction, path: Path) -> None:
    for browser_key in msgspec.json.decode(read_bounded(path, JSON_BYTES_MAX), type=list[Screen]):
        save_browser_key(transaction, browser_key)


def _load_signing_key(transaction: DatabaseTransaction, path: Path) -> None:
    try:
        key = RSAKey.import_key(msgspec.json.decode(read_bounded(path, JSON_BYTES_MAX)))
    except JoseError, ValueError, TypeError:
        raise Refused("config.malformed_secret", "expected an RSA key as a JWK") from None
    save_signing_key(transaction, key)


def _load_logins(transaction: DatabaseTransaction, path: Path) -> None:
    try:
        with read_sqlite(path) as legacy_db:
            if legacy_db.execute("SELECT 1 FROM sqlite_master").fetchone():
                _copy_logins(transaction, legacy_db)
    except sqlite3.Error as error:
        raise Refused("smart.store_unusable", str(error)) from None


def _copy_logins(transaction: DatabaseTransaction, legacy_db: sqlite3.Connection) -> None:
    for row in legacy_db.execute("SELECT subject, practitioner, name, sealed FROM staff"):
        store.save_person(transaction, store.Person(*row))
    for row in legacy_db.execute("SELECT key, practitioner, sealed, until_ms FROM shift"):
        store.save_shift(transaction, store.Shift(*row))
    token_rows_by_grant = defaultdict(list)
    for row in legacy_db.execute("SELECT granted, digest, kind, scope, since_ms, until_ms, used FROM token"):
        token_rows_by_grant[row["granted"]].append(row)
    columns = "id, client, practitioner, scope, patient, until_ms, subject, name, login, browser"
    for row in legacy_db.execute(f"SELECT {columns} FROM granted ORDER BY rowid"):
        grant = store.Grant(*row)
        grant_tokens = [
            store.Token(digest, grant, kind, scope, since_ms, until_ms, bool(is_used))
            for _, digest, kind, scope, since_ms, until_ms, is_used in token_rows_by_grant[grant.id]
        ]
        store.save_tokens(transaction, grant, grant_tokens)
    for digest, until_ms in legacy_db.execute("SELECT digest, until_ms FROM seen"):
        assertion_hash = store.lookup(transaction.database, "assertion", digest)
        transaction.upsert(ASSERTIONS, {"digest": assertion_hash, "until_ms": until_ms})


_LOADERS: Final = {
    "clients.json": _load_clients,
    "logins.sqlite": _load_logins,
    "screens.json": _load_browser_keys,
    "id-tokens.jwk": _load_signing_key,
}
