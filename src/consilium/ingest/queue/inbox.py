"""The ingestion queue's storage: pending batches, and the mapping from source references to records.

Every commit is synced, so a sender may discard what was acknowledged. A patient's batches are recorded in arrival
order, in groups. Each group and its record ids are stored before sending, so a crash retries exactly the same
group.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction, PatientRef
from consilium.ingest.queue.leases import Leases
from consilium.ingest.queue.tables import (
    BATCHES,
    BLOCKED,
    ERASED_ACCOUNTS,
    LEASES,
    MEMBERS,
    NAMES,
    PARTS,
    PEOPLE,
    RECORDS,
    RUNS,
    SCHEDULED_ERASURES,
    SCHEMA,
    TOTALS,
)
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

KEPT_MS: Final = 90 * 24 * 60 * 60 * 1000
"""How long a finished batch's status is kept."""
GROUP_PARTS_MAX: Final = 100
GROUP_BYTES_MAX: Final = 16 * 1024 * 1024
ROWS_PER_STATEMENT: Final = 500
ERASURES_AT_ONCE_MAX: Final = 100

_OF: Final = sa.bindparam("of", type_=sa.LargeBinary)
_SOME: Final = sa.bindparam("some", expanding=True, type_=sa.LargeBinary)
_NUMBERS: Final = sa.bindparam("numbers", expanding=True, type_=sa.BigInteger)
_BATCHES: Final = BATCHES.select().where(BATCHES.c.key.in_(_SOME))
_ERASED: Final = sa.select(ERASED_ACCOUNTS.c.account).where(ERASED_ACCOUNTS.c.account.in_(_SOME))
_BLOCKED: Final = BLOCKED.select().where(BLOCKED.c.mark.in_(_SOME))
_NAMES: Final = NAMES.select().where(NAMES.c.mark.in_(_SOME))
_CALLED: Final = (
    sa.select(NAMES.c.mark, PEOPLE.c.person, RECORDS.c.ledger_id)
    .join(PEOPLE, PEOPLE.c.patient == NAMES.c.patient)
    .join(RECORDS, RECORDS.c.record == NAMES.c.record)
    .where(NAMES.c.mark.in_(_SOME))
)
_PERSON: Final = PEOPLE.select().where(PEOPLE.c.patient == _OF)
_RECORD: Final = RECORDS.select().where(RECORDS.c.record == _OF)
_UPDATE_RECORD: Final = RECORDS.update().where(RECORDS.c.record == _OF)
_NEXT_PARTS: Final = (
    sa.select(PARTS.c.number, PARTS.c.group_id, PARTS.c.session_at, PARTS.c.size)
    .where(PARTS.c.patient == _OF)
    .order_by(PARTS.c.number)
    .limit(GROUP_PARTS_MAX)
)
_NEXT_PART: Final = _NEXT_PARTS.limit(1)
_ARE_THESE: Final = (PARTS.c.patient == _OF) & PARTS.c.number.in_(_NUMBERS)
_CONTENTS: Final = sa.select(PARTS.c.contents).where(_ARE_THESE).order_by(PARTS.c.number)
_SIZES: Final = sa.select(PARTS.c.batch, PARTS.c.size).where(_ARE_THESE)
_ASSIGN_GROUP: Final = PARTS.update().where(_ARE_THESE)
_DELETE_PARTS: Final = PARTS.delete().where(_ARE_THESE)
_DELETE_RUNS: Final = RUNS.delete().where(RUNS.c.patient == _OF)
_UPDATE_PERSON: Final = PEOPLE.update().where(PEOPLE.c.patient == _OF)
_TOTALS: Final = TOTALS.select()
_UPDATE_TOTALS: Final = TOTALS.update()
_HEIGHT, _CODE = sa.bindparam("at", type_=sa.BigInteger), sa.bindparam("error", type_=sa.Text)
_PART_DONE: Final = (
    BATCHES.update()
    .where(BATCHES.c.key == _OF)
    .values(
        waiting=BATCHES.c.waiting - 1,
        height=sa.case((BATCHES.c.height > _HEIGHT, BATCHES.c.height), else_=_HEIGHT),
        code=sa.case((BATCHES.c.code == "", _CODE), else_=BATCHES.c.code),
    )
)


class QueuedPatient(NamedTuple):
    """A known patient: their account and encoded Patient resource, which is empty after erasure."""

    identity: bytes
    resource: bytes


class ReferenceMapping(NamedTuple):
    """Maps a hashed source reference (None if there is none) to a patient and an assigned record id."""

    mark: bytes | None
    person: bytes
    record: bytes


class Row(NamedTuple):
    """A batch to store: its key, assigned record ids, encoded per-patient parts, patients and references.

    `has_session` means that this process has the session of the practitioner who signs the records.
    """

    key: bytes
    records: Sequence[bytes | None]
    shares: Sequence[tuple[bytes, bytes]]
    people: Sequence[QueuedPatient]
    names: Sequence[ReferenceMapping]
    has_session: bool = False


class State(NamedTuple):
    """A stored batch's status. `waiting` is the number of its per-patient parts that are not recorded yet."""

    key: bytes
    records: tuple[bytes | None, ...]
    waiting: int
    height: int
    code: str


class BatchIds(NamedTuple):
    """A batch's idempotency key and its assigned record ids."""

    key: bytes
    records: tuple[bytes | None, ...]


class Group(NamedTuple):
    """A patient's next pending parts, with their numbers. `id` is set if an earlier attempt has started them.

    `follows_another` means that another process recorded the patient's previous group.
    """

    identity: bytes
    id: bytes | None
    numbers: list[int]
    parts: list[bytes]
    follows_another: bool


class Run(NamedTuple):
    """The progress of one import within a group.

    `same` maps assigned ids to actual ledger ids. `is_done` means that all records were duplicates, so none was
    sent.
    """

    same: Mapping[bytes, bytes]
    is_done: bool


class Inbox:
    """The queue's tables. Methods are thread-safe, block, and raise Refused `database.*`.

    The methods that record a patient's progress raise Refused `receiving.taken_over` without that patient's lease.
    """

    def __init__(self, database: Database, bytes_max: int) -> None:
        database.prepare(SCHEMA)
        self.database = database
        self.leases = Leases(database)
        self._bytes_max = bytes_max
        insert = database.backend.insert(RECORDS)
        kept = {
            "earlier": sa.func.coalesce(RECORDS.c.earlier, insert.excluded.earlier),
            "batch": insert.excluded.batch,
            "ledger_id": insert.excluded.ledger_id,
        }
        self._insert_records = insert.on_conflict_do_update(index_elements=["record"], set_=kept)

    # --- enqueuing ----------------------------------------------------------------------------------------------------

    def keep(self, rows: Sequence[Row]) -> list[State | None]:
        """Store batches in one durable transaction, skipping those whose key is known and has not failed.

        Return each batch's status, or None if it was not stored because one of its patients has just been erased.

        Raises:
            Refused: `receiving.full`.
        """
        database = self.database
        with database.write() as transaction:
            stored = _select(transaction, _BATCHES, [batch_key(database, row.key) for row in rows])
            states = {state.key: state for state in (_state(transaction, one) for one in stored)}
            if failed := [key for key, state in states.items() if state.code and not state.waiting]:
                delete_batches(transaction, [batch_key(database, states.pop(key).key) for key in failed])
            identities = {one.identity for row in rows for one in row.people}
            accounts = {account_key(database, one): one for one in identities}
            erased = {accounts[one.account] for one in _select(transaction, _ERASED, accounts)}
            if 1 < len(identities) <= ROWS_PER_STATEMENT:
                transaction.load_keys([database.patient_ref(one) for one in identities - erased])
            new = []
            for row in rows:
                is_erased = any(one.identity in erased for one in row.people)
                if row.key not in states and not is_erased:
                    states[row.key] = State(row.key, tuple(row.records), len(row.shares), 0, "")
                    new.append(row)
            self._insert_parts(transaction, new)
            now_ms = wall_ms()
            insert_batches(
                transaction, [(states[row.key], now_ms, [one for one, _ in row.shares]) for row in new]
            )
            upsert_people(transaction, [one for row in new for one in row.people])
            self._insert_names(transaction, new)
        return [states.get(row.key) for row in rows]

    def _insert_parts(self, transaction: DatabaseTransaction, rows: Sequence[Row]) -> None:
        parts = [(row, identity, contents) for row in rows for identity, contents in row.shares]
        if not parts:
            return
        held, first = add_to_totals(transaction, sum(len(contents) for *_, contents in parts), len(parts))
        if held > self._bytes_max:
            raise Refused(
                "receiving.full", f"{held} bytes wait to be recorded; the limit is {self._bytes_max}"
            )
        values, leases = [], {}
        for number, (row, identity, contents) in enumerate(parts, first):
            value = part_row(transaction, identity, number, batch_key(self.database, row.key), contents)
            is_signed_here = row.has_session and self.leases.is_recording
            values.append(value | {"session_at": self.leases.holder if is_signed_here else None})
            if identity not in leases:
                leases[identity] = self.leases.first_lease(value["patient"], number)
        transaction.insert(PARTS, values)
        transaction.insert_new(LEASES, list(leases.values()))

    def _insert_names(self, transaction: DatabaseTransaction, rows: Sequence[Row]) -> None:
        database = self.database
        marks = [one.mark for row in rows for one in row.names if one.mark is not None]
        names = {one.mark: one._asdict() for one in _select(transaction, _NAMES, marks)}
        records: dict[bytes, dict[str, Any]] = {}
        for row in rows:
            batch = batch_key(database, row.key)
            for mark, identity, record in row.names:
                patient, key, earlier = database.patient_ref(identity), record_key(database, record), None
                if mark is not None:
                    before = names.get(mark)
                    if before is not None and before["patient"] == patient and before["record"] != key:
                        earlier = before["record"]
                    names[mark] = {"mark": mark, "patient": patient, "record": key}
                value = {"record": key, "patient": patient, "batch": batch, "earlier": None}
                first = records.setdefault(key, value | {"ledger_id": transaction.encrypt(patient, record)})
                first["earlier"] = first["earlier"] or earlier
        transaction.upsert(NAMES, list(names.values()))
        if records:
            transaction.execute(self._insert_records, list(records.values()))

    # --- lookups ------------------------------------------------------------------------------------------------------

    def state(self, key: bytes) -> State | None:
        """Return a batch's status, or None."""
        with self.database.read() as transaction:
            return _find_state(transaction, batch_key(self.database, key))

    def called(self, marks: Collection[bytes]) -> dict[bytes, tuple[QueuedPatient, bytes]]:
        """Map each known hashed reference to its patient and current record id."""
        with self.database.read() as transaction:
            return {
                row.mark: (transaction.unpack(row.person, QueuedPatient), transaction.decrypt(row.ledger_id))
                for row in _select(transaction, _CALLED, marks)
            }

    def is_erased(self, identity: bytes, marks: Iterable[bytes]) -> bool:
        """Return whether an account was erased or, without an account, whether a hashed identifier is blocked."""
        with self.database.read() as transaction:
            if identity:
                return bool(_select(transaction, _ERASED, [account_key(self.database, identity)]))
            return bool(_select(transaction, _BLOCKED, marks))

    def knows(self, identity: bytes) -> bool:
        """Return whether the queue has seen this account."""
        with self.database.read() as transaction:
            return (
                transaction.execute(_PERSON, {"of": self.database.patient_ref(identity)}).first() is not None
            )

    def stands(self, record: bytes) -> bytes:
        """Return the actual ledger id for an assigned record id."""
        with self.database.read() as transaction:
            found = transaction.execute(_RECORD, {"of": record_key(self.database, record)}).first()
            return record if found is None else transaction.decrypt(found.ledger_id)

    def record(self, record: bytes) -> tuple[bytes, bytes, State | None, list[bytes]] | None:
        """Look up an assigned record id.

        Return its patient, ledger id, batch status and pending encoded parts, or None.
        """
        with self.database.read() as transaction:
            found = transaction.execute(_RECORD, {"of": record_key(self.database, record)}).first()
            if found is None:
                return None
            person = transaction.execute(_PERSON, {"of": found.patient}).one().person
            state, parts = _find_state(transaction, found.batch), []
            if state is not None and state.waiting:
                pending = sa.select(PARTS.c.contents).where(
                    PARTS.c.patient == found.patient, PARTS.c.batch == found.batch
                )
                parts = [transaction.decrypt(one) for one in transaction.execute(pending).scalars().all()]
            identity = transaction.unpack(person, QueuedPatient).identity
            return identity, transaction.decrypt(found.ledger_id), state, parts

    # --- recording ----------------------------------------------------------------------------------------------------

    def next_group(self, patient: PatientRef, bytes_max: int | None = None) -> Group | None:
        """Take a patient's lease, and return the group that was already started, or else as many parts as fit.

        Return None if another process has the lease, or if nothing is pending. If the group is larger than `bytes_max`,
        its `parts` are left empty.
        """
        if not self.leases.claim(patient):
            return None
        with self.database.read() as transaction:
            rows = transaction.execute(_NEXT_PARTS, {"of": patient}).all()
            numbers: list[int] = []
            size = 0
            for row in rows:
                is_foreign = row.group_id is None and row.session_at not in (None, rows[0].session_at)
                is_full = size + row.size > GROUP_BYTES_MAX
                if numbers and (row.group_id != rows[0].group_id or is_full or is_foreign):
                    break
                size += row.size
                numbers.append(row.number)
            if not numbers:
                return None
            person = transaction.execute(_PERSON, {"of": patient}).one()
            wanted = numbers if bytes_max is None or size <= bytes_max else []
            parts = transaction.execute(_CONTENTS, {"of": patient, "numbers": wanted}).scalars().all()
            return Group(
                transaction.unpack(person.person, QueuedPatient).identity,
                rows[0].group_id,
                numbers,
                [transaction.decrypt(one) for one in parts],
                person.recorded_by not in (None, self.leases.holder),
            )

    def leave(self, person: bytes, group: bytes, numbers: Sequence[int]) -> None:
        """Durably assign a patient's parts to a group before they are sent to the ledger."""
        patient = self.database.patient_ref(person)
        with self.database.write() as transaction:
            self.leases.require(transaction, patient)
            self.leases.require_no_import(transaction, patient)
            values = {"of": patient, "numbers": list(numbers), "group_id": group}
            transaction.execute(_ASSIGN_GROUP, values)

    def note_run(self, person: bytes, digest: bytes, run: Run) -> None:
        """Durably store an import's progress until `arrived` is called."""
        with self.database.write() as transaction:
            self.leases.require(transaction, self.database.patient_ref(person))
            transaction.upsert(RUNS, run_row(transaction, person, digest, run))

    def noted_run(self, digest: bytes) -> Run:
        """Return the stored progress of an import."""
        with self.database.read() as transaction:
            found = transaction.execute(sa.select(RUNS.c.run).where(RUNS.c.digest == digest)).scalar()
            return Run({}, is_done=False) if found is None else transaction.unpack(found, Run)

    def arrived(
        self,
        person: bytes,
        numbers: Sequence[int],
        *,
        height: int,
        code: str,
        same: Mapping[bytes, bytes],
    ) -> None:
        """Durably remove parts that the ledger recorded, or rejected with `code`.

        `same` maps assigned ids to ledger ids.
        """
        patient = self.database.patient_ref(person)
        with self.database.write() as transaction:
            self.leases.require(transaction, patient)
            first = transaction.execute(_NEXT_PART, {"of": patient}).first()
            batches = remove_parts(transaction, patient, numbers, height, code)
            if code:
                _restore_earlier_versions(transaction, patient, batches)
            if same:
                rows = [
                    {
                        "of": record_key(self.database, assigned),
                        "ledger_id": transaction.encrypt(patient, actual),
                    }
                    for assigned, actual in same.items()
                ]
                transaction.execute(_UPDATE_RECORD, rows)
            transaction.execute(_DELETE_RUNS, {"of": patient})
            transaction.execute(_UPDATE_PERSON, {"of": patient, "recorded_by": self.leases.holder})
            following = transaction.execute(_NEXT_PART, {"of": patient}).first()
            self.leases.finish(transaction, patient, None if following is None else following.number)
            if following and following.session_at not in (
                None,
                self.leases.holder,
                first and first.session_at,
            ):
                # Only that process can have the practitioner sign the next part.
                self.leases.pass_on(transaction, patient, following.session_at)

    # --- maintenance --------------------------------------------------------------------------------------------------

    def order(self, erasure: bytes, due_ms: int) -> None:
        """Durably schedule an erasure."""
        with self.database.write() as transaction:
            transaction.upsert(SCHEDULED_ERASURES, erasure_row(transaction, erasure, due_ms))

    def due(self, now_ms: int) -> list[bytes]:
        """Return the scheduled erasures that are due."""
        query = sa.select(SCHEDULED_ERASURES.c.erasure).where(SCHEDULED_ERASURES.c.due_ms <= now_ms)
        with self.database.read() as transaction:
            rows = transaction.execute(query.limit(ERASURES_AT_ONCE_MAX)).scalars().all()
            return [transaction.decrypt(one) for one in rows]

    def settled(self, erasure: bytes) -> None:
        """Remove an erasure from the schedule."""
        with self.database.write() as transaction:
            mark = erasure_row(transaction, erasure, 0)["mark"]
            transaction.execute(SCHEDULED_ERASURES.delete().where(SCHEDULED_ERASURES.c.mark == mark))

    def sweep(self) -> None:
        """Delete the status of finished batches older than KEPT_MS, in short transactions."""
        old = sa.select(BATCHES.c.key).where(BATCHES.c.waiting == 0, BATCHES.c.at_ms < wall_ms() - KEPT_MS)
        while True:
            with self.database.write() as transaction:
                keys = transaction.execute(old.limit(ROWS_PER_STATEMENT)).scalars().all()
                if not keys:
                    return
                delete_batches(transaction, keys)


def batch_key(database: Database, key: bytes) -> bytes:
    """Return the keyed hash of a batch's idempotency key."""
    return database.lookup("queue.batch", key)


def record_key(database: Database, record: bytes) -> bytes:
    """Return the keyed hash of an assigned record id."""
    return database.lookup("queue.record", record)


def account_key(database: Database, identity: bytes) -> bytes:
    """Return the keyed hash under which an erased account is listed."""
    return database.lookup("queue.erased", identity)


def part_row(
    transaction: DatabaseTransaction, identity: bytes, number: int, batch: bytes, contents: bytes
) -> dict[str, Any]:
    """Return the row for a patient's part of the batch with the keyed hash `batch`."""
    patient = transaction.database.patient_ref(identity)
    row = {"patient": patient, "number": number, "batch": batch, "size": len(contents)}
    return row | {"contents": transaction.encrypt(patient, contents)}


def run_row(transaction: DatabaseTransaction, identity: bytes, digest: bytes, run: Run) -> dict[str, Any]:
    """Return the row for an import's progress."""
    patient = transaction.database.patient_ref(identity)
    return {"digest": digest, "patient": patient, "run": transaction.pack(patient, run)}


def erasure_row(transaction: DatabaseTransaction, erasure: bytes, due_ms: int) -> dict[str, Any]:
    """Return the row for a scheduled erasure."""
    mark = transaction.database.lookup("queue.erasure", erasure)
    return {"mark": mark, "erasure": transaction.encrypt(None, erasure), "due_ms": due_ms}


def insert_batches(
    transaction: DatabaseTransaction, batches: Iterable[tuple[State, int, Collection[bytes]]]
) -> None:
    """Store the status of batches, each with its time of arrival and its patients' accounts."""
    database, rows, members = transaction.database, [], []
    for state, at_ms, accounts in batches:
        key, patients = batch_key(database, state.key), [database.patient_ref(one) for one in accounts]
        owner = patients[0] if len(patients) == 1 else None
        if owner is None:
            members += [{"batch": key, "patient": one} for one in patients]
        row = {"key": key, "patient": owner, "ids": transaction.pack(owner, (state.key, state.records))}
        rows.append(
            row | {"waiting": state.waiting, "height": state.height, "code": state.code, "at_ms": at_ms}
        )
    transaction.insert(BATCHES, rows)
    transaction.insert(MEMBERS, members)


def delete_batches(transaction: DatabaseTransaction, keys: Sequence[bytes]) -> None:
    """Delete the status of the batches with these keyed hashes."""
    transaction.execute(BATCHES.delete().where(BATCHES.c.key.in_(keys)))
    transaction.execute(MEMBERS.delete().where(MEMBERS.c.batch.in_(keys)))


def upsert_people(transaction: DatabaseTransaction, people: Iterable[QueuedPatient]) -> None:
    """Store patients' latest Patient resources."""
    latest = {transaction.database.patient_ref(one.identity): one for one in people}
    transaction.upsert(
        PEOPLE, [{"patient": ref, "person": transaction.pack(ref, one)} for ref, one in latest.items()]
    )


def add_to_totals(transaction: DatabaseTransaction, size: int, parts: int = 0) -> tuple[int, int]:
    """Add to the pending bytes and reserve numbers for new parts. Return the new total and the first number."""
    totals = transaction.execute(_TOTALS).first()
    held, last = (0, 0) if totals is None else (totals.pending_bytes, totals.last_number)
    values = {"one": 1, "pending_bytes": held + size, "last_number": last + parts}
    transaction.execute(TOTALS.insert() if totals is None else _UPDATE_TOTALS, values)
    return held + size, last + 1


def remove_parts(
    transaction: DatabaseTransaction, patient: PatientRef, numbers: Sequence[int], height: int, code: str
) -> list[bytes]:
    """Delete a patient's parts, and add their outcome to their batches' status. Return those batches' keyed hashes."""
    which = {"of": patient, "numbers": list(numbers)}
    if parts := transaction.execute(_SIZES, which).all():
        transaction.execute(_DELETE_PARTS, which)
        transaction.execute(_PART_DONE, [{"of": one.batch, "at": height, "error": code} for one in parts])
        add_to_totals(transaction, -sum(one.size for one in parts))
    return [one.batch for one in parts]


def _restore_earlier_versions(
    transaction: DatabaseTransaction, patient: PatientRef, batches: Sequence[bytes]
) -> None:
    """Make the references of rejected records point to their previous versions again."""
    earlier = RECORDS.alias()
    previous_id = (
        sa.select(earlier.c.ledger_id).where(earlier.c.record == RECORDS.c.earlier).scalar_subquery()
    )
    rejected = RECORDS.update().where(
        RECORDS.c.patient == patient, RECORDS.c.batch.in_(batches), RECORDS.c.earlier.is_not(None)
    )
    transaction.execute(rejected.values(ledger_id=sa.func.coalesce(previous_id, RECORDS.c.ledger_id)))


def _select(
    transaction: DatabaseTransaction, query: sa.Executable, keys: Iterable[bytes]
) -> list[sa.Row[Any]]:
    """Return the rows of a query for any number of keys."""
    wanted = list(dict.fromkeys(keys))
    return [
        row
        for start in range(0, len(wanted), ROWS_PER_STATEMENT)
        for row in transaction.execute(query, {"some": wanted[start : start + ROWS_PER_STATEMENT]}).all()
    ]


def _find_state(transaction: DatabaseTransaction, batch: bytes) -> State | None:
    return next((_state(transaction, row) for row in _select(transaction, _BATCHES, [batch])), None)


def _state(transaction: DatabaseTransaction, row: sa.Row[Any]) -> State:
    key, records = transaction.unpack(row.ids, BatchIds)
    return State(key, records, row.waiting, row.height, row.code)
