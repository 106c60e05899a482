"""The audit log that the institution's privacy officers search. All of the institution's gateways share it.

An event names at most one patient, and is encrypted under that patient's key, so an erasure deletes it.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any, Final, NamedTuple

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction, StoreSchema, patient_column
from consilium.formats import dates
from consilium.gateway.audit.events import patient_in, user_in
from consilium.gateway.shared import rows

DELETED_AT_ONCE: Final = 500

SCHEMA: Final = StoreSchema("audit_log")
EVENTS: Final = SCHEMA.table(
    "events",
    sa.Column("time_ms", sa.BigInteger, primary_key=True),
    sa.Column("id", sa.Text, primary_key=True, index=True),
    patient_column(nullable=True),
    sa.Column("requester", sa.LargeBinary, nullable=False, index=True),  # a keyed hash
    sa.Column("event", sa.LargeBinary, nullable=False),
)


class Position(NamedTuple):
    """An event's place in the log, which is ordered by time."""

    time_ms: int
    id: str


class LogRange(NamedTuple):
    """The part of the log from `start_ms` up to `end_ms`. `patients` and `agents` may narrow it."""

    start_ms: int
    end_ms: int
    patients: Collection[bytes] = ()
    agents: Collection[bytes] = ()
    is_ascending: bool = False


class AuditLog:
    """The stored AuditEvents. The constructor and all methods block, and raise Refused `database.*`."""

    def __init__(self, database: Database) -> None:
        database.prepare(SCHEMA)
        self.database = database

    def add(self, events: Sequence[dict[str, Any]]) -> None:
        """Append events."""
        database = self.database
        refs = [None if one is None else database.patient_ref(one) for one in map(patient_in, events)]
        if len(events) > 1:
            database.keys.create(set(filter(None, refs)))
        with database.write() as transaction:
            values = [
                {
                    "time_ms": dates.parse(event["recorded"]).span_us()[0] // 1_000,
                    "id": event["id"],
                    "patient": ref,
                    "requester": self._user_key(user_in(event) or b""),
                    "event": transaction.pack(ref, event),
                }
                for event, ref in zip(events, refs, strict=True)
            ]
            transaction.insert(EVENTS, values)

    def find(self, identifier: str) -> dict[str, Any] | None:
        """Return an event, or None."""
        with self.database.read() as transaction:
            return next(
                iter(_events(transaction, EVENTS.select().where(EVENTS.c.id == identifier)).values()), None
            )

    def read(self, part: LogRange, after: Position | None, count: int) -> dict[Position, dict[str, Any]]:
        """Return up to `count` events that follow a position, in the order of `part`."""
        columns = (EVENTS.c.time_ms, EVENTS.c.id)
        wanted = EVENTS.select().where(EVENTS.c.time_ms >= part.start_ms, EVENTS.c.time_ms < part.end_ms)
        if part.patients:
            wanted = wanted.where(
                EVENTS.c.patient.in_([self.database.patient_ref(one) for one in part.patients])
            )
        if after is not None:
            place, last = (
                sa.tuple_(*columns),
                sa.tuple_(sa.literal(after.time_ms, sa.BigInteger), sa.literal(after.id)),
            )
            wanted = wanted.where(place > last if part.is_ascending else place < last)
        order = [one.asc() if part.is_ascending else one.desc() for one in columns]
        with self.database.read() as transaction:
            users = [EVENTS.c.requester == self._user_key(one) for one in part.agents]
            # The index has only users. Any other agent, such as an application, needs a scan.
            if users and all(rows.first(transaction, EVENTS, one) for one in users):
                wanted = wanted.where(sa.or_(*users))
            return _events(transaction, wanted.order_by(*order).limit(count))

    def delete_before(self, time_ms: int) -> bool:
        """Delete some of the events before a time, and return whether there may be more."""
        expired = sa.select(EVENTS.c.id).where(EVENTS.c.time_ms < time_ms).limit(DELETED_AT_ONCE)
        with self.database.read() as transaction:
            found = transaction.execute(expired).scalars().all()
        if found:
            with self.database.write() as transaction:
                transaction.execute(EVENTS.delete().where(EVENTS.c.id.in_(found)))
        return len(found) == DELETED_AT_ONCE

    def _user_key(self, user: bytes) -> bytes:
        return self.database.lookup("audit_log.user", user)


def _events(transaction: DatabaseTransaction, wanted: sa.Select[Any]) -> dict[Position, dict[str, Any]]:
    found = transaction.execute(wanted).all()
    return {Position(row.time_ms, row.id): transaction.unpack(row.event, dict[str, Any]) for row in found}
