"""The connector's sync state for one source server.

It holds resource references, their patients and keyed hashes of their versions, but no content, under each
patient's key. A version counts as
submitted only after the queue has stored it. Its reference is written beforehand, so that a deletion is still
detected if the process crashes in between. Pages of resources are in the order of their references' keyed hashes.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from enum import IntEnum
from typing import Any, Final, NamedTuple

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction, PatientRef
from consilium.gateway.protocols.connector import erasure
from consilium.gateway.protocols.connector.members import Term, terms_of
from consilium.gateway.protocols.connector.tables import (
    BATCHES,
    ERASED_ROW,
    ERASED_STATUS,
    ERASED_SUBJECTS,
    PRESENT,
    RESOURCES,
    SCHEMA,
    SOURCES,
    SUBJECT_MARKS,
    VALUES,
)
from consilium.gateway.protocols.connector.versions import Version
from consilium.ingest.queue.contents import QueueHasher
from consilium.ledger.errors import Refused

NAME_DIGITS: Final = 16
ROWS_PER_STATEMENT: Final = 500
STATUS: Final = "status"
UNLINKED: Final = "unlinked"
"""The name of the stored flag that is true if an earlier release's sync state was imported without the server's URL."""
_PARTS_WITH_NAMES: Final = ("left_out", "merged")
"""The fields of the status report that contain resource references."""

_IS_ABSENT: Final = ~sa.exists().where(
    PRESENT.c.source == RESOURCES.c.source, PRESENT.c.name == RESOURCES.c.name
)


class SyncStatus(IntEnum):
    """The sync status of a resource."""

    TAKEN = 0
    HELD = 1
    """The patient is excluded, for example by an opt-out."""
    REFUSED = 2
    GONE = 3
    LEAVING = 4
    """Submission has started, and the queue may or may not have the resource."""
    ERASED = ERASED_STATUS


class ResourceState(NamedTuple):
    """The state of one source resource.

    `mark` is the hash of its latest version, and `times` counts its submissions.
    """

    name: str
    patient: str
    mark: bytes
    fate: SyncStatus
    times: int

    @property
    def subject(self) -> str:
        """The reference whose key encrypts this state: that of the patient, or else the resource's own."""
        return self.patient or self.name

    @property
    def is_submitted(self) -> bool:
        """Whether the queue may hold an active version of the resource."""
        return self.fate is SyncStatus.LEAVING or (self.times > 0 and self.fate is not SyncStatus.GONE)


def source_name(base: str) -> str:
    """Return the name of the server at a base URL."""
    return hashlib.sha256(base.encode()).hexdigest()[:NAME_DIGITS]


def source_id(database: Database, name: str) -> bytes:
    """Return the keyed hash of a server's name."""
    return database.lookup("connector.source", name)


def stored_sources(database: Database) -> list[bytes]:
    """Return the ids of the servers that have sync state."""
    database.prepare(SCHEMA)
    with database.read() as transaction:
        return sorted(transaction.execute(SOURCES.select()).scalars())


class SyncStateStore:
    """The sync state of the server with the id `source`. Methods are thread-safe, block, and raise `database.*`."""

    def __init__(self, database: Database, source: bytes, base: str = "") -> None:
        self._database = database
        self._source = source
        self._base = base
        self._hasher = QueueHasher.of(database)

    @classmethod
    def open(cls, database: Database, base: str) -> SyncStateStore:
        """Prepare the store, and return the state of the server at a base URL."""
        database.prepare(SCHEMA)
        store = cls(database, source_id(database, source_name(base)), base)
        store.register()
        if store.get_value(UNLINKED, default=False):
            after_name = ""
            while page := store._page(after_name, ROWS_PER_STATEMENT, RESOURCES.c.source == store._source):
                store.save_states(page)
                after_name = page[-1].name
            store.set_value(UNLINKED, value=False)
        with database.write() as transaction:
            erasure.erase_blocked_subjects(transaction)
        database.destroy_retired_keys()
        return store

    @property
    def lock_name(self) -> str:
        """The name of the database lock that the server's running connector holds."""
        return f"connector-{self._source.hex()}"

    def register(self) -> None:
        """Add the server to those that `stored_sources` returns."""
        with self._database.write() as transaction:
            transaction.insert_new(SOURCES, {"source": self._source})

    def find(self, references: Iterable[str]) -> dict[str, ResourceState]:
        """Return the stored state of the given references, omitting unknown ones."""
        name_hashes, states = [self._hash("name", reference) for reference in references], []
        for start in range(0, len(name_hashes), ROWS_PER_STATEMENT):
            batch_condition = RESOURCES.c.name.in_(name_hashes[start : start + ROWS_PER_STATEMENT])
            states += self._page("", ROWS_PER_STATEMENT, RESOURCES.c.source == self._source, batch_condition)
        return {state.name: state for state in sorted(states)}

    def erased_names(self, references: Iterable[str]) -> set[str]:
        """Return the references, among `references`, whose patient has been erased."""
        names_by_hash = {self._hash("name", reference): reference for reference in references}
        is_erased = (RESOURCES.c.source == self._source) & (RESOURCES.c.status == ERASED_STATUS)
        with self._database.read() as transaction:
            return {
                names_by_hash[name_hash]
                for name_hash in _stored_values(transaction, RESOURCES.c.name, names_by_hash, is_erased)
            }

    def erased_patients(self, patient_references: Iterable[str]) -> set[str]:
        """Return those of the server's patients who have been erased."""
        patients_by_subject = {
            self._subject(patient_reference): patient_reference for patient_reference in patient_references
        }
        with self._database.read() as transaction:
            return {
                patients_by_subject[PatientRef(subject)]
                for subject in _stored_values(transaction, ERASED_SUBJECTS.c.subject, patients_by_subject)
            }

    def erase(self, patient_references: Iterable[str]) -> None:
        """Erase the ids of these patients."""
        with self._database.write() as transaction:
            erasure.erase_subjects(transaction, map(self._subject, patient_references))
        self._database.destroy_retired_keys()

    def link(self, keys_by_patient: Mapping[str, Iterable[str]]) -> None:
        """Store the keys of patients' record numbers, so that an erasure also finds patients who have no records
        here.
        """
        with self._database.write() as transaction:
            unerased_patients = keys_by_patient.keys() - self.erased_patients(keys_by_patient)
            self._create_keys(transaction, {self._subject(patient) for patient in unerased_patients})
            rows = [
                {"mark": self._hasher.hash_patient_key(key), "patient": self._subject(patient)}
                for patient in unerased_patients
                for key in keys_by_patient[patient]
            ]
            transaction.insert_new(SUBJECT_MARKS, rows)

    def term_hash(self, term: Term) -> bytes:
        """Return the keyed hash of a way to name a patient. This does not block."""
        return self._database.lookup("connector.term", self._source, *term)

    def describe(self, patients: Sequence[Version]) -> None:
        """Store the terms of Patient resources, so that a reviewer's replay can apply the patient lists."""
        with self._database.write() as transaction:
            erased_patients = self.erased_patients(patient.name for patient in patients)
            rows = [
                {"mark": self.term_hash(term), "patient": self._subject(patient.name)}
                for patient in patients
                if patient.name not in erased_patients
                for term in terms_of(patient)
            ]
            transaction.insert_new(SUBJECT_MARKS, rows)

    def term_hashes(self, marks: Collection[bytes]) -> set[bytes]:
        """Return the stored terms of this server's patients who have one of the ingestion queue's marks."""
        columns = SUBJECT_MARKS.c
        with self._database.read() as transaction:
            subjects = sa.select(columns.patient).where(columns.mark.in_(marks))
            hashes: set[bytes] = set()
            for subject in transaction.execute(subjects.distinct()).scalars().all():
                hashes.update(
                    transaction.execute(sa.select(columns.mark).where(columns.patient == subject)).scalars()
                )
                # An earlier release stored no terms, but its states name the patient.
                states = self._page("", 1, RESOURCES.c.source == self._source, RESOURCES.c.patient == subject)
                hashes.update(self.term_hash(("patient", state.patient)) for state in states)
            return hashes

    def save_states(self, states: Sequence[ResourceState], batch_key: bytes = b"") -> None:
        """Durably store resource states. If `batch_key` is given, also track that batch as pending."""
        if not states:
            return
        with self._database.write() as transaction:
            subjects = {state.subject for state in states}
            subjects_by_name = {
                subject_name: self._subject(subject_name)
                for subject_name in subjects - self.erased_patients(subjects)
            }
            self._create_keys(transaction, set(subjects_by_name.values()))
            transaction.upsert(
                RESOURCES,
                [self._row(transaction, state, subjects_by_name.get(state.subject)) for state in states],
            )
            if self._base:
                hash_rows = [
                    {"mark": self._hasher.hash_reference(f"{self._base}/{name}"), "patient": subject}
                    for name, subject in subjects_by_name.items()
                ]
                transaction.insert_new(SUBJECT_MARKS, hash_rows)
            if batch_key and states[0].subject in subjects_by_name:
                self.track(batch_key, [state.name for state in states], states[0].subject)

    def track(self, batch_key: bytes, references: Sequence[str], patient_reference: str) -> None:
        """Record a patient's batch and its resource references as pending. `batch_key` is already a keyed hash."""
        with self._database.write() as transaction:
            subject = self._subject(patient_reference)
            row = {"source": self._source, "key": batch_key, "patient": subject}
            transaction.upsert(BATCHES, row | {"names": transaction.pack(subject, references)})

    def _create_keys(self, transaction: DatabaseTransaction, subjects: set[PatientRef]) -> None:
        """Create the missing keys with one commit."""
        keys = self._database.keys
        keys.create(subjects - keys.of_patients(list(subjects)).keys())
        transaction.load_keys(list(subjects))

    def _row(
        self, transaction: DatabaseTransaction, state: ResourceState, subject: PatientRef | None
    ) -> dict[str, Any]:
        row: dict[str, Any] = {
            "source": self._source,
            "name": self._hash("name", state.name),
            "kind": self._hash("kind", state.name.partition("/")[0]),
        }
        if subject is None:
            return row | ERASED_ROW
        return row | {
            "patient": subject,
            "status": int(state.fate),
            "is_unsettled": state.fate in (SyncStatus.HELD, SyncStatus.REFUSED, SyncStatus.LEAVING),
            "is_submitted": state.is_submitted,
            "state": transaction.pack(subject, state),
        }

    def pending_batches(self, after_key: bytes, limit: int) -> list[tuple[bytes, list[str]]]:
        """Return up to `limit` pending batches with keys after `after_key`, each with its references."""
        query = BATCHES.select().where(BATCHES.c.source == self._source, BATCHES.c.key > after_key)
        with self._database.read() as transaction:
            rows = transaction.execute(query.order_by(BATCHES.c.key).limit(limit)).all()
            return [(row.key, transaction.unpack(row.names, list[str])) for row in rows]

    def untrack(self, batch_keys: Sequence[bytes]) -> None:
        """Stop tracking batches that the ledger has recorded or rejected."""
        if batch_keys:
            delete_statement = BATCHES.delete().where(
                BATCHES.c.source == self._source, BATCHES.c.key == sa.bindparam("of")
            )
            with self._database.write() as transaction:
                transaction.execute(delete_statement, [{"of": key} for key in batch_keys])

    def unsettled(self, after_name: str, limit: int) -> list[ResourceState]:
        """Return the page of held, rejected or possibly unsubmitted resources that follows the reference
        `after_name`.
        """
        return self._page(
            after_name, limit, RESOURCES.c.source == self._source, RESOURCES.c.is_unsettled == sa.true()
        )

    def states_of_patient(self, patient_reference: str, after_name: str, limit: int) -> list[ResourceState]:
        """Return the page of a patient's resources that follows the reference `after_name`."""
        patient_condition = RESOURCES.c.patient == self._subject(patient_reference)
        return self._page(after_name, limit, patient_condition, RESOURCES.c.status != int(SyncStatus.GONE))

    def counts(self) -> dict[SyncStatus, int]:
        """Return the number of resources with each status."""
        status = RESOURCES.c.status
        query = sa.select(status, sa.func.count().label("total")).where(RESOURCES.c.source == self._source)
        with self._database.read() as transaction:
            rows = transaction.execute(query.group_by(status).order_by(status)).all()
        return {SyncStatus(row.status): row.total for row in rows}

    # --- reconciliation -----------------------------------------------------------------------------------------------

    def mark_present(self, references: Iterable[str]) -> None:
        """Mark references as present on the server."""
        with self._database.write() as transaction:
            transaction.insert_new(
                PRESENT,
                [{"source": self._source, "name": self._hash("name", reference)} for reference in references],
            )

    def clear_present(self) -> None:
        """Clear the marks of the previous reconciliation, in short transactions."""
        source_condition = PRESENT.c.source == self._source
        batch_query = (
            sa.select(PRESENT.c.name).where(source_condition).limit(10 * ROWS_PER_STATEMENT).correlate(None)
        )
        while True:
            with self._database.write() as transaction:
                if not transaction.execute(
                    PRESENT.delete().where(source_condition, PRESENT.c.name.in_(batch_query))
                ).rowcount:
                    return

    def count_missing(self, resource_type: str) -> tuple[int, int]:
        """Return how many submitted resources of a type are missing from the server, and the type's total."""
        total_query = (
            sa.select(sa.func.count()).select_from(RESOURCES).where(self._is_submitted(resource_type))
        )
        with self._database.read() as transaction:
            return transaction.execute(total_query.where(_IS_ABSENT)).scalar_one(), transaction.execute(
                total_query
            ).scalar_one()

    def missing_names(self, resource_type: str, after_name: str, limit: int) -> list[str]:
        """Return a page of the submitted references that are missing from the server."""
        return [
            state.name
            for state in self._page(after_name, limit, self._is_submitted(resource_type), _IS_ABSENT)
        ]

    # --- key-value state ----------------------------------------------------------------------------------------------

    def get_value(self, key: str, default: Any = None) -> Any:
        """Return a stored value, such as a sync position or the URL of a running export."""
        query = sa.select(VALUES.c.value).where(VALUES.c.name == self._hash("value", key))
        with self._database.read() as transaction:
            encrypted_value = transaction.execute(query).scalar()
            return default if encrypted_value is None else json.loads(transaction.decrypt(encrypted_value))

    def set_value(self, key: str, value: Any) -> None:
        """Store a JSON value under a key."""
        with self._database.write() as transaction:
            encrypted_value = transaction.encrypt(None, json.dumps(value).encode())
            transaction.upsert(
                VALUES, {"name": self._hash("value", key), "source": self._source, "value": encrypted_value}
            )

    def save_status(self, status: Mapping[str, Any]) -> None:
        """Store a status report. Each entry that names resources is encrypted under their patients' keys."""
        with self._database.write() as transaction:
            public_status, encrypted_entries = dict(status), []
            for part in _PARTS_WITH_NAMES:
                entries = dict(status.get(part, {}))
                public_status[part] = {
                    resource_type: reason
                    for resource_type, reason in entries.items()
                    if "/" not in resource_type
                }
                states_by_name = self.find(text for entry in entries.items() for text in entry)
                for name in filter(states_by_name.__contains__, entries):
                    subjects = [
                        states_by_name[text].subject
                        for text in (name, entries[name])
                        if text in states_by_name
                    ]
                    ciphertext = json.dumps([part, name, entries[name]]).encode()
                    for subject in subjects:
                        ciphertext = transaction.encrypt(self._subject(subject), ciphertext)
                    encrypted_entries.append([len(subjects), ciphertext.hex()])
            self.set_value(STATUS, public_status | {"encrypted": encrypted_entries})

    def status(self) -> dict[str, Any]:
        """Return the last status report, without the entries about erased patients."""
        with self._database.read() as transaction:
            status: dict[str, Any] = self.get_value(STATUS, {})
            for layer_count, hex_ciphertext in status.pop("encrypted", ()):
                entry = bytes.fromhex(hex_ciphertext)
                try:
                    for _ in range(layer_count):
                        entry = transaction.decrypt(entry)
                except Refused as refusal:
                    if refusal.code != "database.erased":
                        raise
                else:
                    part, name, value = json.loads(entry)
                    status[part][name] = value
        return status

    def _subject(self, patient_reference: str) -> PatientRef:
        return PatientRef(self._hash("subject", patient_reference))

    def _is_submitted(self, resource_type: str) -> sa.ColumnElement[bool]:
        return (RESOURCES.c.kind == self._hash("kind", resource_type)) & RESOURCES.c.is_submitted

    def _page(self, after_name: str, limit: int, *conditions: sa.ColumnElement[bool]) -> list[ResourceState]:
        query = sa.select(RESOURCES.c.state).where(*conditions, RESOURCES.c.status != ERASED_STATUS)
        query = query.order_by(RESOURCES.c.name).limit(limit)
        if after_name:
            query = query.where(RESOURCES.c.name > self._hash("name", after_name))
        with self._database.read() as transaction:
            return [
                transaction.unpack(packed_state, ResourceState)
                for packed_state in transaction.execute(query).scalars().all()
            ]

    def _hash(self, purpose: str, text: str) -> bytes:
        return self._database.lookup(f"connector.{purpose}", self._source, text)


def _stored_values(
    transaction: DatabaseTransaction,
    column: sa.Column[bytes],
    values: Collection[bytes],
    *conditions: sa.ColumnElement[bool],
) -> Iterator[bytes]:
    """Yield the `values` that occur in a column. The query runs in batches, so there may be any number of them."""
    value_list = list(values)
    for start in range(0, len(value_list), ROWS_PER_STATEMENT):
        batch_condition = column.in_(value_list[start : start + ROWS_PER_STATEMENT])
        yield from transaction.execute(sa.select(column).where(batch_condition, *conditions)).scalars().all()
