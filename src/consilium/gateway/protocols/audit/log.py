"""The audit log that the institution's privacy officers search. All of the institution's gateways share it.

An event names at most one patient, and is encrypted under that patient's key, so an erasure deletes it.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any, Final, NamedTuple

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction, StoreSchema, Unowned, patient_column
from consilium.formats import dates
from consilium.gateway.protocols.audit.events import patient_in, user_in
from consilium.gateway.shared.state import rows

DELETE_BATCH_SIZE: Final = 500

SCHEMA: Final = StoreSchema("audit_log")
EVENTS: Final = SCHEMA.table(
    "events",
    sa.Column("time_ms", sa.BigInteger, primary_key=True),
    sa.Column("id", sa.Text, primary_key=True, index=True),
    patient_column(nullable=True),
    sa.Column("requester", sa.LargeBinary, nullable=False, index=True),  # a keyed hash
    sa.Column("event", sa.LargeBinary, nullable=False),
    unowned=Unowned("An audit event can concern no patient.", until="`audit_log_days` have passed"),
)


class Position(NamedTuple):
    """An event's position in the log, which is ordered by time."""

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
        """Append the events that the log does not have yet. An event about an erased patient loses its entities."""
        database = self.database
        patient_refs = [
            None if patient_id is None else database.patient_ref(patient_id)
            for patient_id in map(patient_in, events)
        ]
        with database.write() as transaction:
            transaction.require_keys(list(set(filter(None, patient_refs))))
            owned_events = [
                (event, patient_ref)
                if transaction.admits(EVENTS, patient_ref)
                else (_without_patient(event), None)
                for event, patient_ref in zip(events, patient_refs, strict=True)
            ]
            event_rows = [
                {
                    "time_ms": dates.parse(event["recorded"]).span_us()[0] // 1_000,
                    "id": event["id"],
                    "patient": patient_ref,
                    "requester": self._user_key(user_in(event) or b""),
                    "event": transaction.pack(patient_ref, event),
                }
                for event, patient_ref in owned_events
            ]
            transaction.insert_new(EVENTS, event_rows)

    def find(self, event_id: str) -> dict[str, Any] | None:
        """Return the audit event with this id, or None."""
        with self.database.read() as transaction:
            return next(
                iter(_read_events(transaction, EVENTS.select().where(EVENTS.c.id == event_id)).values()), None
            )

    def read(self, log_range: LogRange, after: Position | None, count: int) -> dict[Position, dict[str, Any]]:
        """Return up to `count` events that follow a position, in the order of `log_range`."""
        columns = (EVENTS.c.time_ms, EVENTS.c.id)
        statement = EVENTS.select().where(
            EVENTS.c.time_ms >= log_range.start_ms, EVENTS.c.time_ms < log_range.end_ms
        )
        if log_range.patients:
            statement = statement.where(
                EVENTS.c.patient.in_(
                    [self.database.patient_ref(patient_id) for patient_id in log_range.patients]
                )
            )
        if after is not None:
            row_position, after_position = (
                sa.tuple_(*columns),
                sa.tuple_(sa.literal(after.time_ms, sa.BigInteger), sa.literal(after.id)),
            )
            statement = statement.where(
                row_position > after_position if log_range.is_ascending else row_position < after_position
            )
        order = [column.asc() if log_range.is_ascending else column.desc() for column in columns]
        with self.database.read() as transaction:
            user_conditions = [
                EVENTS.c.requester == self._user_key(agent_id) for agent_id in log_range.agents
            ]
            # The index has only users. Any other agent, such as an application, needs a scan.
            if user_conditions and all(
                rows.first(transaction, EVENTS, condition) for condition in user_conditions
            ):
                statement = statement.where(sa.or_(*user_conditions))
            return _read_events(transaction, statement.order_by(*order).limit(count))

    def delete_before(self, time_ms: int) -> bool:
        """Delete some of the events before a time, and return whether there may be more."""
        expired_query = sa.select(EVENTS.c.id).where(EVENTS.c.time_ms < time_ms).limit(DELETE_BATCH_SIZE)
        with self.database.read() as transaction:
            expired_ids = transaction.execute(expired_query).scalars().all()
        if expired_ids:
            with self.database.write() as transaction:
                transaction.execute(EVENTS.delete().where(EVENTS.c.id.in_(expired_ids)))
        return len(expired_ids) == DELETE_BATCH_SIZE

    def _user_key(self, user_id: bytes) -> bytes:
        return self.database.lookup("audit_log.user", user_id)


def _without_patient(event: dict[str, Any]) -> dict[str, Any]:
    """Return an event without its entities, and without the patient as an agent."""
    patient_id = (patient_in(event) or b"").hex()
    agents = [
        {name: agent[name] for name in ("type", "requestor") if name in agent}
        if agent.get("who", {}).get("identifier", {}).get("value") == patient_id
        else agent
        for agent in event["agent"]
    ]
    return {name: value for name, value in event.items() if name != "entity"} | {"agent": agents}


def _read_events(
    transaction: DatabaseTransaction, statement: sa.Select[Any]
) -> dict[Position, dict[str, Any]]:
    event_rows = transaction.execute(statement).all()
    return {
        Position(row.time_ms, row.id): transaction.unpack(row.event, dict[str, Any]) for row in event_rows
    }
