"""The store of subscriptions and their event queues, which all of an institution's gateways share.

Queuing an event and advancing the cursor are one transaction, as are dequeuing and numbering it. Neither a crash nor a
second gateway can therefore lose an event or number it twice, and a resent event keeps its number.

A subscription is turned off once `QUEUE_MAX` of its events are waiting for delivery.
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
from consilium.gateway.protocols.subscriptions.models import (
    OFF,
    REMOVED,
    NumberedEvent,
    QueuedEvent,
    Subscription,
)
from consilium.gateway.protocols.subscriptions.requests import SubscriptionSettings
from consilium.gateway.protocols.subscriptions.schema import (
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
from consilium.gateway.protocols.subscriptions.topics import RECHECK
from consilium.gateway.shared.state import rows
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
"""The reference prefixes of the resources that never change: access log entries and proposed consents."""

_IS_UNSENT: Final = EVENTS.c.sent == sa.false()
_PROGRESS_BY_NAME: Final = PROGRESS.select().where(PROGRESS.c.name == sa.bindparam("name"))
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
        self._reload_lock = threading.Lock()
        self._revision: str | None = ""  # No stored revision is empty, so the first call reads.
        self._active: dict[str, tuple[int, Subscription]] = {}

    # --- subscriptions ------------------------------------------------------------------------------------------------

    def active(self) -> dict[str, tuple[int, Subscription]]:
        """Map the id of each subscription that is not switched off to its revision and its settings.

        Only changed subscriptions are read again, so `told` may be outdated. Do not call this inside a transaction.
        """
        with self._reload_lock, self.database.read() as transaction:
            if (revision := _progress(transaction, REVISION)) != self._revision:
                revisions_query = sa.select(SUBSCRIPTIONS.c.id, SUBSCRIPTIONS.c.revision).where(
                    SUBSCRIPTIONS.c.status != OFF
                )
                active_by_id = {}
                for row in transaction.execute(revisions_query.order_by(SUBSCRIPTIONS.c.position)).all():
                    cache_entry = self._active.get(row.id)
                    if cache_entry is None or cache_entry[0] != row.revision:
                        cache_entry = (
                            row.revision,
                            _subscriptions(transaction, SUBSCRIPTIONS.c.id == row.id)[0],
                        )
                    active_by_id[row.id] = cache_entry
                self._active, self._revision = active_by_id, revision
            return self._active

    def find(self, subscription_id: str) -> Subscription | None:
        """Return a subscription by id, or None."""
        with self.database.read() as transaction:
            return next(iter(_subscriptions(transaction, SUBSCRIPTIONS.c.id == subscription_id)), None)

    def of(self, practitioner: bytes) -> list[Subscription]:
        """Return a practitioner's subscriptions in creation order."""
        with self.database.read() as transaction:
            return _subscriptions(transaction, self._belongs_to(practitioner))

    def add(self, subscription: Subscription) -> None:
        """Store a subscription, evicting a switched-off one if necessary.

        Raises Refused `gateway.subscriptions_full`.
        """
        limits = (
            (self._belongs_to(subscription.who.practitioner), SUBSCRIPTIONS_PER_PERSON_MAX),
            (sa.true(), SUBSCRIPTIONS_MAX),
        )
        with self.database.write() as transaction:
            for condition, limit in limits:
                if rows.count(transaction, SUBSCRIPTIONS, condition) < limit:
                    continue
                switched_off_query = sa.select(SUBSCRIPTIONS.c.id).where(
                    condition, SUBSCRIPTIONS.c.status == OFF
                )
                if (
                    oldest_id := transaction.execute(
                        switched_off_query.order_by(SUBSCRIPTIONS.c.position).limit(1)
                    ).scalar()
                ) is None:
                    raise Refused(
                        "gateway.subscriptions_full",
                        f"the limits are {SUBSCRIPTIONS_PER_PERSON_MAX} per person and {SUBSCRIPTIONS_MAX} in total",
                    )
                delete_subscription(transaction, oldest_id)
            save_subscription(transaction, subscription)

    def change(
        self,
        subscription_id: str,
        settings: SubscriptionSettings,
        status: str,
        start_cursor: str,
        scope: str = "",
    ) -> Subscription | None:
        """Replace a subscription's settings and scope and return it, or return None if it no longer exists."""
        with self.database.write() as transaction:
            if (subscription := self.find(subscription_id)) is not None:
                subscriber = msgspec.structs.replace(subscription.who, scope=scope)
                subscription = msgspec.structs.replace(
                    subscription, who=subscriber, asked=settings, status=status, error="", since=start_cursor
                )
                save_subscription(transaction, subscription)
        return subscription

    def set_status(self, subscription: Subscription, status: str, error: str = "") -> None:
        """Set a subscription's status, unless its owner has changed it meanwhile.

        Switching it off clears its queue.
        """
        with self.database.write() as transaction:
            stored_subscription = self.find(subscription.id)
            if stored_subscription is not None and (
                stored_subscription.asked,
                stored_subscription.status,
            ) == (subscription.asked, subscription.status):
                save_subscription(
                    transaction, msgspec.structs.replace(stored_subscription, status=status, error=error)
                )

    def remove(self, subscription_id: str) -> None:
        """Delete a subscription and its events."""
        with self.database.write() as transaction:
            delete_subscription(transaction, subscription_id)

    # --- queuing ------------------------------------------------------------------------------------------------------

    def saved_cursor(self) -> Cursor | None:
        """Return the saved event cursor, or None."""
        with self.database.read() as transaction:
            cursor_text = _progress(transaction, LEDGER)
        return None if cursor_text is None else Cursor.parse(cursor_text)

    def start(self, tip: Cursor) -> Cursor:
        """Return the cursor from which to follow the ledger: the saved one, or `tip` if there is no subscription."""
        with self.database.write() as transaction:
            stored_cursor = self.saved_cursor()
            if stored_cursor is None or (
                stored_cursor < tip and rows.first(transaction, SUBSCRIPTIONS) is None
            ):
                transaction.upsert(PROGRESS, {"name": LEDGER, "value": str(tip)})
                return tip
        return stored_cursor

    def generation(self) -> int:
        """Return the generation number of the latest network recovery for which the event cursors have been rewound, or
        0.
        """
        with self.database.read() as transaction:
            return int(_progress(transaction, GENERATION) or 0)

    def rewind(self, fork: Bookmark) -> None:
        """After a network recovery has discarded blocks, move every event cursor that points into them back to the fork
        point.

        Do nothing if another gateway has already done so.
        """
        with self.database.write() as transaction:
            if fork.generation <= self.generation():
                return
            transaction.upsert(PROGRESS, {"name": GENERATION, "value": str(fork.generation)})
            if (stored_cursor := self.saved_cursor()) is not None and stored_cursor > fork.position:
                transaction.upsert(PROGRESS, {"name": LEDGER, "value": str(fork.position)})
            for subscription in _subscriptions(transaction, sa.true()):
                if Cursor.parse(subscription.since) > fork.position:
                    save_subscription(
                        transaction, msgspec.structs.replace(subscription, since=str(fork.position))
                    )

    def bookmark(self) -> str | None:
        """Return the saved event cursor with its generation, as the text of a `Bookmark`."""
        return None if (cursor := self.saved_cursor()) is None else str(Bookmark(cursor, self.generation()))

    def save_bookmark(self, transaction: DatabaseTransaction, text: str) -> None:
        """Replace the value that `bookmark` returns."""
        bookmark = Bookmark.parse(text)
        self.rewind(bookmark)
        transaction.upsert(PROGRESS, {"name": LEDGER, "value": str(bookmark.position)})

    def last_proposal(self) -> int:
        """Return the position of the last proposed consent that was queued, or 0."""
        with self.database.read() as transaction:
            return int(_progress(transaction, PROPOSALS) or 0)

    def queue_proposal(
        self, position: int, proposal_id: str, subscription_ids: Iterable[str], patient: bytes, time_ms: int
    ) -> None:
        """Queue a proposed consent for the subscriptions in `subscription_ids`, unless it has been queued before."""
        with self.database.write() as transaction:
            if position <= self.last_proposal():
                return
            if not transaction.execute(
                QUEUED_PROPOSALS.delete().where(QUEUED_PROPOSALS.c.id == proposal_id)
            ).rowcount:
                self.queue_event(transaction, subscription_ids, patient, bytes.fromhex(proposal_id), time_ms)
            transaction.upsert(PROGRESS, {"name": PROPOSALS, "value": str(position)})

    def last_task(self, application: str) -> int:
        """Return the position of an application's last task that was queued, or 0."""
        with self.database.read() as transaction:
            return int(_progress(transaction, f"{TASKS} {application}") or 0)

    def queue_tasks(
        self, application: str, tasks: Sequence[tuple[StaffTask, Sequence[str]]], time_ms: int
    ) -> None:
        """Queue each task for its listed subscriptions, unless it has been queued before."""
        with self.database.write() as transaction:
            last_position = self.last_task(application)
            for task, subscription_ids in tasks:
                if task.position > last_position:
                    self.queue_event(transaction, subscription_ids, task.patient, task.id, time_ms)
                    last_position = task.position
            transaction.upsert(PROGRESS, {"name": f"{TASKS} {application}", "value": str(last_position)})

    def queue_event(
        self,
        transaction: DatabaseTransaction,
        subscription_ids: Iterable[str],
        patient: bytes,
        ledger_id: bytes,
        time_ms: int,
    ) -> None:
        """Queue an event for some subscriptions, in the transaction that saves the position of its source."""
        if not transaction.admits(QUEUE, self.database.patient_ref(patient)):
            return
        for subscription_id in subscription_ids:
            if (subscription := self.find(subscription_id)) is None or subscription.status == OFF:
                continue
            if ledger_id == RECHECK and not self._may_have_received(transaction, subscription_id, patient):
                continue
            queued_count = rows.count(transaction, QUEUE, QUEUE.c.subscription == subscription_id)
            unsent_count = rows.count(
                transaction, EVENTS, EVENTS.c.subscription == subscription_id, _IS_UNSENT
            )
            if queued_count + unsent_count >= QUEUE_MAX:
                self.set_status(subscription, OFF, f"More than {QUEUE_MAX} events were waiting for delivery.")
            else:
                enqueue(transaction, subscription_id, patient, ledger_id, time_ms)

    def _may_have_received(
        self, transaction: DatabaseTransaction, subscription_id: str, patient: bytes
    ) -> bool:
        patient_ref = self.database.patient_ref(patient)
        return any(
            rows.first(
                transaction, table, table.c.subscription == subscription_id, table.c.patient == patient_ref
            )
            for table in (NOTIFIED, QUEUE)
        )

    # --- delivery -----------------------------------------------------------------------------------------------------

    def queued_after(self, position: int) -> dict[str, int]:
        """Map each subscription that has queued events after a position to the position of its last one."""
        last_positions_query = sa.select(
            QUEUE.c.subscription, sa.func.max(QUEUE.c.position).label("last")
        ).where(QUEUE.c.position > position)
        with self.database.read() as transaction:
            return {
                row.subscription: row.last
                for row in transaction.execute(last_positions_query.group_by(QUEUE.c.subscription))
            }

    def next_queued(self, subscription_id: str, after: int = 0) -> QueuedEvent | None:
        """Return a subscription's oldest queued event after a queue position, or None."""
        later_events_query = QUEUE.select().where(
            QUEUE.c.subscription == subscription_id, QUEUE.c.position > after
        )
        with self.database.read() as transaction:
            if (
                row := transaction.execute(later_events_query.order_by(QUEUE.c.position).limit(1)).first()
            ) is None:
                return None
            return QueuedEvent(row.position, *transaction.unpack(row.value, tuple[bytes, bytes, int]))

    def notified(self, subscription_id: str, patient: bytes) -> dict[str, bytes]:
        """Return the ledger id of the last version that a subscriber was notified of, for each of a patient's
        resources.
        """
        is_own = (
            NOTIFIED.c.subscription == subscription_id,
            NOTIFIED.c.patient == self.database.patient_ref(patient),
        )
        with self.database.read() as transaction:
            packed_pairs = transaction.execute(sa.select(NOTIFIED.c.value).where(*is_own)).scalars().all()
            return dict(transaction.unpack(packed_pair, tuple[str, bytes]) for packed_pair in packed_pairs)

    def number_event(
        self, subscription_id: str, queued_event: QueuedEvent, visible_resources: Sequence[tuple[str, bytes]]
    ) -> None:
        """Dequeue an event, and store a numbered event for each `(focus, ledger_id)` pair in `visible_resources`."""
        with self.database.write() as transaction:
            deleted_count = transaction.execute(
                QUEUE.delete().where(QUEUE.c.position == queued_event.position)
            ).rowcount
            if (
                not deleted_count
                or not visible_resources
                or (subscription := self.find(subscription_id)) is None
            ):
                return
            for number, (focus, ledger_id) in enumerate(visible_resources, subscription.told + 1):
                event = NumberedEvent(number, queued_event.patient, ledger_id, focus, queued_event.time_ms)
                save_event(transaction, subscription_id, event, is_sent=False)
            transaction.upsert(
                EVENT_NUMBERS,
                {"subscription": subscription_id, "last": subscription.told + len(visible_resources)},
            )

    def unsent(self, subscription_id: str, limit: int) -> list[NumberedEvent]:
        """Return the numbered events that are not delivered yet, oldest first."""
        return self._events(subscription_id, _IS_UNSENT, limit)

    def events(
        self, subscription_id: str, first_number: int, last_number: int, limit: int
    ) -> list[NumberedEvent]:
        """Return the stored events in an inclusive range of numbers."""
        return self._events(subscription_id, EVENTS.c.number.between(first_number, last_number), limit)

    def mark_sent(self, subscription_id: str, event_numbers: Sequence[int]) -> None:
        """Mark events as delivered, and delete delivered events older than the last EVENTS_KEPT_MAX."""
        is_own = EVENTS.c.subscription == subscription_id
        with self.database.write() as transaction:
            transaction.execute(
                EVENTS.update().where(is_own, EVENTS.c.number.in_(event_numbers)).values(sent=True)
            )
            last_number = (
                transaction.execute(sa.select(sa.func.max(EVENTS.c.number)).where(is_own)).scalar() or 0
            )
            transaction.execute(
                EVENTS.delete().where(is_own, EVENTS.c.sent, EVENTS.c.number <= last_number - EVENTS_KEPT_MAX)
            )

    def forget(self, subscription_id: str, event_numbers: Sequence[int]) -> None:
        """Delete events that the subscriber may no longer see."""
        with self.database.write() as transaction:
            transaction.execute(
                EVENTS.delete().where(
                    EVENTS.c.subscription == subscription_id, EVENTS.c.number.in_(event_numbers)
                )
            )

    def connect(self, subscription_id: str, gateway_id: str) -> None:
        """Record the gateway that has a subscription's newest WebSocket."""
        with self.database.write() as transaction:
            if self.find(subscription_id) is not None:
                transaction.upsert(CONNECTIONS, {"subscription": subscription_id, "gateway": gateway_id})

    def is_connected(self, subscription_id: str, gateway_id: str) -> bool:
        """Return whether a gateway has a subscription's newest WebSocket."""
        with self.database.read() as transaction:
            row = rows.first(transaction, CONNECTIONS, CONNECTIONS.c.subscription == subscription_id)
        return row is not None and row.gateway == gateway_id

    def _events(
        self, subscription_id: str, condition: sa.ColumnElement[bool], limit: int
    ) -> list[NumberedEvent]:
        events_query = EVENTS.select().where(EVENTS.c.subscription == subscription_id, condition)
        with self.database.read() as transaction:
            return [
                NumberedEvent(row.number, *transaction.unpack(row.value, tuple[bytes, bytes, str, int]))
                for row in transaction.execute(events_query.order_by(EVENTS.c.number).limit(limit)).all()
            ]

    def _belongs_to(self, practitioner: bytes) -> sa.ColumnElement[bool]:
        return SUBSCRIPTIONS.c.practitioner == self.database.lookup(
            "subscriptions.practitioner", practitioner
        )


def enqueue(
    transaction: DatabaseTransaction, subscription_id: str, patient: bytes, ledger_id: bytes, time_ms: int
) -> None:
    """Append an event to a subscription's queue."""
    patient_ref = transaction.database.patient_ref(patient)
    row = {
        "position": transaction.next_number("subscriptions.queue"),
        "subscription": subscription_id,
        "patient": patient_ref,
        "value": transaction.pack(patient_ref, (patient, ledger_id, time_ms)),
    }
    transaction.insert(QUEUE, row)


def save_event(
    transaction: DatabaseTransaction, subscription_id: str, event: NumberedEvent, *, is_sent: bool
) -> None:
    """Write a numbered event's row, and remember which version the subscriber receives."""
    patient_ref = transaction.database.patient_ref(event.patient)
    packed_event = transaction.pack(patient_ref, event[1:])
    row = {
        "subscription": subscription_id,
        "number": event.number,
        "patient": patient_ref,
        "value": packed_event,
        "sent": is_sent,
    }
    transaction.insert(EVENTS, row)
    key = {
        "subscription": subscription_id,
        "patient": patient_ref,
        "focus": transaction.database.lookup("subscriptions.focus", event.focus),
    }
    if event.ledger_id == REMOVED:
        transaction.execute(
            NOTIFIED.delete().where(*(NOTIFIED.c[name] == part for name, part in key.items()))
        )
    elif not event.focus.startswith(_NOT_RECORDS):
        transaction.upsert(
            NOTIFIED, {**key, "value": transaction.pack(patient_ref, (event.focus, event.ledger_id))}
        )


def _subscriptions(transaction: DatabaseTransaction, condition: sa.ColumnElement[bool]) -> list[Subscription]:
    return [
        msgspec.structs.replace(transaction.unpack(row.value, Subscription), told=row.last)
        for row in transaction.execute(_SUBSCRIPTIONS.where(condition)).all()
    ]


def _progress(transaction: DatabaseTransaction, name: str) -> str | None:
    row = transaction.execute(_PROGRESS_BY_NAME, {"name": name}).first()
    return None if row is None else str(row.value)
