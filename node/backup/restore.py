"""Restore an institution, or one of its stores, from a backup and the recovery key.

A restore never overwrites data, and a failed one removes what it wrote. The configuration file gets its name last, so
a node cannot start from an unfinished restore. The node applies the ledger's later erasures when it catches up.
"""

from __future__ import annotations

import shutil
from collections.abc import Collection, Mapping
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any, Final

import sqlalchemy as sa

from consilium.appkit import plugins
from consilium.config import unconfirmed_periods
from consilium.config.backup_status import RESTORED_FILE
from consilium.config.editor import change_config
from consilium.config.institution_wallet import open_wallet
from consilium.config.layout import CONFIG_FILE
from consilium.config.loader import Config, load_config
from consilium.database import Database, layout, open_database, versions
from consilium.database.backends import Backend, SqliteBackend
from consilium.database.journal import journaled_tables
from consilium.database.keys import KeyStore, owner_secret_of
from consilium.database.layout import COMMITS_TABLE
from consilium.database.opening import backends_of
from consilium.database.schema import IDENTITY
from consilium.ledger.errors import Refused
from consilium.node.backup import folders, journal, key_store, stores, tables
from consilium.node.backup.packs import PackReader, Progress
from consilium.node.backup.repository import Repository, Section
from consilium.node.backup.staff_list import StaffListCopy
from consilium.node.stores import backup, disk
from consilium.runtime import files
from consilium.runtime.clock import wall_ms
from consilium.runtime.locks import folder_lock

UNFINISHED_CONFIG: Final = f"{CONFIG_FILE}.restoring"
_ITEM_NAMES: Final = {
    Section.DATA: "files",
    Section.VAULT: "envelopes",
    Section.SHARES: "key_shares",
    Section.DATABASE: "rows",
}


class Restore:
    """One restore from a repository that is open with the recovery key.

    Args:
        backup_id: The backup, or None for the newest.
        skips_damaged: Whether to leave out damaged packs instead of failing.
        distrusts_journal: Whether to treat the journal as incomplete, because the operator knows that it is.
        skips_journal: Whether to leave the database as it was at the time of the backup.
    """

    def __init__(
        self,
        repository: Repository,
        backup_id: int | None,
        progress: Progress,
        *,
        skips_damaged: bool = False,
        distrusts_journal: bool = False,
        skips_journal: bool = False,
    ) -> None:
        self._database_id = key_store.database_id_of(repository)
        backup_ids = repository.backups()
        if not backup_ids:
            raise Refused("backup.missing", f"{repository.target} has no backup yet")
        self._repository, self._distrusts_journal = repository, distrusts_journal
        self._skips_journal = skips_journal
        self._manifest = repository.manifest(backup_ids[-1] if backup_id is None else backup_id)
        self._reader = PackReader(repository, self._manifest, progress, skips_damaged=skips_damaged)
        self._notes: list[str] = []
        self._missing_envelopes: list[bytes] = []
        self._lost_rows_by_table: dict[str, int] = {}
        self._is_current = True
        self._journal: dict[str, Any] | None = None

    def restore_all(
        self, folder: Path, settings: Mapping[str, str], *, keeps_database: bool = False
    ) -> dict[str, Any]:
        """Restore into an empty folder and an empty database, with some settings changed. Return the report.

        With `keeps_database`, the folder uses the institution's PostgreSQL database, which has survived.
        """
        with ExitStack() as on_failure:
            _claim_empty(folder, on_failure)
            config = self._restore_folder(folder, settings)
            if not config.data_dir.resolve().is_relative_to(config.folder):
                _claim_empty(config.data_dir, on_failure)
            with (
                self._open_database(config) if keeps_database else self._restore_database(config, on_failure)
            ) as database:
                self._restore_data(config, {"folder": folder, "data": config.data_dir})
                StaffListCopy(database, folder).restore()
            (folder / UNFINISHED_CONFIG).rename(folder / CONFIG_FILE)
            files.sync_folder(folder)
            on_failure.pop_all()
        return self._report()

    def restore_section(self, config: Config, section: Section) -> dict[str, Any]:
        """Restore the missing database, data folder, vault or share store of a stopped node. Return the report."""
        with folder_lock(config.data_dir / disk.CHAIN_FOLDER), ExitStack() as on_failure:
            if disk.read_genesis(config).chain_id != self._manifest.chain_id:
                raise Refused("backup.wrong_chain", str(self._repository.target))
            id_file = config.folder / layout.ID_FILE
            if files.exists(id_file) and id_file.read_text(errors="replace").strip() != self._database_id:
                raise Refused("backup.foreign", str(self._repository.target))
            if section == Section.DATABASE:
                self._restore_database(config, on_failure).close()
            elif section == Section.DATA:
                _claim_empty(
                    config.data_dir,
                    on_failure,
                    kept_names=backup.bookkeeping_names(config.data_dir),
                    remedy="if it is damaged, rename it first, or restore one store with --only vault or --only shares",
                )
                with self._open_database_for(config, section):
                    self._restore_data(config, {"data": config.data_dir})
            else:
                with self._open_database_for(config, section):
                    self._restore_store(config, section)
            on_failure.pop_all()
        return self._report()

    def _restore_folder(self, folder: Path, settings: Mapping[str, str]) -> Config:
        staging_folder = folder / backup.RESTORING_FOLDER
        folders.restore_files(self._reader, Section.FOLDER, {"": staging_folder})
        if self._reader.skipped:
            raise Refused(
                "backup.damaged", f"{self._reader.skipped[0][1]}, and it holds the node's own files"
            )
        for path in staging_folder.iterdir():
            path.rename(folder / (UNFINISHED_CONFIG if path.name == CONFIG_FILE else path.name))
        staging_folder.rmdir()
        config_file = folder / UNFINISHED_CONFIG
        change_config(config_file, settings)
        for setting, path in folders.external_files(load_config(config_file)).items():
            copy_path = Path(folders.EXTERNAL_FOLDER, setting)
            if files.exists(path):
                (folder / copy_path).unlink(missing_ok=True)
            elif files.exists(folder / copy_path):
                change_config(config_file, {setting: str(copy_path)})
                self._notes.append(
                    f"{path} does not exist, so {setting} now names its copy, {folder / copy_path}."
                )
        with suppress(OSError):  # The folder is missing, or it holds copies that are in use.
            (folder / folders.EXTERNAL_FOLDER).rmdir()
        return load_config(config_file)

    def _open_database(self, config: Config) -> Database:
        """Open the institution's existing database, whose key store then decrypts the patients' items."""
        files.write_atomically(config.folder / layout.ID_FILE, f"{self._database_id}\n".encode())
        database = open_database(config, open_wallet(config))
        self._reader.keys = database.keys
        return database

    def _open_database_for(self, config: Config, section: Section) -> Database:
        """Open the database that a restore of one section needs. If it is lost too, say which restore comes first."""
        try:
            return self._open_database(config)
        except Refused as refusal:
            if refusal.code != "database.missing":
                raise
            raise Refused(
                refusal.code,
                f"{refusal.detail}. If the database is lost too, run this command with `--only database` first, "
                f"and then again with `--only {section.name.lower()}`",
            ) from None

    def _restore_data(self, config: Config, roots: dict[str, Path]) -> None:
        """Restore the chain, the vault, the key shares and the files that belong in the folders of `roots`."""
        staging_folder = config.data_dir / backup.RESTORING_FOLDER
        staging_folder.mkdir(0o700, parents=True)
        folders.restore_files(self._reader, Section.DATA, roots)
        for section in stores.FOLDERS:
            stores.restore_store(self._reader, section, staging_folder)
        if any(section == Section.CHAIN for section, _ in self._reader.skipped):
            shutil.rmtree(staging_folder / disk.CHAIN_FOLDER)
            disk.begin_chain(staging_folder / disk.CHAIN_FOLDER, disk.read_genesis(config))
            self._notes.append("The chain is damaged in the backup, so the node fetches it from its peers.")
        self._missing_envelopes = backup.install_stores(config, staging_folder)

    def _restore_store(self, config: Config, section: Section) -> None:
        name = stores.FOLDERS[section]
        if files.names_in(config.data_dir / name):
            raise Refused(
                "store.exists", f"{config.data_dir / name} exists; if it is damaged, rename it first"
            )
        staging_folder = config.data_dir / backup.RESTORING_FOLDER
        shutil.rmtree(staging_folder, ignore_errors=True)
        try:
            stores.restore_store(self._reader, section, staging_folder)
            (staging_folder / name).rename(config.data_dir / name)
            files.sync_folder(config.data_dir)
        finally:
            shutil.rmtree(staging_folder, ignore_errors=True)

    def _restore_database(self, config: Config, on_failure: ExitStack) -> Database:
        """Restore the key store and the tables, replay the journal, and return the open database."""
        repository, schemas, wallet = self._repository, plugins.schemas(), open_wallet(config)
        definitions = repository.unseal(self._manifest.sealed, list[tables.StoreDefinition])
        data_backend, key_backend = backends_of(config, config.database.url)
        for backend in (data_backend, key_backend):
            on_failure.enter_context(closing(backend))
            _require_empty(backend)
        for backend in (data_backend, key_backend):
            on_failure.callback(_clear_database, backend)
        data_backend.create()
        with data_backend.transaction(write=True) as connection:
            created_tables = tables.create_tables(connection, definitions, schemas)
        keys_until = key_store.restore_key_store(repository, key_backend)
        database = Database(
            data_backend,
            KeyStore(key_backend, owner_secret_of(wallet), wallet),
            config.folder,
            config,
            wallet,
        )
        database.keys.rewrap()
        self._reader.keys = database.keys
        tables.restore_rows(self._reader, database, definitions, created_tables)
        with database.read() as snapshot:
            restored_counts = journal.written_rows(snapshot)
        reader = journal.JournalReader(repository, self._manifest.journal, keys_until)
        stored_versions = {table.name: store.version for store in definitions for table in store.tables}
        change_count = (
            0
            if self._skips_journal
            else journal.replay(reader, database, created_tables, stored_versions, schemas)
        )
        gaps = [*reader.damage.values(), *sorted({*reader.gaps})]
        gaps += ["the operator has marked it as incomplete"] if self._distrusts_journal else []
        gaps += ["it was not replayed"] if self._skips_journal else []
        if any(section == Section.DATABASE for section, _ in self._reader.skipped):
            gaps.append("rows of the backup are damaged")
        self._journal = {
            "complete": not gaps,
            "until_ms": reader.time_ms,
            "changes": change_count,
            "gaps": gaps,
        }
        lost_by_table = {
            table: row_count - restored_counts.get(table, 0)
            for table, row_count in sorted(reader.written_rows.items())
        }
        self._lost_rows_by_table = {
            table: row_count for table, row_count in lost_by_table.items() if row_count > 0
        }
        for schema in schemas:
            versions.upgrade(database, schema)
        config.data_dir.mkdir(0o700, parents=True, exist_ok=True)
        files.write_atomically(config.data_dir / RESTORED_FILE, b"")
        # The journal of an earlier release did not cover the applications' tables.
        self._is_current = not gaps and self._lost_rows_by_table.keys().isdisjoint(journaled_tables(schemas))
        end_ms = max(self._manifest.time_ms, reader.time_ms if self._is_current else 0)
        unconfirmed_periods.save(config.data_dir, unconfirmed_periods.UnconfirmedPeriod(end_ms, wall_ms()))
        with database.write() as transaction, transaction.admitting_erased():
            for hook in (hook for schema in schemas for hook in schema.restore_hooks):
                self._notes += hook(transaction, not gaps)
            # Without this row, no process opens the database, so a killed restore cannot look finished.
            transaction.insert(IDENTITY, {"id": self._database_id})
        for name in sorted({store.name for store in definitions} - {schema.name for schema in schemas}):
            self._notes.append(f"The store {name} was restored, but its application is not installed.")
        files.write_atomically(config.folder / layout.ID_FILE, f"{self._database_id}\n".encode())
        return database

    def _report(self) -> dict[str, Any]:
        return {
            "backup": self._manifest.id,
            "time_ms": self._manifest.time_ms,
            "height": self._manifest.height,
            "journal": self._journal,
            "lost_changes": self._lost_rows_by_table,
            "lacks_work_since_backup": not self._is_current,
            "erased": {name: self._reader.erased[section] for section, name in _ITEM_NAMES.items()},
            "missing_envelopes": [digest.hex() for digest in self._missing_envelopes],
            "skipped": [f"{section.name.lower()}: {detail}" for section, detail in self._reader.skipped],
            "notes": self._notes,
        }


def _claim_empty(
    folder: Path,
    on_failure: ExitStack,
    *,
    kept_names: Collection[str] = (),
    remedy: str = "name an empty folder, or restore one store with --only",
) -> None:
    """Check that a folder is empty or missing, and arrange for it to be emptied again if the restore fails.

    The folder may hold the files in `kept_names`, and a failed restore leaves them there.
    """
    ignored_names = {*files.NAMES_OF_DISKS, *kept_names}
    if existing_names := sorted({*files.names_in(folder)} - ignored_names):
        raise Refused("store.exists", f"{folder} holds {', '.join(existing_names[:5])}; {remedy}")
    if not files.exists(folder):
        folder.mkdir(0o700, parents=True)
        on_failure.callback(folder.rmdir)

    @on_failure.callback
    def clear() -> None:
        for name in {*files.names_in(folder)} - ignored_names:
            if files.is_dir(folder / name):
                shutil.rmtree(folder / name)
            else:
                (folder / name).unlink()


def _data_tables(connection: sa.Connection, backend: Backend) -> list[str]:
    """Return the names of the tables, apart from the one that every commit on PostgreSQL needs."""
    return [name for name in sa.inspect(connection).get_table_names(backend.schema) if name != COMMITS_TABLE]


def _require_empty(backend: Backend) -> None:
    if isinstance(backend, SqliteBackend):
        if existing_files := sorted(backend.path.parent.glob(f"{backend.path.name}*")):
            raise Refused("backup.not_empty", f"{existing_files[0]} exists")
        return
    with backend.connection() as connection:
        if table_names := _data_tables(connection, backend):
            raise Refused("backup.not_empty", f"{backend.name} has the table {table_names[0]}")


def _clear_database(backend: Backend) -> None:
    """Remove what a failed restore wrote to a database that was empty."""
    if isinstance(backend, SqliteBackend):
        backend.close()
        for path in backend.path.parent.glob(f"{backend.path.name}*"):
            path.unlink()
        return
    with suppress(Refused), backend.transaction(write=True) as connection:  # The server may be the cause.
        for name in _data_tables(connection, backend):
            sa.Table(name, sa.MetaData()).drop(connection)
    backend.engine.dispose()
