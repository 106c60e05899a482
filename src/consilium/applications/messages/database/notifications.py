"""The queue of notifications. A message and its notification are stored in one transaction."""

from __future__ import annotations

from typing import Final, NamedTuple

import sqlalchemy as sa

from consilium.applications.messages.database.schema import NOTIFICATIONS, SUBSCRIPTIONS
from consilium.database import DatabaseTransaction

TIP: Final = ""
"""The value of the `thread` column in a notification about a health tip."""


class QueuedNotification(NamedTuple):
    """A queued notification about a patient's thread or about a health tip.

    `notified` lists the recipients who already have it, so that a retry skips them.
    """

    patient: bytes
    thread: str
    queued_ms: int
    notified: tuple[bytes, ...] = ()


def queue(transaction: DatabaseTransaction, patient: bytes, thread_id: str, time_ms: int) -> None:
    """Queue the notification of a reply."""
    patient_ref = transaction.database.patient_ref(patient)
    row = {"patient": patient_ref, "thread": thread_id, "queued_ms": time_ms, "due_ms": time_ms}
    transaction.upsert(
        NOTIFICATIONS, row | {"account": transaction.encrypt(patient_ref, patient), "notified": None}
    )


def queue_tip(transaction: DatabaseTransaction, time_ms: int) -> None:
    """Queue a notification for every patient who has opted in."""
    transaction.execute(NOTIFICATIONS.delete().where(NOTIFICATIONS.c.thread == TIP))
    time_literal = sa.literal(time_ms, sa.BigInteger)
    subscribers = sa.select(
        SUBSCRIPTIONS.c.patient, sa.literal(TIP), time_literal, time_literal, SUBSCRIPTIONS.c.account
    )
    columns = ["patient", "thread", "queued_ms", "due_ms", "account"]
    transaction.execute(NOTIFICATIONS.insert().from_select(columns, subscribers.where(SUBSCRIPTIONS.c.is_on)))


def cancel_tip(transaction: DatabaseTransaction, patient: bytes) -> None:
    """Remove the notification of a tip for a patient who has opted out."""
    transaction.execute(NOTIFICATIONS.delete().where(*_row_conditions(transaction, patient, TIP)))


def due(transaction: DatabaseTransaction, time_ms: int, limit: int) -> list[QueuedNotification]:
    """Return the notifications that are due. Replies come before tips."""
    query = NOTIFICATIONS.select().where(NOTIFICATIONS.c.due_ms <= time_ms)
    order = (NOTIFICATIONS.c.thread == TIP, NOTIFICATIONS.c.due_ms)
    rows = transaction.execute(query.order_by(*order).limit(limit)).all()
    return [
        QueuedNotification(
            transaction.decrypt(row.account),
            row.thread,
            row.queued_ms,
            tuple(transaction.unpack(row.notified, list[bytes])) if row.notified else (),
        )
        for row in rows
    ]


def finish(transaction: DatabaseTransaction, notification: QueuedNotification, *, is_sent: bool) -> None:
    """Remove a sent notification, or else record who has already received it.

    If a newer message has queued the notification again, it is left unchanged.
    """
    conditions = (
        *_row_conditions(transaction, notification.patient, notification.thread),
        NOTIFICATIONS.c.queued_ms == notification.queued_ms,
    )
    if is_sent:
        transaction.execute(NOTIFICATIONS.delete().where(*conditions))
    elif transaction.execute(NOTIFICATIONS.select().where(*conditions)).first() is not None:
        packed_recipients = transaction.pack(
            transaction.database.patient_ref(notification.patient), notification.notified
        )
        transaction.execute(NOTIFICATIONS.update().values(notified=packed_recipients).where(*conditions))


def _row_conditions(
    transaction: DatabaseTransaction, patient: bytes, thread_id: str
) -> tuple[sa.ColumnElement[bool], ...]:
    return NOTIFICATIONS.c.patient == transaction.database.patient_ref(
        patient
    ), NOTIFICATIONS.c.thread == thread_id
