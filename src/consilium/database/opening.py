"""Find an institution's database, and create it only if the institution has never had one."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from pathlib import Path

from consilium.client.wallet import Wallet
from consilium.config.layout import CONFIG_FILE, node_config
from consilium.config.loader import Config
from consilium.database import catalog, erased_patients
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
    main_store, key_backend = backends_of(config, config.database.url)
    return _open(main_store, key_backend, config.folder, owner_secret_of(wallet), config, wallet)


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
    if files.is_file(path.parent / CONFIG_FILE):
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
    password_file = config.database.password_file
    password = files.read_secret(config.folder / password_file) if password_file else ""
    return PostgresqlBackend(url, password), PostgresqlBackend(url, password, KEYS_SCHEMA)


def _open_standalone(folder: Path, wallet: Wallet | None) -> Database:
    key_file = folder / "key"
    with _disk_errors(folder):
        folder.mkdir(0o700, exist_ok=True)
        with files.exclusive_folder_lock(folder):
            if not files.exists(key_file) and not files.exists(folder / KEYS_FILE):
                files.create_token(key_file)
    main_store, key_backend = SqliteBackend(folder / DATA_FILE), SqliteBackend(folder / KEYS_FILE)
    return _open(main_store, key_backend, folder, files.load_token(key_file).encode(), None, wallet)


def _open(
    main_store: Backend,
    key_backend: Backend,
    folder: Path,
    secret: bytes,
    config: Config | None,
    wallet: Wallet | None,
) -> Database:
    id_file, owner = folder / ID_FILE, None if config is None else wallet
    with ExitStack() as on_failure, _disk_errors(folder):
        on_failure.callback(main_store.close)
        on_failure.callback(key_backend.close)
        with nullcontext() if files.exists(id_file) else files.exclusive_folder_lock(folder):
            expected_id = (
                id_file.read_text(encoding="ascii", errors="replace").strip()
                if files.exists(id_file)
                else None
            )
            if not main_store.has_table(IDENTITY.name):
                if expected_id is not None:
                    raise Refused(
                        "database.missing", f"{main_store.name} has no data, although {id_file} exists"
                    )
                _create(main_store, key_backend, secret, owner)
            if not key_backend.has_table(DATABASE_KEY.name):
                raise Refused("database.missing", f"{key_backend.name} has no key store")
            key_store = KeyStore(key_backend, secret, owner)
            _require_identity(main_store, key_store.database_id, expected_id)
            if key_store.has_old_wrapping:
                key_store.rewrap()
            if expected_id is None:
                files.write_atomically(id_file, f"{key_store.database_id}\n".encode())
        database = Database(main_store, key_store, folder, config, wallet)
        database.prepare(CORE)
        _prepare_erased_patients(database)
        on_failure.pop_all()
    return database


def _create(main_store: Backend, key_backend: Backend, secret: bytes, owner: Wallet | None) -> None:
    create_key_store(key_backend, secret, owner)
    database_id = KeyStore(key_backend, secret, owner).database_id
    main_store.create()
    with main_store.transaction(write=True) as connection:
        catalog.create_tables(connection, CORE.metadata)
        connection.execute(main_store.insert(IDENTITY).on_conflict_do_nothing(), {"id": database_id})


def _require_identity(main_store: Backend, key_store_id: str, expected_id: str | None) -> None:
    with main_store.connection() as connection:
        identity_row = connection.execute(IDENTITY.select()).first()
    if identity_row is None or identity_row.id != key_store_id:
        raise Refused("database.foreign", f"{main_store.name}: the key store belongs to another database")
    if expected_id not in (None, identity_row.id):
        raise Refused("database.foreign", f"{main_store.name} is not the database that {ID_FILE} names")
    if identity_row.moved_to:
        raise Refused(
            "database.foreign",
            f"{main_store.name} has been copied to {identity_row.moved_to}; "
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


def _prepare_erased_patients(database: Database) -> None:
    """Create the list of erased patients, and add those whom an earlier release has erased."""
    database.prepare(erased_patients.SCHEMA)
    with database.read() as transaction:
        is_complete = erased_patients.is_complete(transaction)
    if not is_complete:
        with database.write() as transaction:
            erased_patients.add_unlisted(transaction)
