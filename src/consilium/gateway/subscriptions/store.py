"""The store of subscriptions and their event queues, which all of an institution's gateways share.

Queuing an event and advancing the cursor are one transaction, as are dequeuing and numbering it. Neither a crash nor a
second gateway can therefore lose an event or number it twice, and a resent event keeps its number.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable, Sequence
from typing import Final

import msgspec
import sqlalchemy as sa

from consilium.appkit.task_feed import StaffTask
from consilium.client.events import Bookmark
from consilium.client.rpc import Cursor
from consilium.database import Database, DatabaseTransaction
from consilium.gateway.shared import rows
from consilium.gateway.subscriptions.models import (
    OFF,
    REMOVED,
    NumberedEvent,
    QueuedEvent,
    Subscription,
)
from consilium.gateway.subscriptions.requests import Asked
from consilium.gateway.subscriptions.schema import (
    CONNECTIONS,
    EVENT_NUMBERS,
    EVENTS,
    NOTIFIED,
    PROGRESS,
    QUEUE,
    QUEUED_PROPOSALS,
    REVISION,
    SCHEMA,
    SUBSCRIPTIONS,
    delete_subscription,
    save_subscription,
)
from consilium.gateway.subscriptions.topics import RECHECK
from consilium.ledger.errors import Refused

SUBSCRIPTIONS_MAX: Final = 5_000
SUBSCRIPTIONS_PER_PERSON_MAX: Final = 64
QUEUE_MAX: Final = 10_000
"""A subscription whose queue exceeds this length is switched off."""
EVENTS_KEPT_MAX: Final = 1_000
"""The number of delivered events kept for `$events`."""
LEDGER: Final = "ledger"
GENERATION: Final = "generation"
PROPOSALS: Final = "proposals"
TASKS: Final = "tasks"
_NOT_RECORDS: Final = ("AuditEvent/", "Consent/proposed-")
"""The references of the resources that never change."""

_IS_UNSENT: Final = EVENTS.c.sent == sa.false()
_SUBSCRIPTIONS: Final = (
    sa.select(SUBSCRIPTIONS.c.value, EVENT_NUMBERS.c.last)
    .join(EVENT_NUMBERS, EVENT_NUMBERS.c.subscription == SUBSCRIPTIONS.c.id)
    .order_by(SUBSCRIPTIONS.c.position)
)


class Store:
    """The subscription store. The constructor and all methods block, and raise Refused `database.*`."""

    def __init__(self, database: Database) -> None:
        database.prepare(SCHEMA)
        self.database: Final = database
        self._reloading = threading.Lock()
        self._revision: str | None = ""  # No stored revision is empty, so the first call reads.
        self._active: dict[str, tuple[int, Subscription]] = {}

    # --- subscriptions ------------------------------------------------------------------------------------------------

    def active(self) -> dict[str, tuple[int, Subscription]]:
        """Map the id of each subscription that is not switched off to its revision and its settings.

        Only changed subscriptions are read again, so `told` may be outdated. Do not call this inside a transaction.
        """
        with self._reloading, self.database.read() as transaction:
            if (revision := _progress(transaction, REVISION)) != self._revision:
                revisions = sa.select(SUBSCRIPTIONS.c.id, SUBSCRIPTIONS.c.revision).where(
                    SUBSCRIPTIONS.c.status != OFF
                )
                found = {}
                for row in transaction.execute(revisions.order_by(SUBSCRIPTIONS.c.position)).all():
                    known = self._active.get(row.id)
                    if known is None or known[0] != row.revision:
                        known = (row.revision, _subscriptions(transaction, SUBSCRIPTIONS.c.id == row.id)[0])
                    found[row.id] = known
                self._active, self._revision = found, revision
            return self._active

    def find(self, identifier: str) -> Subscription | None:
        """Return a subscription by id, or None."""
        with self.database.read() as transaction:
            return next(iter(_subscriptions(transaction, SUBSCRIPTIONS.c.id == identifier)), None)

    def of(self, practitioner: bytes) -> list[Subscription]:
        """Return a practitioner's subscriptions in creation order."""
        with self.database.read() as transaction:
            return _subscriptions(transaction, self._belongs_to(practitioner))

    def add(self, one: Subscription) -> None:
        """Store a subscription, evicting a switched-off one if necessary.

        Raises Refused `gateway.subscriptions_full`.
        """
        limits = (
            (self._belongs_to(one.who.practitioner), SUBSCRIPTIONS_PER_PERSON_MAX),
            (sa.true(), SUBSCRIPTIONS_MAX),
        )
        with self.database.write() as transaction:
            for scope, limit in limits:
                if rows.count(transaction, SUBSCRIPTIONS, scope) < limit:
                    continue
                off = sa.select(SUBSCRIPTIONS.c.id).where(scope, SUBSCRIPTIONS.c.status == OFF)
                if (
                    oldest := transaction.execute(off.order_by(SUBSCRIPTIONS.c.position).limit(1)).scalar()
                ) is None:
                    raise Refused(
                        "gateway.subscriptions_full",
                        f"the limits are {SUBSCRIPTIONS_PER_PERSON_MAX} per person and {SUBSCRIPTIONS_MAX} in total",
                    )
                delete_subscription(transaction, oldest)
            save_subscription(transaction, one)

    def change(
        self, identifier: str, asked: Asked, status: str, since: str, scope: str = ""
    ) -> Subscription | None:
        """Replace a subscription's settings and scope and return it, or return None if it no longer exists."""
        with self.database.write() as transaction:
            if (known := self.find(identifier)) is not None:
                who = msgspec.structs.replace(known.who, scope=scope)
                known = msgspec.structs.replace(
                    known, who=who, asked=asked, status=status, error="", since=since
                )
                save_subscription(transaction, known)
        return known

    def say(self, one: Subscription, status: str, error: str = "") -> None:
        """Set a subscription's status, unless its owner has changed it meanwhile.

        Switching it off clears its queue.
        """
        with self.database.write() as transaction:
            known = self.find(one.id)
            if known is not None and (known.asked, known.status) == (one.asked, one.status):
                save_subscription(transaction, msgspec.structs.replace(known, status=status, error=error))

    def remove(self, identifier: str) -> None:
        """Delete a subscription and its events."""
        with self.database.write() as transaction:
            delete_subscription(transaction, identifier)

    # --- queuing ------------------------------------------------------------------------------------------------------

    def heard(self) -> Cursor | None:
        """Return the saved event cursor, or None."""
        with self.database.read() as transaction:
            saved = _progress(transaction, LEDGER)
        return None if saved is None else Cursor.parse(saved)

    def start(self, tip: Cursor) -> Cursor:
        """Return the cursor from which to follow the ledger: the saved one, or `tip` if there is no subscription."""
        with self.database.write() as transaction:
            saved = self.heard()
            if saved is None or (saved < tip and rows.first(transaction, SUBSCRIPTIONS) is None):
                transaction.upsert(PROGRESS, {"name": LEDGER, "value": str(tip)})
                return tip
        return saved

    def generation(self) -> int:
        """Return the generation of the latest recovery for which the cursors have been rewound, or 0."""
        with self.database.read() as transaction:
            return int(_progress(transaction, GENERATION) or 0)

    def rewind(self, fork: Bookmark) -> None:
        """Move every cursor that names a discarded block back to the fork, unless another gateway has done so."""
        with self.database.write() as transaction:
            if fork.generation <= self.generation():
                return
            transaction.upsert(PROGRESS, {"name": GENERATION, "value": str(fork.generation)})
            if (saved := self.heard()) is not None and saved > fork.position:
                transaction.upsert(PROGRESS, {"name": LEDGER, "value": str(fork.position)})
            for one in _subscriptions(transaction, sa.true()):
                if Cursor.parse(one.since) > fork.position:
                    save_subscription(transaction, msgspec.structs.replace(one, since=str(fork.position)))

    def hear(self, cursor: Cursor, news: Iterable[str], patient: bytes, about: bytes, time_ms: int) -> None:
        """Queue an event for the subscriptions in `news` and save the cursor, unless another gateway has done so."""
        with self.database.write() as transaction:
            if (saved := self.heard()) is None or saved < cursor:
                self._add(transaction, news, patient, about, time_ms)
                transaction.upsert(PROGRESS, {"name": LEDGER, "value": str(cursor)})

    def last_proposal(self) -> int:
        """Return the position of the last proposed consent that was queued, or 0."""
        with self.database.read() as transaction:
            return int(_progress(transaction, PROPOSALS) or 0)

    def hear_proposal(
        self, position: int, identifier: str, news: Iterable[str], patient: bytes, time_ms: int
    ) -> None:
        """Queue a proposed consent for the subscriptions in `news`, unless it has been queued before."""
        with self.database.write() as transaction:
            if position <= self.last_proposal():
                return
            if not transaction.execute(
                QUEUED_PROPOSALS.delete().where(QUEUED_PROPOSALS.c.id == identifier)
            ).rowcount:
                self._add(transaction, news, patient, bytes.fromhex(identifier), time_ms)
            transaction.upsert(PROGRESS, {"name": PROPOSALS, "value": str(position)})

    def last_task(self, application: str) -> int:
        """Return the position of an application's last task that was queued, or 0."""
        with self.database.read() as transaction:
            return int(_progress(transaction, f"{TASKS} {application}") or 0)

    def hear_tasks(
        self, application: str, tasks: Sequence[tuple[StaffTask, Sequence[str]]], time_ms: int
    ) -> None:
        """Queue each task for its listed subscriptions, unless it has been queued before."""
        with self.database.write() as transaction:
            last = self.last_task(application)
            for task, news in tasks:
                if task.position > last:
                    self._add(transaction, news, task.patient, task.id, time_ms)
                    last = task.position
            transaction.upsert(PROGRESS, {"name": f"{TASKS} {application}", "value": str(last)})

    def _add(
        self,
        transaction: DatabaseTransaction,
        news: Iterable[str],
        patient: bytes,
        about: bytes,
        time_ms: int,
    ) -> None:
        for identifier in news:
            if (known := self.find(identifier)) is None or known.status == OFF:
                continue
            if about == RECHECK and not self._may_have_received(transaction, identifier, patient):
                continue
            queued = rows.count(transaction, QUEUE, QUEUE.c.subscription == identifier)
            unsent = rows.count(transaction, EVENTS, EVENTS.c.subscription == identifier, _IS_UNSENT)
            if queued + unsent >= QUEUE_MAX:
                self.say(known, OFF, f"More than {QUEUE_MAX} events were waiting for delivery.")
            else:
                enqueue(transaction, identifier, patient, about, time_ms)

    def _may_have_received(self, transaction: DatabaseTransaction, identifier: str, patient: bytes) -> bool:
        ref = self.database.patient_ref(patient)
        return any(
            rows.first(transaction, table, table.c.subscription == identifier, table.c.patient == ref)
            for table in (NOTIFIED, QUEUE)
        )

    # --- delivery -----------------------------------------------------------------------------------------------------

    def queued_after(self, position: int) -> dict[str, int]:
        """Map each subscription that has queued events after a position to the position of its last one."""
        last = sa.select(QUEUE.c.subscription, sa.func.max(QUEUE.c.position).label("last")).where(
            QUEUE.c.position > position
        )
        with self.database.read() as transaction:
            return {
                row.subscription: row.last for row in transaction.execute(last.group_by(QUEUE.c.subscription))
            }

    def waiting(self, identifier: str, after: int = 0) -> QueuedEvent | None:
        """Return a subscription's oldest queued event after a queue position, or None."""
        later = QUEUE.select().where(QUEUE.c.subscription == identifier, QUEUE.c.position > after)
        with self.database.read() as transaction:
            if (row := transaction.execute(later.order_by(QUEUE.c.position).limit(1)).first()) is None:
                return None
            return QueuedEvent(row.position, *transaction.unpack(row.value, tuple[bytes, bytes, int]))

    def notified(self, identifier: str, patient: bytes) -> dict[str, bytes]:
        """Map each of a patient's resources that a subscriber has been notified of to the version's ledger id."""
        is_own = (
            NOTIFIED.c.subscription == identifier,
            NOTIFIED.c.patient == self.database.patient_ref(patient),
        )
        with self.database.read() as transaction:
            values = transaction.execute(sa.select(NOTIFIED.c.value).where(*is_own)).scalars().all()
            return dict(transaction.unpack(one, tuple[str, bytes]) for one in values)

    def tell(self, identifier: str, looked_at: QueuedEvent, news: Sequence[tuple[str, bytes]]) -> None:
        """Dequeue an event, and number each of its `news`: a focus reference and a ledger id."""
        with self.database.write() as transaction:
            taken = transaction.execute(QUEUE.delete().where(QUEUE.c.position == looked_at.place)).rowcount
            if not taken or not news or (known := self.find(identifier)) is None:
                return
            for number, (focus, about) in enumerate(news, known.told + 1):
                event = NumberedEvent(number, looked_at.patient, about, focus, looked_at.time_ms)
                save_event(transaction, identifier, event, is_sent=False)
            transaction.upsert(EVENT_NUMBERS, {"subscription": identifier, "last": known.told + len(news)})

    def unsent(self, identifier: str, limit: int) -> list[NumberedEvent]:
        """Return the numbered events that are not delivered yet, oldest first."""
        return self._events(identifier, _IS_UNSENT, limit)

    def events(self, identifier: str, since: int, until: int, limit: int) -> list[NumberedEvent]:
        """Return the stored events in an inclusive range of numbers."""
        return self._events(identifier, EVENTS.c.number.between(since, until), limit)

    def sent(self, identifier: str, numbers: Sequence[int]) -> None:
        """Mark events as delivered, and delete delivered events older than the last EVENTS_KEPT_MAX."""
        is_own = EVENTS.c.subscription == identifier
        with self.database.write() as transaction:
            transaction.execute(EVENTS.update().where(is_own, EVENTS.c.number.in_(numbers)).values(sent=True))
            last = transaction.execute(sa.select(sa.func.max(EVENTS.c.number)).where(is_own)).scalar() or 0
            transaction.execute(
                EVENTS.delete().where(is_own, EVENTS.c.sent, EVENTS.c.number <= last - EVENTS_KEPT_MAX)
            )

    def forget(self, identifier: str, numbers: Sequence[int]) -> None:
        """Delete events that the subscriber may no longer see."""
        with self.database.write() as transaction:
            transaction.execute(
                EVENTS.delete().where(EVENTS.c.subscription == identifier, EVENTS.c.number.in_(numbers))
            )

    def connect(self, identifier: str, gateway: str) -> None:
        """Record the gateway that has a subscription's newest WebSocket."""
        with self.database.write() as transaction:
            if self.find(identifier) is not None:
                transaction.upsert(CONNECTIONS, {"subscription": identifier, "gateway": gateway})

    def is_connected(self, identifier: str, gateway: str) -> bool:
        """Return whether a gateway has a subscription's newest WebSocket."""
        with self.database.read() as transaction:
            row = rows.first(transaction, CONNECTIONS, CONNECTIONS.c.subscription == identifier)
        return row is not None and row.gateway == gateway

    def _events(self, identifier: str, condition: sa.ColumnElement[bool], limit: int) -> list[NumberedEvent]:
        matching = EVENTS.select().where(EVENTS.c.subscription == identifier, condition)
        with self.database.read() as transaction:
            return [
                NumberedEvent(row.number, *transaction.unpack(row.value, tuple[bytes, bytes, str, int]))
                for row in transaction.execute(matching.order_by(EVENTS.c.number).limit(limit)).all()
            ]

    def _belongs_to(self, practitioner: bytes) -> sa.ColumnElement[bool]:
        return SUBSCRIPTIONS.c.practitioner == self.database.lookup(
            "subscriptions.practitioner", practitioner
        )


def enqueue(
    transaction: DatabaseTransaction, identifier: str, patient: bytes, about: bytes, time_ms: int
) -> None:
    """Append an event to a subscription's queue."""
    ref = transaction.database.patient_ref(patient)
    row = {
        "position": transaction.next_number("subscriptions.queue"),
        "subscription": identifier,
        "patient": ref,
        "value": transaction.pack(ref, (patient, about, time_ms)),
    }
    transaction.insert(QUEUE, row)


def save_event(
    transaction: DatabaseTransaction, identifier: str, event: NumberedEvent, *, is_sent: bool
) -> None:
    """Write a numbered event's row, and remember which version the subscriber receives."""
    ref = transaction.database.patient_ref(event.patient)
    value = transaction.pack(ref, event[1:])
    row = {
        "subscription": identifier,
        "number": event.number,
        "patient": ref,
        "value": value,
        "sent": is_sent,
    }
    transaction.insert(EVENTS, row)
    key = {
        "subscription": identifier,
        "patient": ref,
        "focus": transaction.database.lookup("subscriptions.focus", event.focus),
    }
    if event.about == REMOVED:
        transaction.execute(
            NOTIFIED.delete().where(*(NOTIFIED.c[name] == part for name, part in key.items()))
        )
    elif not event.focus.startswith(_NOT_RECORDS):
        transaction.upsert(NOTIFIED, {**key, "value": transaction.pack(ref, (event.focus, event.about))})


def _subscriptions(transaction: DatabaseTransaction, condition: sa.ColumnElement[bool]) -> list[Subscription]:
    return [
        msgspec.structs.replace(transaction.unpack(row.value, Subscription), told=row.last)
        for row in transaction.execute(_SUBSCRIPTIONS.where(condition)).all()
    ]


def _progress(transaction: DatabaseTransaction, name: str) -> str | None:
    row = rows.first(transaction, PROGRESS, PROGRESS.c.name == name)
    return None if row is None else str(row.value)
