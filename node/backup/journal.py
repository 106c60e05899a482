"""Ship the changes of journaled tables to the target as numbered segments, and replay them after a restore.

A *round* ships the values that the changed rows have in one snapshot of the database, in one or more segments. A
restore applies only whole rounds, so its tables agree with each other. The head names the last round's last segment, so
that a restore notices if the newest ones are missing.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import cache
from itertools import chain, groupby
from typing import Any, Final, TypeAlias

import msgspec
import sqlalchemy as sa

from consilium.appkit import plugins
from consilium.config.loader import Config
from consilium.database import Database, DatabaseTransaction, PatientRef, StoreSchema, journal
from consilium.database.journal import CHANGES, POSITION
from consilium.database.keys import (
    PATIENT_KEYS,
    Key,
    is_ciphertext,
    key_id_of,
)
from consilium.database.schema import ERASURES, PATIENT, WRITTEN_ROWS
from consilium.database.store_keys import store_of
from consilium.ledger.errors import Refused
from consilium.node.backup.baseline import BackupMemory
from consilium.node.backup.key_store import KeyPart, journal_keys_name, load_keys
from consilium.node.backup.packs import PACK_BYTES, Item
from consilium.node.backup.repository import JOURNAL, JOURNAL_HEAD, Repository, encode, open_repository
from consilium.node.backup.staff_list import FILES, StaffListCopy
from consilium.node.backup.tables import convert_row, growing_caches, has_key, key_of_rows, select_row
from consilium.node.backup.workspace import journal_lock
from consilium.runtime.clock import wall_ms

SEGMENT_CHANGES_MAX: Final = 2_000
KEYS_PER_QUERY: Final = 500
SMALL_VALUE_BYTES_MAX: Final = 16 * 1024
TRIGGER_CHECK_EVERY_MS: Final = 5_000
"""How often the shipper of an idle database checks that no migration has dropped a trigger."""
COUNTS_EVERY_MS: Final = 5_000
"""How often the change journal's head object is uploaded if only tables that the journal does not cover have changed.
"""

Change: TypeAlias = tuple[str, dict[str, Any], bool]
"""A table's name, a row's values, and whether the row exists. A deleted row has only its primary key."""

_IDLE_POSITION: Final = sa.select(POSITION.c.segment).where(
    ~POSITION.c.has_gap, ~sa.exists(sa.select(CHANGES.c.source))
)
_DELETE_MARKER: Final = CHANGES.delete().where(
    *(column == sa.bindparam(f"{column.name}_") for column in CHANGES.c)
)
_SEGMENT_NAME: Final = re.compile(rf"{JOURNAL}/([0-9]{{1,18}})")


class Segment(msgspec.Struct, frozen=True):
    """A list of changes.

    Attributes:
        follows_gap: Whether changes went unrecorded before this segment.
        is_partial: Whether the round continues in the next segment.
        has_keys: Whether the segment has an object with its patients' keys.
        versions: The version of the store of each changed table.
        has_rounds: False for an earlier release, which read each segment from a snapshot of its own.
    """

    follows_gap: bool
    is_partial: bool
    has_keys: bool
    versions: dict[str, int]
    sealed: bytes
    has_rounds: bool = False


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
        memory: BackupMemory | None = None,
    ) -> None:
        self._memory = memory or BackupMemory()
        for schema in schemas:
            database.prepare(schema)
        repository.require_owner(database.keys.database_id)
        self._repository, self._database, self._clock = repository, database, clock
        self._head = Head(0, 0)
        self._tables = journal.journaled_tables(schemas)
        self._caches = growing_caches(schemas)
        self._versions = journal.journaled_versions(schemas)
        self._triggers_checked_ms: int | None = None
        self._recording_schema_version: int | None = None
        """The last version of the database's schema that was found to have every trigger."""
        self._staff_list = StaffListCopy(database, database.folder) if FILES.name in self._tables else None

    def ship(self, *, always_writes_head: bool = False) -> int:
        """Upload the changes that are waiting now to the backup target, and return the number of the last segment."""
        if self._staff_list is not None:
            self._staff_list.update()
        if not always_writes_head and (idle_segment := self._last_segment_if_idle()) is not None:
            return idle_segment
        self._ensure_recording()
        time_ms = self._clock()
        with ExitStack() as snapshot_stack:
            snapshot = snapshot_stack.enter_context(self._database.read())
            position = snapshot.execute(POSITION.select()).one()
            segment_number: int = position.segment
            row_counts = written_rows(snapshot)
            for change_markers, changes, is_partial in self._read_round(snapshot):
                if not is_partial:
                    snapshot_stack.close()  # A slow target must not keep a snapshot open, which delays erasures.
                has_changes = bool(change_markers) or position.has_gap
                if not (has_changes or always_writes_head or self._has_outdated_counts(row_counts)):
                    break
                # If the target's disk has been unmounted, the writes would succeed in the empty mount point.
                self._repository.require_owner(self._database.keys.database_id)
                if has_changes:
                    segment_number += 1
                    self._write_segment(
                        segment_number, changes, follows_gap=position.has_gap, is_partial=is_partial
                    )
                if not is_partial:
                    self._write_head(Head(segment_number, time_ms, row_counts))
                if has_changes:
                    self._acknowledge(change_markers, segment_number, is_partial=is_partial)
                    self._memory.note_segment(
                        segment_number,
                        ((marker.source, marker.row_key) for marker in change_markers),
                        follows_gap=position.has_gap,
                    )
        return segment_number

    def is_awaited(self) -> bool:
        """Return whether a process waits for the next round. This needs no lock."""
        with self._database.read() as snapshot:
            return journal.is_round_requested(snapshot)

    def record_caches(self) -> None:
        """Create the caches' missing triggers. Their absence is a gap for the next backup, but not for the journal."""
        with self._database.read() as snapshot:
            if journal.is_recording(snapshot, self._caches):
                return
        self._memory.note_gap()
        with self._database.write() as transaction:
            journal.create_triggers(transaction, self._caches)

    def note_waiting_rows(self, snapshot: DatabaseTransaction) -> None:
        """Record the rows of a backup's snapshot that have changed but are not shipped yet."""
        position = snapshot.execute(POSITION.select()).one()
        has_gap = position.has_gap or not journal.is_recording(
            snapshot, [*self._tables.values(), *self._caches]
        )
        for page in chain([()], snapshot.pages(CHANGES)):
            markers = ((marker.source, marker.row_key) for marker in page)
            self._memory.note_rows(position.segment, markers, has_gap=has_gap)

    def _last_segment_if_idle(self) -> int | None:
        """Return the number of the last segment if nothing is due. This is all that an idle node runs."""
        checked_ms = self._triggers_checked_ms
        if checked_ms is None or abs(self._clock() - checked_ms) >= TRIGGER_CHECK_EVERY_MS:
            return None
        with self._database.read() as snapshot:
            segment_number: int | None = snapshot.execute(_IDLE_POSITION).scalar()
        return segment_number

    def _has_outdated_counts(self, row_counts: Mapping[str, int]) -> bool:
        return row_counts != self._head.written_rows and self._clock() - self._head.time_ms >= COUNTS_EVERY_MS

    def _write_head(self, head: Head) -> None:
        self._repository.write(JOURNAL_HEAD, head)
        self._head = head

    def _ensure_recording(self) -> None:
        """Create missing triggers. Changes made without them are unknown, so the next segment reports a gap."""
        self._triggers_checked_ms = self._clock()
        with self._database.read() as snapshot:
            position = snapshot.execute(POSITION.select()).first()
            schema_version = journal.schema_version(snapshot)
            is_unchanged = schema_version is not None and schema_version == self._recording_schema_version
            if position is not None and (
                is_unchanged or journal.is_recording(snapshot, self._tables.values())
            ):
                self._recording_schema_version = schema_version
                return
        last_number = max([last_segment(self._repository), position.segment if position else 0])
        with self._database.write() as transaction:
            journal.create_triggers(transaction, self._tables.values())
            rounds = position.rounds if position else 0
            transaction.upsert(POSITION, {"id": 1, "segment": last_number, "rounds": rounds, "has_gap": True})

    def _read_round(
        self, snapshot: DatabaseTransaction
    ) -> Iterator[tuple[list[sa.Row[Any]], list[Change], bool]]:
        """Yield each segment's change markers and changes, and whether another segment follows."""
        # A restore must meet an erasure no later than its deletions, so the erasures are shipped first.
        is_erasure = CHANGES.c.source == ERASURES.name
        pages = (
            page for condition in (is_erasure, ~is_erasure) for page in snapshot.pages(CHANGES, condition)
        )
        change_markers: list[sa.Row[Any]] = []
        changes: list[Change] = []
        segment_bytes = 0
        for source, group in (item for page in pages for item in groupby(page, lambda marker: marker.source)):
            markers = list(group)
            # A table is unknown if it is a cache, or if its application has been removed. The next backup includes it.
            table = self._tables.get(source)
            table_changes = (
                [None] * len(markers) if table is None else _read_changes(snapshot, table, markers)
            )
            for marker, change in zip(markers, table_changes, strict=True):
                if len(change_markers) == SEGMENT_CHANGES_MAX or segment_bytes >= PACK_BYTES:
                    yield change_markers, changes, True
                    change_markers, changes, segment_bytes = [], [], 0
                change_markers.append(marker)
                if change is not None:
                    changes.append(change)
                    segment_bytes += len(encode(change))
        yield change_markers, changes, False

    def _write_segment(
        self, segment_number: int, changes: Sequence[Change], *, follows_gap: bool, is_partial: bool
    ) -> None:
        items: list[Item] = []
        keys_by_owner = self._keys_of(changes)
        key_ids = {key.id for key in keys_by_owner.values()}
        for change in changes:
            table_name, values, exists = change
            if not exists or not isinstance(patient := values.get(PATIENT), bytes):
                items.append((False, False, encode(change)))
            else:
                table, patient_ref = self._tables[table_name], PatientRef(patient)
                owner = self._database.keys.owner_in(store_of(table), patient_ref)
                if key := keys_by_owner.get(owner) or key_of_rows(self._database, table, patient_ref):
                    items.append((True, False, key.encrypt(encode(change))))
                    key_ids.add(key.id)
            # A value may be encrypted under another key than its row. An id that names no key is ignored.
            key_ids.update(key_id_of(value) for value in values.values() if is_ciphertext(value))
        repository = self._repository
        if key_rows := self._key_rows(key_ids):
            sealed_keys = repository.seal({PATIENT_KEYS.name: key_rows})
            repository.write(
                journal_keys_name(segment_number), KeyPart(segment_number, True, len(key_rows), sealed_keys)
            )
        versions = {table_name: self._versions[table_name] for table_name, _, _ in changes}
        segment = Segment(follows_gap, is_partial, bool(key_rows), versions, repository.seal(items), True)
        repository.write(segment_name(segment_number), segment)

    def _keys_of(self, changes: Sequence[Change]) -> dict[PatientRef, Key]:
        """Return the existing keys of the changed rows' patients, and those patients' keys in the rows' stores."""
        keys = self._database.keys
        patients = {
            (store_of(self._tables[table_name]), PatientRef(patient))
            for table_name, values, exists in changes
            if exists and isinstance(patient := values.get(PATIENT), bytes)
        }
        owners = {owner for store, patient in patients for owner in (patient, keys.owner_in(store, patient))}
        return keys.of_patients(list(owners)) if owners else {}

    def _key_rows(self, key_ids: Collection[bytes]) -> list[dict[str, Any]]:
        """Return the key store's rows for those of the ids that it has."""
        sorted_ids = sorted(key_ids)
        queries = (
            PATIENT_KEYS.select().where(PATIENT_KEYS.c.id.in_(sorted_ids[start : start + KEYS_PER_QUERY]))
            for start in range(0, len(sorted_ids), KEYS_PER_QUERY)
        )
        with self._database.keys.backend.connection() as connection:
            return [row._asdict() for query in queries for row in connection.execute(query)]

    def _acknowledge(
        self, change_markers: Sequence[sa.Row[Any]], segment_number: int, *, is_partial: bool
    ) -> None:
        """Delete the shipped change markers, except those whose rows have changed again."""
        with self._database.write() as transaction:
            if change_markers:
                transaction.execute(
                    _DELETE_MARKER,
                    [
                        {f"{name}_": value for name, value in marker._asdict().items()}
                        for marker in change_markers
                    ],
                )
            rounds = POSITION.c.rounds + (0 if is_partial else 1)
            transaction.execute(
                POSITION.update().values(segment=segment_number, rounds=rounds, has_gap=False)
            )


def _read_changes(
    snapshot: DatabaseTransaction, table: sa.Table, change_markers: Sequence[sa.Row[Any]]
) -> Iterator[Change]:
    """Yield the change for each of a table's markers. One query reads all of the small rows."""
    key_columns = list(table.primary_key)
    key_names = [column.name for column in key_columns]
    keys = [tuple(journal.primary_key_of(table, marker.row_key)) for marker in change_markers]
    small_rows: dict[tuple[Any, ...], dict[str, Any]] = {}
    if snapshot.connection.dialect.name != "sqlite":  # SQLite has no round trips to save.
        is_small = (
            sa.func.coalesce(sa.func.length(column), 0) <= SMALL_VALUE_BYTES_MAX
            for column in table.c
            if type(column.type) in (sa.LargeBinary, sa.Text)
        )
        for row in snapshot.execute(table.select().where(sa.tuple_(*key_columns).in_(keys), *is_small)):
            values = row._asdict()
            small_rows[tuple(values[name] for name in key_names)] = values
    for key in keys:
        if key in small_rows:
            yield table.name, small_rows[key], True
            continue
        parameters = {f"key_{position}": value for position, value in enumerate(key)}
        found_row = snapshot.execute(select_row(table), parameters).first()
        if found_row is None:
            yield table.name, dict(zip(key_names, key, strict=True)), False
        else:
            yield table.name, found_row._asdict(), True


def _key_parameters(table: sa.Table, values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the parameters with which the conditions of `has_key` select a row."""
    return {f"key_{position}": values[column.name] for position, column in enumerate(table.primary_key)}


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
        journal.drop_triggers(
            transaction, [*journal.journaled_tables(schemas).values(), *growing_caches(schemas)]
        )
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
        is_unfinished: Whether the segment that was yielded last belongs to a round that has no end.
        written_rows: The counts of the tables outside the journal at that time.
    """

    repository: Repository
    after: int
    keys_until: int
    damage: dict[str, str] = field(default_factory=dict)
    gaps: list[str] = field(default_factory=list)
    time_ms: int = 0
    is_partial: bool = False
    is_unfinished: bool = False
    written_rows: dict[str, int] = field(default_factory=dict)

    def segments(self) -> Iterator[tuple[Segment, KeyPart | None]]:
        """Yield the intact segments in order, each with its keys unless the key store has them."""
        head = self._read(JOURNAL_HEAD, Head)
        if head is not None:
            self.time_ms, self.written_rows = head.time_ms, head.written_rows
        segment_numbers = [number for number in _segments(self.repository) if number > self.after]
        previous_number, last_finished = self.after, self._last_finished(segment_numbers)
        for number in segment_numbers:
            self._note_missing(previous_number + 1, number - 1)
            previous_number = number
            if (segment := self._read(segment_name(number), Segment)) is None:
                continue
            if segment.follows_gap:
                self.gaps.append("the database was copied, restored or upgraded after the backup")
            self.is_partial, self.is_unfinished = segment.is_partial, number > last_finished
            has_keys = segment.has_keys and number > self.keys_until
            yield segment, self._read(journal_keys_name(number), KeyPart) if has_keys else None
        self._note_missing(previous_number + 1, head.segment if head else 0)

    def _last_finished(self, segment_numbers: Sequence[int]) -> int:
        """Return the number of the last segment before the unfinished round, if there is one."""
        for number in reversed(segment_numbers):
            segment = self._read(segment_name(number), Segment)
            if segment is None or not (segment.has_rounds and segment.is_partial):
                return number
        return self.after

    def _note_missing(self, first_number: int, last_number: int) -> None:
        if first_number <= last_number:
            self.damage[segment_name(first_number)] = (
                f"the journal's segments {first_number} to {last_number} are missing"
            )

    def _read[T](self, object_name: str, object_type: type[T]) -> T | None:
        return self.repository.read_intact(object_name, object_type, self.damage)


def replay(
    reader: JournalReader,
    database: Database,
    tables: Mapping[str, sa.Table],
    versions: Mapping[str, int],
    schemas: Sequence[StoreSchema],
) -> int:
    """Apply every usable journal segment, including those after a gap, and return the number of changes.

    Only the erasures of an unfinished last round are applied, because it may hold a claim without its lines.
    """
    repository, applied_count = reader.repository, 0
    conflicting_changes: list[Change] = []
    for segment, key_part in reader.segments():
        if key_part is not None:
            load_keys(repository, database.keys.backend, key_part)
        changes, key_by_id = [], cache(database.keys.by_id)
        for is_encrypted, _, raw in repository.unseal(segment.sealed, list[Item]):
            key = key_by_id(key_id_of(raw)) if is_encrypted else None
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
        if reader.is_unfinished:
            continue
        with database.write() as transaction, transaction.admitting_erased():
            conflicting_changes = _apply(transaction, tables, [*conflicting_changes, *usable_changes])
        applied_count += len(usable_changes)
    reader.gaps += [f"a change conflicts with another row of {name}" for name, _, _ in conflicting_changes]
    if reader.is_partial:
        reader.gaps.append("the node had not finished shipping its last changes")
    return applied_count


def _apply(
    transaction: DatabaseTransaction, tables: Mapping[str, sa.Table], changes: Sequence[Change]
) -> list[Change]:
    """Apply the last change to each row, and return the changes that conflict with another row in a unique column.

    The caller retries those with the next segment, which may change the row that had the value before.
    """
    changes_by_table: dict[str, dict[bytes, Change]] = defaultdict(dict)
    for change in changes:
        name, values, _ = change
        changes_by_table[name][encode(_key_parameters(tables[name], values))] = change
    conflicting_changes = []
    for name, changes_by_key in changes_by_table.items():
        table = tables[name]
        rows = [(change, convert_row(table, change[1].items())) for change in changes_by_key.values()]
        # All deletions come first, because a value of a unique column may have moved to another row.
        transaction.execute(
            table.delete().where(*has_key(table)), [_key_parameters(table, row) for _, row in rows]
        )
        new_rows = [(change, row) for change, row in rows if change[2]]
        if transaction.insert_new(table, [row for _, row in new_rows]) != len(new_rows):
            conflicting_changes += [
                change
                for change, row in new_rows
                if transaction.execute(select_row(table), _key_parameters(table, row)).first() is None
            ]
    return conflicting_changes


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
                entry = transaction.decrypt(encrypted_account)
            database.repeat_erasure(entry, stored_schemas)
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
