"""The ingestion queue's storage: pending batches, and the mapping from source references to records.

Every commit is synced, so a sender may discard what was acknowledged. A patient's batches are recorded in arrival
order, in groups. Each group and its record ids are stored before sending, so a crash retries exactly the same
group.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

import sqlalchemy as sa

from consilium.database import (
    Database,
    DatabaseTransaction,
    PatientRef,
    inbox as staff_inbox,
    queued_patients,
)
from consilium.ingest import pending_restrictions
from consilium.ingest.queue import traffic
from consilium.ingest.queue.api import RetrySeed
from consilium.ingest.queue.assigned_ids import record_key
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

URGENT_RESERVE_SHARE: Final = 0.25
"""The share by which critical results and Consents may exceed the limit of waiting bytes."""
STATUS_RETENTION_MS: Final = 90 * 24 * 60 * 60 * 1000
"""How long a finished batch's status is kept."""
GROUP_PARTS_MAX: Final = 100
GROUP_BYTES_MAX: Final = 16 * 1024 * 1024
ROWS_PER_STATEMENT: Final = 500
ERASURES_AT_ONCE_MAX: Final = 100

_KEY: Final = sa.bindparam("of", type_=sa.LargeBinary)
_KEYS: Final = sa.bindparam("some", expanding=True, type_=sa.LargeBinary)
_NUMBERS: Final = sa.bindparam("numbers", expanding=True, type_=sa.BigInteger)
_BATCHES: Final = BATCHES.select().where(BATCHES.c.key.in_(_KEYS))
_ERASED: Final = sa.select(ERASED_ACCOUNTS.c.account).where(ERASED_ACCOUNTS.c.account.in_(_KEYS))
_BLOCKED: Final = BLOCKED.select().where(BLOCKED.c.mark.in_(_KEYS))
_NAMES: Final = NAMES.select().where(NAMES.c.mark.in_(_KEYS))
_RESOLVE_REFERENCES: Final = (
    sa.select(NAMES.c.mark, PEOPLE.c.person, RECORDS.c.ledger_id)
    .join(PEOPLE, PEOPLE.c.patient == NAMES.c.patient)
    .join(RECORDS, RECORDS.c.record == NAMES.c.record)
    .where(NAMES.c.mark.in_(_KEYS))
)
_PERSON: Final = PEOPLE.select().where(PEOPLE.c.patient == _KEY)
_RECORD: Final = RECORDS.select().where(RECORDS.c.record == _KEY)
_KNOWS: Final = sa.select(
    sa.exists().where(BATCHES.c.key == _KEY) | sa.exists().where(RECORDS.c.record.in_(_KEYS))
)
_UPDATE_RECORD: Final = RECORDS.update().where(RECORDS.c.record == _KEY)
_NEXT_PARTS: Final = (
    sa.select(PARTS.c.number, PARTS.c.group_id, PARTS.c.session_at, PARTS.c.size)
    .where(PARTS.c.patient == _KEY)
    .order_by(PARTS.c.number)
    .limit(GROUP_PARTS_MAX)
)
_NEXT_PART: Final = _NEXT_PARTS.limit(1)
_IS_SELECTED_PART: Final = (PARTS.c.patient == _KEY) & PARTS.c.number.in_(_NUMBERS)
_CONTENTS: Final = sa.select(PARTS.c.contents).where(_IS_SELECTED_PART).order_by(PARTS.c.number)
_SIZES: Final = sa.select(PARTS.c.batch, PARTS.c.size).where(_IS_SELECTED_PART)
_ASSIGN_GROUP: Final = PARTS.update().where(_IS_SELECTED_PART)
_DELETE_PARTS: Final = PARTS.delete().where(_IS_SELECTED_PART)
_DELETE_RUNS: Final = RUNS.delete().where(RUNS.c.patient == _KEY)
_UPDATE_PERSON: Final = PEOPLE.update().where(PEOPLE.c.patient == _KEY)
_TOTALS: Final = TOTALS.select()
_UPDATE_TOTALS: Final = TOTALS.update()
_HEIGHT, _CODE = sa.bindparam("at", type_=sa.BigInteger), sa.bindparam("error", type_=sa.Text)
_PART_DONE: Final = (
    BATCHES.update()
    .where(BATCHES.c.key == _KEY)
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

    reference_hash: bytes | None
    account: bytes
    record: bytes


class Row(NamedTuple):
    """A batch to store: its key, assigned record ids, encoded per-patient parts, patients and references.

    `has_session` means that this process has the session of the practitioner who signs the records.
    `priorities` has each part's value from `queued_patients`, and `consents` each Consent with its account.
    `is_unhurried` means that the batch is large or has only plain results, so that its notices may wait for a backlog.
    """

    key: bytes
    records: Sequence[bytes | None]
    parts: Sequence[tuple[bytes, bytes]]
    patients: Sequence[QueuedPatient]
    references: Sequence[ReferenceMapping]
    has_session: bool = False
    retry_seed: RetrySeed | None = None
    priorities: Sequence[tuple[bytes, int]] = ()
    consents: Sequence[tuple[bytes, bytes]] = ()
    is_unhurried: bool = False


class State(NamedTuple):
    """A stored batch's status. `pending_parts` is the number of its per-patient parts that are not recorded yet."""

    key: bytes
    records: tuple[bytes | None, ...]
    pending_parts: int
    height: int
    code: str


class BatchIds(NamedTuple):
    """A batch's idempotency key and its assigned record ids."""

    key: bytes
    records: tuple[bytes | None, ...]


class Group(NamedTuple):
    """A patient's next queued batch parts, which are recorded together, with their sequence numbers. `id` is set if an
    earlier attempt has started to record them.

    `follows_another` means that another process recorded the patient's previous group.
    """

    identity: bytes
    id: bytes | None
    numbers: list[int]
    parts: list[bytes]
    follows_another: bool


class Run(NamedTuple):
    """The progress of recording one set of a patient's queued changes on the ledger.

    `same` maps the record ids that the queue assigned to the actual ledger ids. `is_done` means that all records were
    duplicates, so none was sent.
    """

    same: Mapping[bytes, bytes]
    is_done: bool


class Inbox:
    """The queue's tables. Methods are thread-safe, block, and raise Refused `database.*`.

    The methods that record a patient's progress raise Refused `receiving.taken_over` without that patient's lease.
    """

    def __init__(self, database: Database, bytes_max: int) -> None:
        for schema in (SCHEMA, traffic.SCHEMA, queued_patients.SCHEMA, staff_inbox.SCHEMA):
            database.prepare(schema)
        pending_restrictions.prepare(database)
        self.database = database
        self.leases = Leases(database)
        self._bytes_max = bytes_max
        insert = database.backend.insert(RECORDS)
        conflict_updates = {
            "earlier": sa.func.coalesce(RECORDS.c.earlier, insert.excluded.earlier),
            "batch": insert.excluded.batch,
            "ledger_id": insert.excluded.ledger_id,
        }
        self._insert_records = insert.on_conflict_do_update(index_elements=["record"], set_=conflict_updates)

    # --- enqueuing ----------------------------------------------------------------------------------------------------

    def store_batches(self, rows: Sequence[Row]) -> list[State | None]:
        """Store batches in one durable transaction, skipping those whose key is known and has not failed.

        Return each batch's status, or None if it was not stored because one of its patients has just been erased.

        Raises:
            Refused: `receiving.full`.
        """
        database = self.database
        with database.write() as transaction:
            stored_rows = _select(transaction, _BATCHES, [batch_key(database, row.key) for row in rows])
            states = {
                state.key: state for state in (_state(transaction, batch_row) for batch_row in stored_rows)
            }
            if failed_keys := [
                key for key, state in states.items() if state.code and not state.pending_parts
            ]:
                delete_batches(transaction, [batch_key(database, states.pop(key).key) for key in failed_keys])
            identities = {patient.identity for row in rows for patient in row.patients}
            identities_by_key = {account_key(database, identity): identity for identity in identities}
            erased_identities = {
                identities_by_key[erased_row.account]
                for erased_row in _select(transaction, _ERASED, identities_by_key)
            }
            if 1 < len(identities) <= ROWS_PER_STATEMENT:
                transaction.load_keys(
                    [database.patient_ref(identity) for identity in identities - erased_identities]
                )
            new_rows = []
            for row in rows:
                is_erased = any(patient.identity in erased_identities for patient in row.patients)
                if row.key not in states and not is_erased:
                    states[row.key] = State(row.key, tuple(row.records), len(row.parts), 0, "")
                    new_rows.append(row)
            self._insert_parts(transaction, new_rows)
            now_ms = wall_ms()
            insert_batches(
                transaction,
                [(states[row.key], now_ms, [identity for identity, _ in row.parts]) for row in new_rows],
            )
            upsert_people(transaction, [patient for row in new_rows for patient in row.patients])
            self._insert_references(transaction, new_rows)
            for account, consent in (consent for row in new_rows for consent in row.consents):
                pending_restrictions.note_queued(transaction, account, [consent])
            for is_unhurried in {row.is_unhurried for row in new_rows}:
                parts = (
                    part for row in new_rows if row.is_unhurried == is_unhurried for part in row.priorities
                )
                queued_patients.note_accepted(transaction, parts, now_ms, is_unhurried=is_unhurried)
        return [states.get(row.key) for row in rows]

    def _insert_parts(self, transaction: DatabaseTransaction, rows: Sequence[Row]) -> None:
        parts = [(row, identity, contents) for row in rows for identity, contents in row.parts]
        if not parts:
            return
        size = sum(len(contents) for *_, contents in parts)
        pending_bytes, first_number = add_to_totals(transaction, size, len(parts))
        is_urgent = any(
            row.consents or any(priority == queued_patients.CRITICAL for _, priority in row.priorities)
            for row in rows
        )
        if pending_bytes > self._bytes_max * (1 + URGENT_RESERVE_SHARE if is_urgent else 1):
            raise Refused(
                "receiving.full",
                f"{pending_bytes} bytes are waiting to be recorded; the limit is {self._bytes_max}",
            )
        traffic.note(transaction, size, wall_ms())
        part_rows, leases = [], {}
        for number, (row, identity, contents) in enumerate(parts, first_number):
            columns = part_row(transaction, identity, number, batch_key(self.database, row.key), contents)
            is_signed_here = row.has_session and self.leases.is_recording
            part_rows.append(columns | {"session_at": self.leases.holder if is_signed_here else None})
            if identity not in leases:
                leases[identity] = self.leases.first_lease(columns["patient"], number)
        transaction.insert(PARTS, part_rows)
        transaction.insert_new(LEASES, list(leases.values()))

    def _insert_references(self, transaction: DatabaseTransaction, rows: Sequence[Row]) -> None:
        database = self.database
        reference_hashes = [
            mapping.reference_hash
            for row in rows
            for mapping in row.references
            if mapping.reference_hash is not None
        ]
        name_rows = {
            name_row.mark: name_row._asdict() for name_row in _select(transaction, _NAMES, reference_hashes)
        }
        record_rows: dict[bytes, dict[str, Any]] = {}
        for row in rows:
            batch_hash = batch_key(database, row.key)
            for reference_hash, identity, record_id in row.references:
                patient, key, earlier_key = (
                    database.patient_ref(identity),
                    record_key(database, record_id),
                    None,
                )
                if reference_hash is not None:
                    previous_row = name_rows.get(reference_hash)
                    if (
                        previous_row is not None
                        and previous_row["patient"] == patient
                        and previous_row["record"] != key
                    ):
                        earlier_key = previous_row["record"]
                    name_rows[reference_hash] = {"mark": reference_hash, "patient": patient, "record": key}
                columns = {"record": key, "patient": patient, "batch": batch_hash, "earlier": None}
                record_row = record_rows.setdefault(
                    key, columns | {"ledger_id": transaction.encrypt(patient, record_id)}
                )
                record_row["earlier"] = record_row["earlier"] or earlier_key
            if row.retry_seed is not None and row.references:
                patient, key = (
                    database.patient_ref(row.references[0].account),
                    record_key(database, row.retry_seed.key),
                )
                columns = {"record": key, "patient": patient, "batch": batch_hash, "earlier": None}
                record_rows[key] = columns | {"ledger_id": transaction.encrypt(patient, row.retry_seed.value)}
        transaction.upsert(NAMES, list(name_rows.values()))
        if record_rows:
            transaction.execute(self._insert_records, list(record_rows.values()))

    # --- lookups ------------------------------------------------------------------------------------------------------

    def state(self, key: bytes) -> State | None:
        """Return a batch's status, or None."""
        with self.database.read() as transaction:
            return _find_state(transaction, batch_key(self.database, key))

    def knows(self, key: bytes, record_ids: Sequence[bytes]) -> bool:
        """Return whether the queue has a batch with this key or has assigned any of these record ids."""
        values = {
            "of": batch_key(self.database, key),
            "some": [record_key(self.database, record_id) for record_id in record_ids],
        }
        with self.database.read() as transaction:
            return bool(transaction.execute(_KNOWS, values).scalar())

    def count_accepted_parts(self) -> int:
        """Return the number of batch parts that the queue has ever accepted."""
        with self.database.read() as transaction:
            totals = transaction.execute(_TOTALS).first()
        return 0 if totals is None else int(totals.last_number)

    def resolve_references(
        self, reference_hashes: Collection[bytes]
    ) -> dict[bytes, tuple[QueuedPatient, bytes]]:
        """Map each known hashed reference to its patient and current record id."""
        with self.database.read() as transaction:
            return {
                row.mark: (transaction.unpack(row.person, QueuedPatient), transaction.decrypt(row.ledger_id))
                for row in _select(transaction, _RESOLVE_REFERENCES, reference_hashes)
            }

    def is_erased(self, identity: bytes, identifier_hashes: Iterable[bytes]) -> bool:
        """Return whether an account was erased or, without an account, whether a hashed identifier is blocked."""
        with self.database.read() as transaction:
            if identity:
                return bool(_select(transaction, _ERASED, [account_key(self.database, identity)]))
            return bool(_select(transaction, _BLOCKED, identifier_hashes))

    def has_account(self, identity: bytes) -> bool:
        """Return whether the queue has seen this account."""
        with self.database.read() as transaction:
            return (
                transaction.execute(_PERSON, {"of": self.database.patient_ref(identity)}).first() is not None
            )

    def ledger_id(self, record_id: bytes) -> bytes:
        """Return the actual ledger id for an assigned record id."""
        with self.database.read() as transaction:
            row = transaction.execute(_RECORD, {"of": record_key(self.database, record_id)}).first()
            return record_id if row is None else transaction.decrypt(row.ledger_id)

    def record(self, record_id: bytes) -> tuple[bytes, bytes, State | None, list[bytes]] | None:
        """Look up an assigned record id.

        Return its patient, ledger id, batch status and pending encoded parts, or None.
        """
        with self.database.read() as transaction:
            row = transaction.execute(_RECORD, {"of": record_key(self.database, record_id)}).first()
            if row is None:
                return None
            packed_patient = transaction.execute(_PERSON, {"of": row.patient}).one().person
            state, parts = _find_state(transaction, row.batch), []
            if state is not None and state.pending_parts:
                pending_query = sa.select(PARTS.c.contents).where(
                    PARTS.c.patient == row.patient, PARTS.c.batch == row.batch
                )
                parts = [
                    transaction.decrypt(ciphertext)
                    for ciphertext in transaction.execute(pending_query).scalars().all()
                ]
            identity = transaction.unpack(packed_patient, QueuedPatient).identity
            return identity, transaction.decrypt(row.ledger_id), state, parts

    # --- recording ----------------------------------------------------------------------------------------------------

    def next_group(self, patient: PatientRef, bytes_max: int | None = None) -> Group | None:
        """Take a patient's lease, and return the next group of queued batch parts to record: an interrupted group, or
        else as many pending parts as fit the size limit.

        Return None if another process has the lease, or if nothing is pending. If the group is larger than `bytes_max`,
        its `parts` are left empty.
        """
        if not self.leases.claim(patient):
            return None
        with self.database.read() as transaction:
            rows = transaction.execute(_NEXT_PARTS, {"of": patient}).all()
            part_numbers: list[int] = []
            group_bytes = 0
            for row in rows:
                needs_other_process = row.group_id is None and row.session_at not in (
                    None,
                    rows[0].session_at,
                )
                is_full = group_bytes + row.size > GROUP_BYTES_MAX
                if part_numbers and (row.group_id != rows[0].group_id or is_full or needs_other_process):
                    break
                group_bytes += row.size
                part_numbers.append(row.number)
            if not part_numbers:
                return None
            patient_row = transaction.execute(_PERSON, {"of": patient}).one()
            numbers_to_load = part_numbers if bytes_max is None or group_bytes <= bytes_max else []
            parts = (
                transaction.execute(_CONTENTS, {"of": patient, "numbers": numbers_to_load}).scalars().all()
            )
            return Group(
                transaction.unpack(patient_row.person, QueuedPatient).identity,
                rows[0].group_id,
                part_numbers,
                [transaction.decrypt(ciphertext) for ciphertext in parts],
                patient_row.recorded_by not in (None, self.leases.holder),
            )

    def assign_group(self, identity: bytes, group_id: bytes, part_numbers: Sequence[int]) -> None:
        """Durably assign a patient's parts to a group before they are sent to the ledger."""
        patient = self.database.patient_ref(identity)
        with self.database.write() as transaction:
            self.leases.require(transaction, patient)
            self.leases.require_no_import(transaction, patient)
            values = {"of": patient, "numbers": list(part_numbers), "group_id": group_id}
            transaction.execute(_ASSIGN_GROUP, values)

    def save_run(self, identity: bytes, digest: bytes, run: Run) -> None:
        """Durably store an import's progress until `finish_parts` is called."""
        with self.database.write() as transaction:
            self.leases.require(transaction, self.database.patient_ref(identity))
            transaction.upsert(RUNS, run_row(transaction, identity, digest, run))

    def load_run(self, digest: bytes) -> Run:
        """Return the stored progress of an import."""
        with self.database.read() as transaction:
            packed_run = transaction.execute(sa.select(RUNS.c.run).where(RUNS.c.digest == digest)).scalar()
            return Run({}, is_done=False) if packed_run is None else transaction.unpack(packed_run, Run)

    def finish_parts(
        self,
        identity: bytes,
        part_numbers: Sequence[int],
        *,
        height: int,
        error_code: str,
        ledger_ids: Mapping[bytes, bytes],
    ) -> None:
        """Durably remove parts that the ledger recorded, or rejected with `error_code`.

        `ledger_ids` maps assigned ids to ledger ids.
        """
        patient = self.database.patient_ref(identity)
        with self.database.write() as transaction:
            self.leases.require(transaction, patient)
            first_part = transaction.execute(_NEXT_PART, {"of": patient}).first()
            batch_hashes = remove_parts(transaction, patient, part_numbers, height, error_code)
            if error_code:
                _restore_earlier_versions(transaction, patient, batch_hashes)
            if ledger_ids:
                rows = [
                    {
                        "of": record_key(self.database, assigned_id),
                        "ledger_id": transaction.encrypt(patient, ledger_id),
                    }
                    for assigned_id, ledger_id in ledger_ids.items()
                ]
                transaction.execute(_UPDATE_RECORD, rows)
            transaction.execute(_DELETE_RUNS, {"of": patient})
            transaction.execute(_UPDATE_PERSON, {"of": patient, "recorded_by": self.leases.holder})
            next_part = transaction.execute(_NEXT_PART, {"of": patient}).first()
            self.leases.finish(transaction, patient, None if next_part is None else next_part.number)
            if next_part is None:
                queued_patients.forget(transaction, patient)
            if next_part and next_part.session_at not in (
                None,
                self.leases.holder,
                first_part and first_part.session_at,
            ):
                # Only that process can have the practitioner sign the next part.
                self.leases.transfer(transaction, patient, next_part.session_at)

    # --- maintenance --------------------------------------------------------------------------------------------------

    def schedule_erasure(self, erasure_id: bytes, due_ms: int) -> None:
        """Durably schedule an erasure."""
        schedule_erasure(self.database, erasure_id, due_ms)

    def due_erasures(self, now_ms: int) -> list[bytes]:
        """Return the scheduled erasures that are due."""
        query = sa.select(SCHEDULED_ERASURES.c.erasure).where(SCHEDULED_ERASURES.c.due_ms <= now_ms)
        with self.database.read() as transaction:
            rows = transaction.execute(query.limit(ERASURES_AT_ONCE_MAX)).scalars().all()
            return [transaction.decrypt(ciphertext) for ciphertext in rows]

    def unschedule_erasure(self, erasure_id: bytes) -> None:
        """Remove an erasure from the schedule."""
        with self.database.write() as transaction:
            erasure_hash = erasure_row(transaction, erasure_id, 0)["mark"]
            transaction.execute(SCHEDULED_ERASURES.delete().where(SCHEDULED_ERASURES.c.mark == erasure_hash))

    def sweep(self) -> None:
        """Delete the status of finished batches older than STATUS_RETENTION_MS, in short transactions."""
        expired_query = sa.select(BATCHES.c.key).where(
            BATCHES.c.waiting == 0, BATCHES.c.at_ms < wall_ms() - STATUS_RETENTION_MS
        )
        while True:
            with self.database.write() as transaction:
                keys = transaction.execute(expired_query.limit(ROWS_PER_STATEMENT)).scalars().all()
                if not keys:
                    return
                delete_batches(transaction, keys)


def batch_key(database: Database, key: bytes) -> bytes:
    """Return the keyed hash of a batch's idempotency key."""
    return database.lookup("queue.batch", key)


def account_key(database: Database, identity: bytes) -> bytes:
    """Return the keyed hash under which an erased account is listed."""
    return database.lookup("queue.erased", identity)


def part_row(
    transaction: DatabaseTransaction, identity: bytes, part_number: int, batch_hash: bytes, contents: bytes
) -> dict[str, Any]:
    """Return the row for a patient's part of the batch with the keyed hash `batch_hash`."""
    patient = transaction.database.patient_ref(identity)
    row = {"patient": patient, "number": part_number, "batch": batch_hash, "size": len(contents)}
    return row | {"contents": transaction.encrypt(patient, contents)}


def run_row(transaction: DatabaseTransaction, identity: bytes, digest: bytes, run: Run) -> dict[str, Any]:
    """Return the row for an import's progress."""
    patient = transaction.database.patient_ref(identity)
    return {"digest": digest, "patient": patient, "run": transaction.pack(patient, run)}


def schedule_erasure(database: Database, erasure_id: bytes, due_ms: int) -> None:
    """Durably make the queue carry out a requested erasure when it is due."""
    with database.write() as transaction:
        transaction.upsert(SCHEDULED_ERASURES, erasure_row(transaction, erasure_id, due_ms))


def erasure_row(transaction: DatabaseTransaction, erasure_id: bytes, due_ms: int) -> dict[str, Any]:
    """Return the row for a scheduled erasure."""
    erasure_hash = transaction.database.lookup("queue.erasure", erasure_id)
    return {"mark": erasure_hash, "erasure": transaction.encrypt(None, erasure_id), "due_ms": due_ms}


def insert_batches(
    transaction: DatabaseTransaction, batches: Iterable[tuple[State, int, Collection[bytes]]]
) -> None:
    """Store the status of batches, each with its time of arrival and its patients' accounts."""
    database, rows, members = transaction.database, [], []
    for state, at_ms, accounts in batches:
        key, patients = (
            batch_key(database, state.key),
            [database.patient_ref(account) for account in accounts],
        )
        owner = patients[0] if len(patients) == 1 else None
        if owner is None:
            members += [{"batch": key, "patient": patient} for patient in patients]
        row = {"key": key, "patient": owner, "ids": transaction.pack(owner, (state.key, state.records))}
        rows.append(
            row | {"waiting": state.pending_parts, "height": state.height, "code": state.code, "at_ms": at_ms}
        )
    transaction.insert(BATCHES, rows)
    transaction.insert(MEMBERS, members)


def delete_batches(transaction: DatabaseTransaction, keys: Sequence[bytes]) -> None:
    """Delete the status of the batches with these keyed hashes."""
    transaction.execute(BATCHES.delete().where(BATCHES.c.key.in_(keys)))
    transaction.execute(MEMBERS.delete().where(MEMBERS.c.batch.in_(keys)))


def upsert_people(transaction: DatabaseTransaction, patients: Iterable[QueuedPatient]) -> None:
    """Store patients' latest Patient resources."""
    patients_by_ref = {transaction.database.patient_ref(patient.identity): patient for patient in patients}
    transaction.upsert(
        PEOPLE,
        [
            {"patient": ref, "person": transaction.pack(ref, patient)}
            for ref, patient in patients_by_ref.items()
        ],
    )


def add_to_totals(transaction: DatabaseTransaction, size: int, part_count: int = 0) -> tuple[int, int]:
    """Add `size` to the queue's pending bytes, and reserve sequence numbers for new batch parts. Return the new byte
    total and the first reserved number.
    """
    totals = transaction.execute(_TOTALS).first()
    pending_bytes, last_number = (0, 0) if totals is None else (totals.pending_bytes, totals.last_number)
    values = {"one": 1, "pending_bytes": pending_bytes + size, "last_number": last_number + part_count}
    transaction.execute(TOTALS.insert() if totals is None else _UPDATE_TOTALS, values)
    return pending_bytes + size, last_number + 1


def remove_parts(
    transaction: DatabaseTransaction,
    patient: PatientRef,
    part_numbers: Sequence[int],
    height: int,
    error_code: str,
) -> list[bytes]:
    """Delete a patient's parts, and add their outcome to their batches' status. Return those batches' keyed hashes."""
    parameters = {"of": patient, "numbers": list(part_numbers)}
    if parts := transaction.execute(_SIZES, parameters).all():
        transaction.execute(_DELETE_PARTS, parameters)
        transaction.execute(
            _PART_DONE, [{"of": part.batch, "at": height, "error": error_code} for part in parts]
        )
        add_to_totals(transaction, -sum(part.size for part in parts))
    return [part.batch for part in parts]


def _restore_earlier_versions(
    transaction: DatabaseTransaction, patient: PatientRef, batch_hashes: Sequence[bytes]
) -> None:
    """Make the references of rejected records point to their previous versions again."""
    earlier_records = RECORDS.alias()
    previous_id = (
        sa.select(earlier_records.c.ledger_id)
        .where(earlier_records.c.record == RECORDS.c.earlier)
        .scalar_subquery()
    )
    update_rejected = RECORDS.update().where(
        RECORDS.c.patient == patient, RECORDS.c.batch.in_(batch_hashes), RECORDS.c.earlier.is_not(None)
    )
    transaction.execute(update_rejected.values(ledger_id=sa.func.coalesce(previous_id, RECORDS.c.ledger_id)))


def _select(
    transaction: DatabaseTransaction, query: sa.Executable, keys: Iterable[bytes]
) -> list[sa.Row[Any]]:
    """Return the rows of a query for any number of keys."""
    unique_keys = list(dict.fromkeys(keys))
    return [
        row
        for start in range(0, len(unique_keys), ROWS_PER_STATEMENT)
        for row in transaction.execute(query, {"some": unique_keys[start : start + ROWS_PER_STATEMENT]}).all()
    ]


def _find_state(transaction: DatabaseTransaction, batch_hash: bytes) -> State | None:
    return next((_state(transaction, row) for row in _select(transaction, _BATCHES, [batch_hash])), None)


def _state(transaction: DatabaseTransaction, row: sa.Row[Any]) -> State:
    key, record_ids = transaction.unpack(row.ids, BatchIds)
    return State(key, record_ids, row.waiting, row.height, row.code)
