"""The connector's sync state for one source server.

It holds resource references, their patients and keyed hashes of their versions, but no content. A version counts as
submitted only after the queue has stored it. Its reference is written beforehand, so that a deletion is still
detected if the process crashes in between. Pages of resources are in the order of their references' keyed hashes.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Sequence
from enum import IntEnum
from typing import Any, Final, NamedTuple

import sqlalchemy as sa

from consilium.database import Database
from consilium.gateway.connector.tables import BATCHES, PRESENT, RESOURCES, SCHEMA, SOURCES, VALUES

NAME_DIGITS: Final = 16
ROWS_PER_STATEMENT: Final = 500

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

    def __init__(self, database: Database, source: bytes) -> None:
        self._database = database
        self._source = source

    @classmethod
    def open(cls, database: Database, base: str) -> SyncStateStore:
        """Prepare the store, and return the state of the server at a base URL."""
        database.prepare(SCHEMA)
        store = cls(database, source_id(database, source_name(base)))
        store.register()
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

    def note(self, states: Sequence[ResourceState], delivery: bytes = b"") -> None:
        """Durably store resource states. If `delivery` is given, also track that batch as pending."""
        if not states and not delivery:
            return
        with self._database.write() as transaction:
            rows = [
                {
                    "source": self._source,
                    "name": self._hash("name", one.name),
                    "kind": self._hash("kind", one.name.partition("/")[0]),
                    "subject": self._hash("subject", one.patient),
                    "status": int(one.fate),
                    "is_unsettled": one.fate in (SyncStatus.HELD, SyncStatus.REFUSED, SyncStatus.LEAVING),
                    "is_submitted": one.is_there,
                    "state": transaction.pack(None, one),
                }
                for one in states
            ]
            transaction.upsert(RESOURCES, rows)
            if delivery:
                self.track(delivery, [one.name for one in states])

    def track(self, delivery: bytes, names: Sequence[str]) -> None:
        """Track a batch with these references as pending. Its key is a keyed hash already."""
        with self._database.write() as transaction:
            row = {"source": self._source, "key": delivery, "names": transaction.pack(None, names)}
            transaction.upsert(BATCHES, row)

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
        is_theirs = RESOURCES.c.subject == self._hash("subject", patient)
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

    def _is_submitted(self, kind: str) -> sa.ColumnElement[bool]:
        return (RESOURCES.c.kind == self._hash("kind", kind)) & RESOURCES.c.is_submitted

    def _page(self, after: str, most: int, *conditions: sa.ColumnElement[bool]) -> list[ResourceState]:
        query = sa.select(RESOURCES.c.state).where(*conditions).order_by(RESOURCES.c.name).limit(most)
        if after:
            query = query.where(RESOURCES.c.name > self._hash("name", after))
        with self._database.read() as transaction:
            return [
                transaction.unpack(one, ResourceState) for one in transaction.execute(query).scalars().all()
            ]

    def _hash(self, purpose: str, text: str) -> bytes:
        return self._database.lookup(f"connector.{purpose}", self._source, text)
