"""Find an institution's database, and create it only if the institution has never had one."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from pathlib import Path

from consilium.client.wallet import Wallet
from consilium.config.layout import CONFIG_FILE, node_config
from consilium.config.loader import Config
from consilium.database.backends import KEYS_SCHEMA, Backend, PostgresqlBackend, SqliteBackend
from consilium.database.connection import Database
from consilium.database.keys import DATABASE_KEY, KeyStore, create_key_store, owner_secret_of
from consilium.database.layout import DATA_FILE, FOLDER, ID_FILE, KEYS_FILE
from consilium.database.schema import CORE, IDENTITY, StoreSchema
from consilium.ledger.errors import Refused
from consilium.runtime import disk_errors, files


def open_database(config: Config, wallet: Wallet) -> Database:
    """Open the database that a node's or gateway's configuration names, with the institution's wallet. This blocks.

    Raises:
        Refused: `database.*` or `config.*`.
    """
    data, keys = backends_of(config, config.database.url)
    return _open(data, keys, config.folder, owner_secret_of(wallet), config, wallet)


def open_at(
    path: Path, schema: StoreSchema, wallet: Wallet | None = None, legacy_paths: Iterable[Path] | None = None
) -> Database:
    """Open the database for a store that a caller names by its path in an earlier release, and prepare the store.

    If the path is directly in a node's folder, this is the institution's database, and the wallet defaults to the
    node's. Any other path gets an SQLite database of its own in the folder `<path>.database`, which a key file in
    that folder protects. An earlier release's files at `legacy_paths`, or else its file at the path, are imported. This
    call blocks.

    Raises:
        Refused: `database.*`, `config.*` or `wallet.*`.
    """
    if (path.parent / CONFIG_FILE).is_file():
        from consilium.config.institution_wallet import open_wallet

        config = node_config(path.parent)
        database = open_database(config, wallet or open_wallet(config))
    else:
        database = _open_standalone(path.with_name(f"{path.name}.{FOLDER}"), wallet)
    with ExitStack() as on_failure:
        on_failure.enter_context(database)
        database.prepare(schema, [path] if legacy_paths is None else legacy_paths)
        on_failure.pop_all()
    return database


def backends_of(config: Config, url: str) -> tuple[Backend, Backend]:
    """Return the backends of the data and the key store at a PostgreSQL URL, or in the node's folder if it is empty."""
    if not url:
        folder = config.folder / FOLDER
        return SqliteBackend(folder / DATA_FILE), SqliteBackend(folder / KEYS_FILE)
    named = config.database.password_file
    password = files.read_secret(config.folder / named) if named else ""
    return PostgresqlBackend(url, password), PostgresqlBackend(url, password, KEYS_SCHEMA)


def _open_standalone(folder: Path, wallet: Wallet | None) -> Database:
    key_file = folder / "key"
    with _disk_errors(folder):
        folder.mkdir(0o700, exist_ok=True)
        with files.exclusive_folder_lock(folder):
            if not key_file.exists() and not (folder / KEYS_FILE).exists():
                files.create_token(key_file)
    data, keys = SqliteBackend(folder / DATA_FILE), SqliteBackend(folder / KEYS_FILE)
    return _open(data, keys, folder, files.load_token(key_file).encode(), None, wallet)


def _open(
    data: Backend, keys: Backend, folder: Path, secret: bytes, config: Config | None, wallet: Wallet | None
) -> Database:
    id_file = folder / ID_FILE
    with ExitStack() as on_failure, _disk_errors(folder):
        on_failure.callback(data.close)
        on_failure.callback(keys.close)
        with nullcontext() if id_file.exists() else files.exclusive_folder_lock(folder):
            expected = (
                id_file.read_text(encoding="ascii", errors="replace").strip() if id_file.exists() else None
            )
            if not data.has_table(IDENTITY.name):
                if expected is not None:
                    raise Refused("database.missing", f"{data.name} has no data, although {id_file} exists")
                _create(data, keys, secret)
            if not keys.has_table(DATABASE_KEY.name):
                raise Refused("database.missing", f"{keys.name} has no key store")
            key_store = KeyStore(keys, secret, None if config is None else wallet)
            _require_identity(data, key_store.database_id, expected)
            if expected is None:
                files.write_atomically(id_file, f"{key_store.database_id}\n".encode())
        database = Database(data, key_store, folder, config, wallet)
        database.prepare(CORE)
        on_failure.pop_all()
    return database


def _create(data: Backend, keys: Backend, secret: bytes) -> None:
    create_key_store(keys, secret)
    database_id = KeyStore(keys, secret).database_id
    data.create()
    with data.transaction(write=True) as connection:
        CORE.metadata.create_all(connection)
        connection.execute(data.insert(IDENTITY).on_conflict_do_nothing(), {"id": database_id})


def _require_identity(data: Backend, of_keys: str, expected: str | None) -> None:
    with data.connection() as connection:
        identity = connection.execute(IDENTITY.select()).first()
    if identity is None or identity.id != of_keys:
        raise Refused("database.foreign", f"{data.name}: the key store belongs to another database")
    if expected not in (None, identity.id):
        raise Refused("database.foreign", f"{data.name} is not the database that {ID_FILE} names")
    if identity.moved_to:
        raise Refused(
            "database.foreign",
            f"{data.name} has been copied to {identity.moved_to}; "
            "if `consilium database copy` did not finish, run it again",
        )


@contextmanager
def _disk_errors(folder: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise disk_errors.refusal_of(error, folder) or Refused(
            "database.unreachable", f"{error.filename or folder}: {error.strerror}"
        ) from None
