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
from consilium.gateway.connector import erasure
from consilium.gateway.connector.tables import (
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
from consilium.ingest.queue.contents import QueueHasher
from consilium.ledger.errors import Refused

NAME_DIGITS: Final = 16
ROWS_PER_STATEMENT: Final = 500
STATUS: Final = "status"
UNLINKED: Final = "unlinked"
"""The key that is true if an earlier release's state was imported without the server's URL."""
_NAMING: Final = ("left_out", "merged")
"""The parts of the status that name resources."""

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
    def is_there(self) -> bool:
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
        if store.said(UNLINKED, default=False):
            after = ""
            while page := store._page(after, ROWS_PER_STATEMENT, RESOURCES.c.source == store._source):
                store.note(page)
                after = page[-1].name
            store.say(UNLINKED, value=False)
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

    def find(self, names: Iterable[str]) -> dict[str, ResourceState]:
        """Return the stored state of the given references, omitting unknown ones."""
        wanted, found = [self._hash("name", one) for one in names], []
        for start in range(0, len(wanted), ROWS_PER_STATEMENT):
            some = RESOURCES.c.name.in_(wanted[start : start + ROWS_PER_STATEMENT])
            found += self._page("", ROWS_PER_STATEMENT, RESOURCES.c.source == self._source, some)
        return {one.name: one for one in sorted(found)}

    def erased(self, names: Iterable[str]) -> set[str]:
        """Return those of the references whose patient has been erased."""
        wanted = {self._hash("name", one): one for one in names}
        is_erased = (RESOURCES.c.source == self._source) & (RESOURCES.c.status == ERASED_STATUS)
        with self._database.read() as transaction:
            return {wanted[one] for one in _among(transaction, RESOURCES.c.name, wanted, is_erased)}

    def erased_patients(self, patients: Iterable[str]) -> set[str]:
        """Return those of the server's patients who have been erased."""
        wanted = {self._subject(one): one for one in patients}
        with self._database.read() as transaction:
            return {wanted[PatientRef(one)] for one in _among(transaction, ERASED_SUBJECTS.c.subject, wanted)}

    def erase(self, patients: Iterable[str]) -> None:
        """Erase the ids of these patients."""
        with self._database.write() as transaction:
            erasure.erase_subjects(transaction, map(self._subject, patients))
        self._database.destroy_retired_keys()

    def link(self, numbers: Mapping[str, Iterable[str]]) -> None:
        """Note the patient keys of patients' record numbers, by which an erasure finds those without records here."""
        with self._database.write() as transaction:
            kept = numbers.keys() - self.erased_patients(numbers)
            self._create_keys(transaction, {self._subject(one) for one in kept})
            rows = [
                {"mark": self._hasher.number(key), "patient": self._subject(patient)}
                for patient in kept
                for key in numbers[patient]
            ]
            transaction.insert_new(SUBJECT_MARKS, rows)

    def note(self, states: Sequence[ResourceState], delivery: bytes = b"") -> None:
        """Durably store resource states. If `delivery` is given, also track that batch as pending."""
        if not states:
            return
        with self._database.write() as transaction:
            subjects = {one.subject for one in states}
            kept = {one: self._subject(one) for one in subjects - self.erased_patients(subjects)}
            self._create_keys(transaction, set(kept.values()))
            transaction.upsert(
                RESOURCES, [self._row(transaction, one, kept.get(one.subject)) for one in states]
            )
            if self._base:
                marks = [
                    {"mark": self._hasher.name(f"{self._base}/{name}"), "patient": subject}
                    for name, subject in kept.items()
                ]
                transaction.insert_new(SUBJECT_MARKS, marks)
            if delivery and states[0].subject in kept:
                self.track(delivery, [one.name for one in states], states[0].subject)

    def track(self, delivery: bytes, names: Sequence[str], patient: str) -> None:
        """Track a patient's batch with these references as pending. Its key is a keyed hash already."""
        with self._database.write() as transaction:
            subject = self._subject(patient)
            row = {"source": self._source, "key": delivery, "patient": subject}
            transaction.upsert(BATCHES, row | {"names": transaction.pack(subject, names)})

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
            "is_submitted": state.is_there,
            "state": transaction.pack(subject, state),
        }

    def handed(self, after: bytes, most: int) -> list[tuple[bytes, list[str]]]:
        """Return up to `most` pending batches with keys after `after`, each with its references."""
        query = BATCHES.select().where(BATCHES.c.source == self._source, BATCHES.c.key > after)
        with self._database.read() as transaction:
            rows = transaction.execute(query.order_by(BATCHES.c.key).limit(most)).all()
            return [(row.key, transaction.unpack(row.names, list[str])) for row in rows]

    def decided(self, deliveries: Sequence[bytes]) -> None:
        """Stop tracking batches that the ledger has recorded or rejected."""
        if deliveries:
            one = BATCHES.delete().where(
                BATCHES.c.source == self._source, BATCHES.c.key == sa.bindparam("of")
            )
            with self._database.write() as transaction:
                transaction.execute(one, [{"of": key} for key in deliveries])

    def unsettled(self, after: str, most: int) -> list[ResourceState]:
        """Return the page of held, rejected or possibly unsubmitted resources that follows the reference `after`."""
        return self._page(
            after, most, RESOURCES.c.source == self._source, RESOURCES.c.is_unsettled == sa.true()
        )

    def of(self, patient: str, after: str, most: int) -> list[ResourceState]:
        """Return the page of a patient's resources that follows the reference `after`."""
        is_theirs = RESOURCES.c.patient == self._subject(patient)
        return self._page(after, most, is_theirs, RESOURCES.c.status != int(SyncStatus.GONE))

    def counts(self) -> dict[SyncStatus, int]:
        """Return the number of resources with each status."""
        status = RESOURCES.c.status
        query = sa.select(status, sa.func.count().label("total")).where(RESOURCES.c.source == self._source)
        with self._database.read() as transaction:
            rows = transaction.execute(query.group_by(status).order_by(status)).all()
        return {SyncStatus(row.status): row.total for row in rows}

    # --- reconciliation -----------------------------------------------------------------------------------------------

    def meet(self, names: Iterable[str]) -> None:
        """Mark references as present on the server."""
        with self._database.write() as transaction:
            transaction.insert_new(
                PRESENT, [{"source": self._source, "name": self._hash("name", one)} for one in names]
            )

    def meet_anew(self) -> None:
        """Clear the marks of the previous reconciliation, in short transactions."""
        is_own = PRESENT.c.source == self._source
        some = sa.select(PRESENT.c.name).where(is_own).limit(10 * ROWS_PER_STATEMENT).correlate(None)
        while True:
            with self._database.write() as transaction:
                if not transaction.execute(PRESENT.delete().where(is_own, PRESENT.c.name.in_(some))).rowcount:
                    return

    def unmet(self, kind: str) -> tuple[int, int]:
        """Return how many submitted resources of a type are missing from the server, and the type's total."""
        total = sa.select(sa.func.count()).select_from(RESOURCES).where(self._is_submitted(kind))
        with self._database.read() as transaction:
            return transaction.execute(total.where(_IS_ABSENT)).scalar_one(), transaction.execute(
                total
            ).scalar_one()

    def unmet_names(self, kind: str, after: str, most: int) -> list[str]:
        """Return a page of the submitted references that are missing from the server."""
        return [one.name for one in self._page(after, most, self._is_submitted(kind), _IS_ABSENT)]

    # --- key-value state ----------------------------------------------------------------------------------------------

    def said(self, what: str, default: Any = None) -> Any:
        """Return a stored value, such as a sync position or the URL of a running export."""
        query = sa.select(VALUES.c.value).where(VALUES.c.name == self._hash("value", what))
        with self._database.read() as transaction:
            found = transaction.execute(query).scalar()
            return default if found is None else json.loads(transaction.decrypt(found))

    def say(self, what: str, value: Any) -> None:
        """Store a JSON value under a key."""
        with self._database.write() as transaction:
            encrypted = transaction.encrypt(None, json.dumps(value).encode())
            transaction.upsert(
                VALUES, {"name": self._hash("value", what), "source": self._source, "value": encrypted}
            )

    def save_status(self, status: Mapping[str, Any]) -> None:
        """Store a status report. Each entry that names resources is encrypted under their patients' keys."""
        with self._database.write() as transaction:
            public, private = dict(status), []
            for part in _NAMING:
                entries = dict(status.get(part, {}))
                public[part] = {kind: why for kind, why in entries.items() if "/" not in kind}
                known = self.find(text for entry in entries.items() for text in entry)
                for name in filter(known.__contains__, entries):
                    layers = [known[text].subject for text in (name, entries[name]) if text in known]
                    sealed = json.dumps([part, name, entries[name]]).encode()
                    for subject in layers:
                        sealed = transaction.encrypt(self._subject(subject), sealed)
                    private.append([len(layers), sealed.hex()])
            self.say(STATUS, public | {"encrypted": private})

    def status(self) -> dict[str, Any]:
        """Return the last status report, without the entries about erased patients."""
        with self._database.read() as transaction:
            status: dict[str, Any] = self.said(STATUS, {})
            for layers, text in status.pop("encrypted", ()):
                entry = bytes.fromhex(text)
                try:
                    for _ in range(layers):
                        entry = transaction.decrypt(entry)
                except Refused as refusal:
                    if refusal.code != "database.erased":
                        raise
                else:
                    part, name, value = json.loads(entry)
                    status[part][name] = value
        return status

    def _subject(self, patient: str) -> PatientRef:
        return PatientRef(self._hash("subject", patient))

    def _is_submitted(self, kind: str) -> sa.ColumnElement[bool]:
        return (RESOURCES.c.kind == self._hash("kind", kind)) & RESOURCES.c.is_submitted

    def _page(self, after: str, most: int, *conditions: sa.ColumnElement[bool]) -> list[ResourceState]:
        query = sa.select(RESOURCES.c.state).where(*conditions, RESOURCES.c.status != ERASED_STATUS)
        query = query.order_by(RESOURCES.c.name).limit(most)
        if after:
            query = query.where(RESOURCES.c.name > self._hash("name", after))
        with self._database.read() as transaction:
            return [
                transaction.unpack(one, ResourceState) for one in transaction.execute(query).scalars().all()
            ]

    def _hash(self, purpose: str, text: str) -> bytes:
        return self._database.lookup(f"connector.{purpose}", self._source, text)


def _among(
    transaction: DatabaseTransaction,
    column: sa.Column[bytes],
    values: Collection[bytes],
    *conditions: sa.ColumnElement[bool],
) -> Iterator[bytes]:
    """Yield those of any number of values that a column has."""
    wanted = list(values)
    for start in range(0, len(wanted), ROWS_PER_STATEMENT):
        some = column.in_(wanted[start : start + ROWS_PER_STATEMENT])
        yield from transaction.execute(sa.select(column).where(some, *conditions)).scalars().all()
