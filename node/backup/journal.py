"""Ship the changes of journaled tables to the target as numbered segments, and replay them after a restore.

A segment holds the current values of the rows that have changed. The head names the last segment, so that a restore
notices if the newest ones are missing.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, TypeAlias, TypeVar

import msgspec
import sqlalchemy as sa

from consilium.appkit import plugins
from consilium.config.loader import Config
from consilium.database import Database, DatabaseTransaction, PatientRef, StoreSchema, journal
from consilium.database.journal import CHANGES, POSITION
from consilium.database.keys import PATIENT_KEYS, key_id_of
from consilium.database.schema import ERASURES, PATIENT, WRITTEN_ROWS
from consilium.ledger.errors import Refused
from consilium.node.backup.key_store import KeyPart, journal_keys_name, load_keys
from consilium.node.backup.packs import PACK_BYTES, Item
from consilium.node.backup.repository import JOURNAL, JOURNAL_HEAD, Repository, encode, open_repository
from consilium.node.backup.tables import convert_row, key_of_rows
from consilium.node.backup.workspace import journal_lock
from consilium.runtime.clock import wall_ms

SEGMENT_CHANGES_MAX: Final = 2_000
COUNTS_EVERY_MS: Final = 5_000
"""How often the change journal's head object is uploaded if only tables that the journal does not cover have changed.
"""

Change: TypeAlias = tuple[str, dict[str, Any], bool]
"""A table's name, a row's values, and whether the row exists. A deleted row has only its primary key."""

_T = TypeVar("_T")
_SEGMENT_NAME: Final = re.compile(rf"{JOURNAL}/([0-9]{{1,18}})")


class Segment(msgspec.Struct, frozen=True):
    """A list of changes.

    Attributes:
        follows_gap: Whether changes went unrecorded before this segment.
        is_partial: Whether more changes were waiting, so that the next segment completes a transaction.
        has_keys: Whether the segment has an object with its patients' keys.
        versions: The version of the store of each changed table.
    """

    follows_gap: bool
    is_partial: bool
    has_keys: bool
    versions: dict[str, int]
    sealed: bytes


class Head(msgspec.Struct, frozen=True):
    """The journal's head: the number of the last segment, and the time up to which the journal has all changes.

    `written_rows` counts the rows ever written to each table that the journal does not cover.
    """

    segment: int
    time_ms: int
    written_rows: dict[str, int] = {}


class Shipper:
    """Uploads a database's changes to the backup target as journal segments. The caller must hold the journal lock."""

    def __init__(
        self,
        repository: Repository,
        database: Database,
        schemas: Sequence[StoreSchema],
        clock: Callable[[], int],
    ) -> None:
        for schema in schemas:
            database.prepare(schema)
        repository.require_owner(database.keys.database_id)
        self._repository, self._database, self._clock = repository, database, clock
        self._head = Head(0, 0)
        self._tables = journal.journaled_tables(schemas)
        self._versions = {table.name: schema.version for schema in schemas for table in schema.tables}

    def ship(self, *, always_writes_head: bool = False) -> int:
        """Upload all waiting changes to the backup target, and return the number of the last segment."""
        self._ensure_recording()
        is_partial = True
        while is_partial:
            time_ms = self._clock()
            with self._database.read() as snapshot:
                position = snapshot.execute(POSITION.select()).one()
                change_markers, changes, is_partial = self._read_changes(snapshot)
                row_counts = written_rows(snapshot)
            segment_number: int = position.segment
            is_idle = not change_markers and not position.has_gap
            is_outdated = (
                row_counts != self._head.written_rows and time_ms - self._head.time_ms >= COUNTS_EVERY_MS
            )
            if is_idle and not (always_writes_head or is_outdated):
                break
            # If the target's disk has been unmounted, the writes would succeed in the empty mount point.
            self._repository.require_owner(self._database.keys.database_id)
            if is_idle:
                self._write_head(Head(segment_number, time_ms, row_counts))
                break
            segment_number += 1
            self._write_segment(segment_number, changes, follows_gap=position.has_gap, is_partial=is_partial)
            self._write_head(Head(segment_number, time_ms, row_counts))
            self._acknowledge(change_markers, segment_number, is_partial=is_partial)
        return segment_number

    def _write_head(self, head: Head) -> None:
        self._repository.write(JOURNAL_HEAD, head)
        self._head = head

    def _ensure_recording(self) -> None:
        """Create missing triggers. Changes made without them are unknown, so the next segment reports a gap."""
        with self._database.read() as snapshot:
            position = snapshot.execute(POSITION.select()).first()
            if position is not None and journal.is_recording(snapshot, self._tables.values()):
                return
        last_number = max([last_segment(self._repository), position.segment if position else 0])
        with self._database.write() as transaction:
            journal.create_triggers(transaction, self._tables.values())
            rounds = position.rounds if position else 0
            transaction.upsert(POSITION, {"id": 1, "segment": last_number, "rounds": rounds, "has_gap": True})

    def _read_changes(self, snapshot: DatabaseTransaction) -> tuple[list[sa.Row[Any]], list[Change], bool]:
        """Return the markers of changed rows and the changes for one segment, and whether more are waiting."""
        # A restore must meet an erasure no later than its deletions, so the erasures are shipped first.
        query, is_erasure = CHANGES.select().limit(SEGMENT_CHANGES_MAX + 1), CHANGES.c.source == ERASURES.name
        change_markers = [
            marker
            for condition in (is_erasure, ~is_erasure)
            for marker in snapshot.execute(query.where(condition))
        ]
        changes: list[Change] = []
        segment_bytes = 0
        for index, marker in enumerate(change_markers):
            if index == SEGMENT_CHANGES_MAX or segment_bytes >= PACK_BYTES:
                return change_markers[:index], changes, True
            if (table := self._tables.get(marker.source)) is None:
                continue  # Its application has been removed. The next backup includes the table.
            key_columns = [column.name for column in table.primary_key]
            key = dict(zip(key_columns, journal.primary_key_of(table, marker.row_key), strict=True))
            row = snapshot.execute(table.select().filter_by(**key)).first()
            changes.append((table.name, key, False) if row is None else (table.name, row._asdict(), True))
            segment_bytes += len(encode(changes[-1]))
        return change_markers, changes, False

    def _write_segment(
        self, segment_number: int, changes: Sequence[Change], *, follows_gap: bool, is_partial: bool
    ) -> None:
        items: list[Item] = []
        patient_refs: set[bytes] = set()
        for change in changes:
            table_name, values, exists = change
            encoded_change = encode(change)
            if not exists or values.get(PATIENT) is None:
                items.append((False, False, encoded_change))
            elif key := key_of_rows(self._database, self._tables[table_name], PatientRef(values[PATIENT])):
                items.append((True, False, key.encrypt(encoded_change)))
                patient_refs.add(values[PATIENT])
        repository = self._repository
        if patient_refs:
            with self._database.keys.backend.connection() as connection:
                rows = connection.execute(
                    PATIENT_KEYS.select().where(PATIENT_KEYS.c.patient.in_(patient_refs))
                )
                keys = {PATIENT_KEYS.name: [row._asdict() for row in rows]}
            repository.write(
                journal_keys_name(segment_number),
                KeyPart(segment_number, True, len(patient_refs), repository.seal(keys)),
            )
        versions = {table_name: self._versions[table_name] for table_name, _, _ in changes}
        segment = Segment(follows_gap, is_partial, bool(patient_refs), versions, repository.seal(items))
        repository.write(segment_name(segment_number), segment)

    def _acknowledge(
        self, change_markers: Sequence[sa.Row[Any]], segment_number: int, *, is_partial: bool
    ) -> None:
        """Delete the shipped change markers, except those whose rows have changed again."""
        delete_statement = CHANGES.delete().where(
            *(column == sa.bindparam(f"{column.name}_") for column in CHANGES.c)
        )
        with self._database.write() as transaction:
            if change_markers:
                transaction.execute(
                    delete_statement,
                    [
                        {f"{name}_": value for name, value in marker._asdict().items()}
                        for marker in change_markers
                    ],
                )
            rounds = POSITION.c.rounds + (0 if is_partial else 1)
            transaction.execute(
                POSITION.update().values(segment=segment_number, rounds=rounds, has_gap=False)
            )


def written_rows(transaction: DatabaseTransaction) -> dict[str, int]:
    """Return how many rows were ever written to each table that the journal does not cover."""
    return {row.source: row.rows for row in transaction.execute(WRITTEN_ROWS.select())}


def has_started(database: Database) -> bool:
    """Return whether the journal has been shipped since the database was created, copied or restored."""
    database.prepare(journal.SCHEMA)
    with database.read() as snapshot:
        return snapshot.execute(POSITION.select()).first() is not None


def ship_once(config: Config, database: Database) -> None:
    """Ship the waiting changes from a process other than the node."""
    with open_repository(config) as repository, journal_lock(config):
        Shipper(repository, database, plugins.schemas(), wall_ms).ship()


def stop_recording(database: Database, schemas: Sequence[StoreSchema]) -> None:
    """Remove the triggers and the waiting changes, after the operator has turned backups off."""
    database.prepare(journal.SCHEMA)
    with database.write() as transaction:
        journal.drop_triggers(transaction, journal.journaled_tables(schemas).values())
        transaction.execute(CHANGES.delete())
        transaction.execute(POSITION.delete())


@dataclass
class JournalReader:
    """Reads the segments after a backup.

    Attributes:
        after: The last segment that the backup includes.
        keys_until: The last segment whose keys are in the copy of the key store.
        damage: The errors of the objects that are damaged or missing, by name.
        gaps: Other reasons why the segments do not contain every change.
        time_ms: The last time at which the node confirmed the journal.
        is_partial: Whether the node was still shipping changes after the last segment.
        written_rows: The counts of the tables outside the journal at that time.
    """

    repository: Repository
    after: int
    keys_until: int
    damage: dict[str, str] = field(default_factory=dict)
    gaps: list[str] = field(default_factory=list)
    time_ms: int = 0
    is_partial: bool = False
    written_rows: dict[str, int] = field(default_factory=dict)

    def segments(self) -> Iterator[tuple[Segment, KeyPart | None]]:
        """Yield the intact segments in order, each with its keys unless the key store has them."""
        head = self._read(JOURNAL_HEAD, Head)
        if head is not None:
            self.time_ms, self.written_rows = head.time_ms, head.written_rows
        segment_numbers = [number for number in _segments(self.repository) if number > self.after]
        previous_number = self.after
        for number in segment_numbers:
            self._note_missing(previous_number + 1, number - 1)
            previous_number = number
            if (segment := self._read(segment_name(number), Segment)) is None:
                continue
            if segment.follows_gap:
                self.gaps.append("the database was copied, restored or upgraded after the backup")
            self.is_partial = segment.is_partial
            has_keys = segment.has_keys and number > self.keys_until
            yield segment, self._read(journal_keys_name(number), KeyPart) if has_keys else None
        self._note_missing(previous_number + 1, head.segment if head else 0)

    def _note_missing(self, first_number: int, last_number: int) -> None:
        if first_number <= last_number:
            self.damage[segment_name(first_number)] = (
                f"the journal's segments {first_number} to {last_number} are missing"
            )

    def _read(self, object_name: str, object_type: type[_T]) -> _T | None:
        return self.repository.read_intact(object_name, object_type, self.damage)


def replay(
    reader: JournalReader,
    database: Database,
    tables: Mapping[str, sa.Table],
    versions: Mapping[str, int],
    schemas: Sequence[StoreSchema],
) -> int:
    """Apply every usable journal segment, including those after a gap, and return the number of changes."""
    repository, applied_count = reader.repository, 0
    for segment, key_part in reader.segments():
        if key_part is not None:
            load_keys(repository, database.keys.backend, key_part)
        changes = []
        for is_encrypted, _, raw in repository.unseal(segment.sealed, list[Item]):
            key = database.keys.by_id(key_id_of(raw)) if is_encrypted else None
            if key is None and is_encrypted:
                continue
            try:
                changes.append(msgspec.msgpack.decode(key.decrypt(raw) if key else raw, type=Change))
            except Refused as refusal:
                if refusal.code != "database.wallet_outdated":
                    raise
                reader.gaps.append(
                    "some changes are encrypted with keys that are newer than the backup's wallet"
                )
        usable_changes = [
            change for change in changes if versions.get(change[0]) == segment.versions[change[0]]
        ]
        if len(usable_changes) < len(changes):
            reader.gaps.append("some changes belong to tables that the backup has in another version")
        _repeat_erasures(reader, database, usable_changes, versions, schemas)
        with database.write() as transaction:
            rows = [
                (tables[name], convert_row(tables[name], values.items()), exists)
                for name, values, exists in usable_changes
            ]
            # All deletions come first, because a value of a unique column may have moved to another row.
            for table, values, _ in rows:
                transaction.execute(
                    table.delete().where(*(column == values[column.name] for column in table.primary_key))
                )
            for table, values, exists in rows:
                if exists and not transaction.insert_new(table, values):
                    reader.gaps.append(f"a change conflicts with another row of {table.name}")
        applied_count += len(usable_changes)
    if reader.is_partial:
        reader.gaps.append("the node had not finished shipping its last changes")
    return applied_count


def _repeat_erasures(
    reader: JournalReader,
    database: Database,
    changes: Sequence[Change],
    versions: Mapping[str, int],
    schemas: Sequence[StoreSchema],
) -> None:
    """Apply the patient erasures in a journal segment again, before the segment's row deletions are applied.

    The erasure hooks find some rows and keys through the patient's record numbers, which the segment deletes.
    """
    erased_accounts = [
        values["account"] for name, values, exists in changes if exists and name == ERASURES.name
    ]
    if not erased_accounts:
        return
    stored_schemas = [schema for schema in schemas if any(table.name in versions for table in schema.tables)]
    if any(
        versions.get(table.name) != schema.version for schema in stored_schemas for table in schema.tables
    ):
        reader.gaps.append("an erasure cannot be repeated in tables of another version")
        return
    for schema in stored_schemas:
        database.prepare(schema, legacy_paths=())  # A restore that fails must not have destroyed any file.
    for encrypted_account in erased_accounts:
        try:
            with database.read() as transaction:
                patient_id = transaction.decrypt(encrypted_account)
            database.erase(patient_id, stored_schemas)
        except Refused as refusal:
            if refusal.code not in ("database.wallet_outdated", "database.erased", "database.damaged"):
                raise
            reader.gaps.append(f"an erasure could not be repeated ({refusal.code})")


def prune(repository: Repository, last_included: int) -> None:
    """Delete the journal segments that the newest backup already includes.

    A deletion that is recorded in one of them could otherwise reveal an erased patient's row.
    """
    repository.target.delete(
        [segment_name(number) for number in _segments(repository) if number <= last_included], shred=True
    )


def last_segment(repository: Repository) -> int:
    """Return the highest journal segment number that was written to the backup target."""
    head = repository.read_intact(JOURNAL_HEAD, Head, {})
    return max([*_segments(repository), head.segment if head else 0])


def segment_name(segment_number: int) -> str:
    """Return the name of a segment's object."""
    return f"{JOURNAL}/{segment_number:012d}"


def _segments(repository: Repository) -> list[int]:
    matches = map(_SEGMENT_NAME.fullmatch, repository.target.names(JOURNAL))
    return sorted(int(match[1]) for match in matches if match)
