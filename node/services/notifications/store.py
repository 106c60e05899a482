"""The push subscriptions, email addresses and pending notifications. A patient's erasure deletes their rows.

The queue has at most one row for each channel, so a new notification merges into one that is already waiting.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final, Literal, NamedTuple

import msgspec
import sqlalchemy as sa

from consilium.database import DatabaseTransaction, StoreSchema, Unowned, patient_column
from consilium.database.jobs import failed_items
from consilium.database.jobs.failed_items import JobItem
from consilium.database.keys import PatientRef
from consilium.node.services.notifications.outcomes import DELIVERY_JOB

Kind = Literal["push", "email"]

PAUSE_MS: Final[Mapping[Kind, int]] = {"push": 60_000, "email": 15 * 60_000}
"""The shortest time between two notifications on one channel, unless the second is urgent."""
PEOPLE_PER_STATEMENT: Final = 500
NEVER_MS: Final = 2**62
"""The due time of a notification's failed item. Only the queue or an operator starts another attempt."""

SCHEMA: Final = StoreSchema("notifications")
CHANNELS: Final = SCHEMA.table(
    "channels",
    sa.Column("key", sa.LargeBinary, primary_key=True),  # a keyed hash of the person and the endpoint
    patient_column(),
    sa.Column("channel", sa.LargeBinary, nullable=False),
    retainable=False,
)
QUEUE: Final = SCHEMA.table(
    "queue",
    sa.Column("key", sa.LargeBinary, primary_key=True),
    patient_column(),
    sa.Column("due_ms", sa.BigInteger, index=True),  # NULL if nothing is waiting
    sa.Column("is_urgent", sa.Boolean, nullable=False),
    sa.Column("revision", sa.BigInteger, nullable=False),
    sa.Column("failures", sa.Integer, nullable=False),
    sa.Column("sent_ms", sa.BigInteger, nullable=False),
    retainable=False,
)
POSITION: Final = SCHEMA.table(
    "position",
    sa.Column("id", sa.Integer, primary_key=True),
    sa.Column("height", sa.BigInteger, nullable=False),
    sa.Column("event", sa.BigInteger, nullable=False),
    cache="The notifier reads the later events from the chain again.",
    unowned=Unowned("The row holds only a position.", until="the database is deleted"),
)
"""The last event that the notifier has handled."""
KEYS: Final = SCHEMA.table(
    "keys",
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    unowned=Unowned("The key belongs to the institution.", until="the database is deleted"),
)
"""The VAPID key, encrypted with the institution's key. Every push subscription is bound to the VAPID key."""


class Channel(msgspec.Struct, frozen=True):
    """A push subscription or an email address. An address is unconfirmed while it has a `code`.

    `keys_replaced_ms` is when the person had last replaced lost keys, at the time when they added the channel.
    `has_lost_request` is set until a notification has asked the person to repeat a request.
    """

    kind: Kind
    address: str
    language: str
    p256dh: str = ""
    auth: str = ""
    code: str = ""
    code_until_ms: int = 0
    wrong_codes: int = 0
    keys_replaced_ms: int = 0
    has_lost_request: bool = False


class Pending(NamedTuple):
    """A notification that is due. `revision` changes if another notification is queued while this one is being sent."""

    key: bytes
    patient: PatientRef
    packed_channel: bytes
    is_urgent: bool
    revision: int
    failures: int

    @property
    def item(self) -> JobItem:
        """The notification's identity in the store of failed items."""
        return JobItem(DELIVERY_JOB, self.key, self.patient, is_discardable=True)


def channels_of(transaction: DatabaseTransaction, person: bytes) -> dict[bytes, Channel]:
    """Return a person's channels by key."""
    return {
        row.key: transaction.unpack(row.channel, Channel) for row in transaction.rows_of(CHANNELS, person)
    }


def key_of(transaction: DatabaseTransaction, person: bytes, endpoint: str = "") -> bytes:
    """Return the key of a person's push subscription, or of their email address if `endpoint` is empty."""
    return transaction.database.lookup("notifications.channel", person, endpoint)


def put(transaction: DatabaseTransaction, person: bytes, key: bytes, channel: Channel) -> None:
    """Store or replace a channel."""
    patient_ref = transaction.database.patient_ref(person)
    transaction.upsert(
        CHANNELS, {"key": key, "patient": patient_ref, "channel": transaction.pack(patient_ref, channel)}
    )


def remove(transaction: DatabaseTransaction, key: bytes) -> None:
    """Delete a channel and its pending notification."""
    for table in (CHANNELS, QUEUE):
        transaction.execute(table.delete().where(table.c.key == key))
    failed_items.finish(transaction, JobItem(DELIVERY_JOB, key))


def remove_lost_devices(transaction: DatabaseTransaction, person: bytes, keys_replaced_ms: int) -> None:
    """Delete the channels that a person added before they replaced lost keys at this time."""
    for key, channel in channels_of(transaction, person).items():
        if channel.keys_replaced_ms < keys_replaced_ms:
            remove(transaction, key)


def enqueue(transaction: DatabaseTransaction, urgency_by_person: Mapping[bytes, bool], now_ms: int) -> None:
    """Queue a notification on each confirmed channel of these people.

    `urgency_by_person` says for whom it is urgent.
    """
    urgency_by_ref: dict[bytes, bool] = {
        transaction.database.patient_ref(person): is_urgent for person, is_urgent in urgency_by_person.items()
    }
    patient_refs = list(urgency_by_ref)
    for start in range(0, len(patient_refs), PEOPLE_PER_STATEMENT):
        query = CHANNELS.select().where(
            CHANNELS.c.patient.in_(patient_refs[start : start + PEOPLE_PER_STATEMENT])
        )
        for row in transaction.execute(query).all():
            channel = transaction.unpack(row.channel, Channel)
            if not channel.code:
                schedule(
                    transaction,
                    row.key,
                    row.patient,
                    channel.kind,
                    now_ms,
                    is_urgent=urgency_by_ref[row.patient],
                )


def schedule(
    transaction: DatabaseTransaction,
    key: bytes,
    patient_ref: bytes,
    kind: Kind,
    now_ms: int,
    *,
    is_urgent: bool,
) -> None:
    """Queue a notification on one channel, or merge it into the one that is already waiting."""
    queued_row = transaction.execute(QUEUE.select().where(QUEUE.c.key == key)).first()
    sent_ms = 0 if queued_row is None else queued_row.sent_ms
    due_ms = now_ms if is_urgent else max(now_ms, sent_ms + PAUSE_MS[kind])
    if queued_row is not None and queued_row.due_ms is not None and not is_urgent:
        due_ms, is_urgent = queued_row.due_ms, queued_row.is_urgent
    row = {"key": key, "patient": patient_ref, "due_ms": due_ms, "is_urgent": is_urgent, "sent_ms": sent_ms}
    transaction.upsert(
        QUEUE, row | {"revision": 1 if queued_row is None else queued_row.revision + 1, "failures": 0}
    )


def due(transaction: DatabaseTransaction, now_ms: int, limit: int) -> list[Pending]:
    """Return the notifications that are due, urgent ones first."""
    query = (
        sa.select(QUEUE, CHANNELS.c.channel)
        .join(CHANNELS, CHANNELS.c.key == QUEUE.c.key)
        .where(QUEUE.c.due_ms <= now_ms)
        .order_by(QUEUE.c.is_urgent.desc(), QUEUE.c.due_ms)
        .limit(limit)
    )
    return [
        Pending(row.key, row.patient, row.channel, row.is_urgent, row.revision, row.failures)
        for row in transaction.execute(query).all()
    ]


def finish(transaction: DatabaseTransaction, notification: Pending, sent_ms: int) -> None:
    """Remove a notification from the queue, unless another one has been merged into it in the meantime."""
    statement = QUEUE.update().where(QUEUE.c.key == notification.key)
    transaction.execute(
        statement.where(QUEUE.c.revision == notification.revision).values(due_ms=None, sent_ms=sent_ms)
    )


def postpone(transaction: DatabaseTransaction, notification: Pending, until_ms: int) -> None:
    """Schedule another attempt to send a notification, and count the failure."""
    changes = {"due_ms": until_ms, "failures": notification.failures + 1}
    transaction.execute(QUEUE.update().where(QUEUE.c.key == notification.key).values(changes))


def clear_lost_request(transaction: DatabaseTransaction, notification: Pending) -> None:
    """Record that a channel's owner was asked to repeat their request."""
    is_channel = CHANNELS.c.key == notification.key
    if (row := transaction.execute(CHANNELS.select().where(is_channel)).first()) is not None:
        channel = msgspec.structs.replace(transaction.unpack(row.channel, Channel), has_lost_request=False)
        transaction.execute(
            CHANNELS.update().where(is_channel).values(channel=transaction.pack(row.patient, channel))
        )


def note_failure(
    transaction: DatabaseTransaction, notification: Pending, error: Exception, now_ms: int
) -> None:
    """Store a notification as a failed item, unless its channel has been removed in the meantime."""
    if transaction.execute(QUEUE.select().where(QUEUE.c.key == notification.key)).first() is not None:
        failed_items.record(transaction, notification.item, error, now_ms)
        failed_items.reschedule(transaction, notification.item, NEVER_MS)


def revisit(transaction: DatabaseTransaction, now_ms: int) -> None:
    """Queue the failed notifications that an operator has retried, and drop those that an operator has discarded."""
    for row in failed_items.due(transaction, DELIVERY_JOB, 0):
        item, due_ms = JobItem(DELIVERY_JOB, row.item), None if row.is_discarded else now_ms
        transaction.execute(QUEUE.update().where(QUEUE.c.key == row.item).values(due_ms=due_ms, failures=0))
        if row.is_discarded:
            failed_items.finish(transaction, item)
        else:
            failed_items.reschedule(transaction, item, NEVER_MS)


def export(transaction: DatabaseTransaction, person: bytes) -> Iterator[tuple[str, object]]:
    """Yield a person's channels for their export, without the keys and codes."""
    for channel in channels_of(transaction, person).values():
        yield (
            channel.kind,
            {"address": channel.address, "language": channel.language, "confirmed": not channel.code},
        )
