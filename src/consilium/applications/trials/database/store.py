"""A site's append-only log of one trial's participants and data, in the institution's database.

    async with SiteLog(node_folder / "trials" / f"{trial.hex()}.book") as site_log:
        await site_log.add(entry)

The ledger has only keys and hashes, and this log links them to people. Each change is durable before it is relied on.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, TypeAlias

from consilium.appkit import LazyStore, StoreLocation, is_dir
from consilium.applications.trials.database.values import (
    FOLDER as FOLDER,
    NAME_CHARS_MAX as NAME_CHARS_MAX,
    SUFFIX as SUFFIX,
    Batch as Batch,
    Person as Person,
    SavedInvitation as SavedInvitation,
    default_path,
)
from consilium.applications.trials.errors import BAD_BOOK
from consilium.applications.trials.model import audit_trail
from consilium.applications.trials.model.private_data import Entry, require_text
from consilium.ledger.api import Refused

if TYPE_CHECKING:  # Commands without a database also import this module, and must not load SQLAlchemy.
    from consilium.applications.trials.database.tables import LogTables
    from consilium.database import Database

SCHEMA_MODULE: Final = "consilium.applications.trials.database.schema"
LOCK_TIMEOUT_S: Final = 5.0
INVITEES_MAX: Final = 5_000

LogPart: TypeAlias = Literal["invitations"] | list[int] | bytes
"""The invitations of the latest INVITEES_MAX recipients, the participants whose rows have these numbers, or the one
participant who has this id. Participants come with their entries.
"""


class SiteLog:
    """A site's open log and its contents. Only one process at a time has a log open.

    `people` is keyed by id and `batches` by number. `entries` and `invitations` are in order. `current_entries`
    has the current entry for each participant and item. All methods raise Refused `database.*` if the database fails.

    Args:
        path: A path in a node's folder, or in its `trials` folder, names a log in the institution's database. Any
            other path gets a separate database. An earlier release's file at the path is imported.
        database: The institution's database, if the caller has it open. It stays open.
    """

    def __init__(self, path: Path | StoreLocation, database: Database | None = None) -> None:
        self._shared_database: Final = database
        self._location: Final = StoreLocation(path) if isinstance(path, Path) else path
        self.path: Final = self._location.path
        self.people: Final[dict[bytes, Person]] = {}
        self.entries: Final[list[Entry]] = []
        self.entry_count = 0
        self.current_entries: Final[dict[tuple[bytes, str], Entry]] = {}
        self.batches: Final[dict[int, Batch]] = {}
        self.invitations: Final[list[SavedInvitation]] = []
        self.participants_by_row: Final[dict[int, bytes]] = {}
        """In a snapshot of some rows, the id of each row's participant."""
        self.lacks_invitees = False
        """Whether a snapshot of the invitations has left out earlier recipients."""
        self.may_lack_batches = False
        """Whether a restore has lost a batch of one of this database's logs."""
        self._people_by_name: Final[dict[str, Person]] = {}
        self._database: Database | None = None
        self._key = b""
        self._exit_stack = AsyncExitStack()
        self._write_lock: Final = asyncio.Lock()

    @classmethod
    def of_trial(cls, database: Database, trial_id: bytes) -> SiteLog:
        """Return a trial's default log in the institution's open database. The commands use the same log."""
        return cls(default_path(trial_id), database)

    @classmethod
    async def snapshot(cls, database: Database, trial_id: bytes, part: LogPart) -> SiteLog:
        """Return a read-only copy of a part of a trial's default log, without waiting for its lock.

        Every copy has the whole log's `entry_count`. A copy of participants also has the latest invitation, without
        its recipients.
        """
        log = cls.of_trial(database, trial_id)
        await asyncio.to_thread(lambda: log._load_part(log._open(), part))
        return log

    async def __aenter__(self) -> SiteLog:
        """Open, lock and load the log. Raises `trials.bad_book` if it is in use or its folder does not exist."""
        async with AsyncExitStack() as exit_stack:
            database = await asyncio.to_thread(self._open)
            if self._shared_database is None:
                exit_stack.push_async_callback(asyncio.to_thread, database.close)
            try:
                await exit_stack.enter_async_context(
                    database.exclusive(f"trial-{self._key.hex()}", LOCK_TIMEOUT_S)
                )
            except Refused as refusal:
                if refusal.code != "database.locked":
                    raise
                raise BAD_BOOK(f"another process is writing to {self.path}") from None
            await asyncio.to_thread(self._load, database)
            self.may_lack_batches = bool(
                await LazyStore(database, SCHEMA_MODULE).lost_operations("trials.record")
            )
            self._database, self._exit_stack = database, exit_stack.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._database = None
        await self._exit_stack.aclose()

    def person(self, name: str) -> Person | None:
        """Return the participant with this name, or the latest one if an interrupted consent was restarted."""
        return self._people_by_name.get(name.strip().casefold())

    def accounts_of(self, participant_ids: Iterable[bytes]) -> list[bytes]:
        """Return the distinct accounts that these participants are linked to."""
        people = filter(None, map(self.people.get, participant_ids))
        return sorted({person.patient for person in people if person.patient is not None})

    async def save_person(self, person: Person) -> None:
        """Add or update a participant. Raises `trials.bad_text` if the name is invalid."""
        require_text("the name", person.name, NAME_CHARS_MAX)
        async with self._write_lock:
            await asyncio.to_thread(self._write, lambda tables: tables.add_person(person))
            self._index_person(person)

    async def add(self, entry: Entry) -> None:
        """Append a value or correction. Raises `trials.bad_text`, or the errors of `audit_trail.require_next`."""
        audit_trail.require_texts(entry)
        async with self._write_lock:
            audit_trail.require_next(self.entries, entry)
            await asyncio.to_thread(self._write, lambda tables: tables.add_entry(entry))
            self._index_entry(entry)

    async def save_batch(self, batch: Batch) -> None:
        """Save a batch before it is submitted."""
        async with self._write_lock:
            await asyncio.to_thread(self._write, lambda tables: tables.put_batch(batch))
            self.batches[batch.number] = batch

    async def save_invitation(self, invitation: SavedInvitation) -> None:
        """Save an invitation before it is sent."""
        async with self._write_lock:
            await asyncio.to_thread(self._write, lambda tables: tables.add_invitation(invitation))
            self.invitations.append(invitation)

    def _open(self) -> Database:
        from consilium.applications.trials.database.schema import SCHEMA
        from consilium.applications.trials.database.tables import log_key

        if self._shared_database is not None:
            self._shared_database.prepare(SCHEMA)
            self._key = log_key(self._shared_database, self.path)
            return self._shared_database
        location = replace(self._location, path=self.path.parent)
        if location.path.name != FOLDER or not location.is_in_node_folder:
            location = self._location
            if not self.path.name or not is_dir(self.path.parent):
                raise BAD_BOOK(f"{self.path}: it is not a file name in an existing folder")
        database = location.open(SCHEMA, [self.path])
        self._key = log_key(database, self.path)
        return database

    def _load(self, database: Database) -> None:
        from consilium.applications.trials.database.tables import LogTables

        with database.read() as transaction:
            tables = LogTables(transaction, self._key)
            self.invitations.extend(tables.invitations())
            for person in tables.people():
                self._index_person(person)
            for entry in tables.entries():
                self._index_entry(entry)
            self.batches.update((batch.number, batch) for batch in tables.batches())

    def _load_part(self, database: Database, part: LogPart) -> None:
        from consilium.applications.trials.database.tables import LogTables

        with database.read() as transaction:
            tables = LogTables(transaction, self._key)
            if part == "invitations":
                invitations, self.lacks_invitees = tables.latest_invitations(INVITEES_MAX)
                self.invitations.extend(invitations)
            else:
                self.invitations.extend(filter(None, [tables.last_invitation()]))
                if isinstance(part, bytes):
                    people, entries = list(filter(None, [tables.person(part)])), tables.entries_of(part)
                else:
                    people_by_row, entries = tables.people_with_entries(part)
                    people = list(people_by_row.values())
                    self.participants_by_row.update(
                        {row: person.participant for row, person in people_by_row.items()}
                    )
                for person in people:
                    self._index_person(person)
                for entry in entries:
                    self._index_entry(entry)
            self.entry_count = tables.entry_count()

    def _write(self, change: Callable[[LogTables], None]) -> None:
        from consilium.applications.trials.database.tables import LogTables

        if self._database is None:
            raise BAD_BOOK(f"{self.path} is closed")
        with self._database.write() as transaction:
            change(LogTables(transaction, self._key))

    def _index_person(self, person: Person) -> None:
        self.people[person.participant] = self._people_by_name[person.name.strip().casefold()] = person

    def _index_entry(self, entry: Entry) -> None:
        self.entries.append(entry)
        self.entry_count += 1
        self.current_entries[entry.participant, entry.what] = entry
