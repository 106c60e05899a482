"""Find and open the database that holds an application's store. Importing this module does not import SQLAlchemy."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Final

from consilium.appkit.cli.nodes import Node, folder_of
from consilium.client.wallet import Wallet
from consilium.config.layout import CONFIG_FILE
from consilium.contracts.people import identity
from consilium.ledger.errors import Refused
from consilium.runtime.files import exists, is_file

if TYPE_CHECKING:
    from consilium.client.session import Session
    from consilium.database import CommittedOperation, Database, DatabaseTransaction, StoreSchema

BACKUP_WAIT_S: Final = 2.0


@dataclass(frozen=True, slots=True)
class StoreLocation:
    """The path by which a caller names a store, and the means to open its database.

    A path directly in a node's folder stands for the institution's database. Any other path stands for a separate
    SQLite database in the folder `<path>.database`.

    Attributes:
        path: The store's path. An earlier release kept its files there.
        node: The command's node, which can prompt for its wallet's passphrase.
        signer: A wallet that is already open. If it is the institution's, the node's wallet is not opened again.
    """

    path: Path
    node: Node | None = None
    signer: Wallet | None = field(default=None, repr=False)

    @classmethod
    def of(cls, session: Session, node: Node, name: str, given: Path | None = None) -> StoreLocation:
        """Return the location that a command uses: `given`, or else `name` in the node's or the current folder."""
        return cls(given or (folder_of(node) or Path()) / name, node, session.wallet)

    @property
    def is_in_node_folder(self) -> bool:
        """Whether the store is in an institution's database."""
        return is_file(self.path.parent / CONFIG_FILE)

    def open(self, schema: StoreSchema, legacy_paths: Iterable[Path] | None = None) -> Database:
        """Open the database and prepare the store. This call blocks, and the caller closes the database.

        Args:
            schema: The store.
            legacy_paths: The files of an earlier release to import and destroy. The default is `path`.

        Raises:
            Refused: `database.*`, `config.*`, `wallet.*` or `cli.no_passphrase`.
        """
        from consilium.database import open_at
        from consilium.database.layout import ID_FILE

        files = None if legacy_paths is None else list(legacy_paths)
        folder = None if self.node is None else folder_of(self.node)
        if self.node is None or folder is None or folder.resolve() != self.path.parent.resolve():
            return self._remove_empty_folder(open_at(self.path, schema, None, files))
        # Only an existing database can tell whether the signer owns it.
        if self.signer is not None and exists(folder / ID_FILE):
            try:
                return self._remove_empty_folder(open_at(self.path, schema, self.signer, files))
            except Refused as refusal:
                # After `keys replace`, any other wallet looks like an outdated copy of the institution's.
                if refusal.code not in ("database.foreign", "database.wallet_outdated"):
                    raise
        return self._remove_empty_folder(open_at(self.path, schema, self.node.institution(), files))

    async def log_read(
        self, session: Session, application: str, purpose: str, patients: Iterable[bytes | None]
    ) -> None:
        """Log that a command shows these patients' data. Call it before the output. Raises Refused as `open` does.

        The reader is the practitioner who signs, or else the institution. A store outside a node's folder has no log.
        """
        accounts = sorted({patient for patient in patients if patient and patient != session.identity})
        if not accounts or not self.is_in_node_folder:
            return
        signer = await session.state(identity.IDENTITIES, session.identity)
        is_person = signer is not None and signer.kind == identity.PRACTITIONER

        def store() -> None:
            from consilium.client.rpc.disclosure_log import StaffRead
            from consilium.database import staff_reads

            location = replace(self, path=self.path.with_name(staff_reads.SCHEMA.name))
            with location.open(staff_reads.SCHEMA, ()) as database:
                reader = (
                    session.identity if is_person or database.wallet is None else database.wallet.identity
                )
                read = StaffRead(session.clock_ms, reader.hex(), "", "", purpose, application)
                staff_reads.add(database, [(account, read) for account in accounts])

        await asyncio.to_thread(store)

    def _remove_empty_folder(self, database: Database) -> Database:
        """Remove an earlier release's folder from the node's folder if the import has emptied it."""
        if database.config is not None:
            with suppress(OSError):
                self.path.rmdir()
        return database


class LazyStore:
    """A store whose database is opened on first use, and closed when this object is no longer referenced.

    All methods raise Refused as `StoreLocation.open` does.

    Args:
        place: The store's location, or the open database of a staff action.
        schema: The full name of the module that defines the store's `SCHEMA`.
        legacy_folder: The folder in which an earlier release kept the store. The `files_in` function of the store's
            legacy module selects the files to import from it, and all other files stay.
    """

    def __init__(
        self, place: StoreLocation | Database, schema: str, legacy_folder: Path | None = None
    ) -> None:
        self._location = place
        self._schema = schema
        self._legacy_folder = legacy_folder
        self._lock = threading.Lock()
        self._database: Database | None = None

    @property
    def schema(self) -> StoreSchema:
        """The store's declaration."""
        schema: StoreSchema = import_module(self._schema).SCHEMA
        return schema

    def transact[T](self, work: Callable[[DatabaseTransaction], T], *, write: bool = False) -> T:
        """Run a function in a transaction. This call blocks."""
        database = self._open()
        with database.write() if write else database.read() as transaction:
            return work(transaction)

    async def run[T](self, work: Callable[[DatabaseTransaction], T], *, write: bool = False) -> T:
        """Run a function in a transaction, in the database's threads."""
        database = await asyncio.to_thread(self._open) if self._database is None else self._database
        return await database.run(self.transact, work, write=write)

    async def wait_until_backed_up(self) -> None:
        """Wait a bounded time until the backup target has the store's changes. Without backups, return immediately.

        Call it before telling a user about something that the ledger cannot reconstruct.
        """
        from consilium.database.journal import wait_until_shipped

        await wait_until_shipped(await asyncio.to_thread(self._open), BACKUP_WAIT_S)

    async def lost_operations(self, name: str) -> list[CommittedOperation]:
        """Return the institution's ledger operations with this name whose details a restore has lost."""
        from consilium.database import lost_operations

        await lost_operations.wait_until_known(await asyncio.to_thread(self._open))
        return await self.run(lambda transaction: lost_operations.named(transaction, name))

    async def account_with_number(self, identifiers: Iterable[str]) -> bytes | None:
        """Return the account of the institution's patient who has one of these record numbers, if exactly one has.

        An identifier has the form `system|value`.
        """
        from consilium.appkit.record_numbers import find_account

        database = await asyncio.to_thread(self._open)
        return await database.run(find_account, database, identifiers)

    async def patient_secrets(self, labels: Sequence[bytes], account: bytes | None) -> list[bytes]:
        """Return this store's secrets for deriving ledger values from a patient's data. An erasure destroys them.

        The secret of `account` comes first. The others belong to the accounts that an earlier call gave with one of
        these labels, such as the patient's name. Raises Refused `database.erased`.
        """
        from consilium.database import patient_secrets

        database = await asyncio.to_thread(self._open)
        await database.run(database.prepare, patient_secrets.SCHEMA)
        return await self.run(
            lambda transaction: patient_secrets.find(transaction, self.schema.name, labels, account),
            write=account is not None,
        )

    def _open(self) -> Database:
        with self._lock:
            if self._database is None:
                schema = self.schema
                if isinstance(self._location, StoreLocation):
                    self._database = self._location.open(schema, self._legacy_files(schema))
                else:
                    self._location.prepare(schema)
                    self._database = self._location
            return self._database

    def _legacy_files(self, schema: StoreSchema) -> Iterable[Path] | None:
        if schema.legacy is None or self._legacy_folder is None:
            return None
        files: Iterable[Path] = import_module(schema.legacy).files_in(self._legacy_folder)
        return files
