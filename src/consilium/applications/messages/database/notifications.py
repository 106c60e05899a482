"""The queue of notifications. A message and its notification are stored in one transaction."""

from __future__ import annotations

from typing import Final, NamedTuple

import sqlalchemy as sa

from consilium.applications.messages.database.schema import NOTIFICATIONS, SUBSCRIPTIONS
from consilium.contracts.api import DAY_MS
from consilium.database import DatabaseTransaction

TIP: Final = ""
"""Takes the place of the thread in the notification of a tip."""
RETRY_MS: Final = 60_000
KEPT_MS: Final = DAY_MS


class Pending(NamedTuple):
    """A queued notification about a patient's thread, or about a tip. A retry skips those who are `notified`."""

    patient: bytes
    thread: str
    queued_ms: int
    notified: tuple[bytes, ...] = ()


def queue(transaction: DatabaseTransaction, patient: bytes, thread: str, time_ms: int) -> None:
    """Queue the notification of a reply."""
    ref = transaction.database.patient_ref(patient)
    row = {"patient": ref, "thread": thread, "queued_ms": time_ms, "due_ms": time_ms}
    transaction.upsert(NOTIFICATIONS, row | {"account": transaction.encrypt(ref, patient), "notified": None})


def queue_tip(transaction: DatabaseTransaction, time_ms: int) -> None:
    """Queue a notification for every patient who has opted in."""
    transaction.execute(NOTIFICATIONS.delete().where(NOTIFICATIONS.c.thread == TIP))
    time = sa.literal(time_ms, sa.BigInteger)
    subscribers = sa.select(SUBSCRIPTIONS.c.patient, sa.literal(TIP), time, time, SUBSCRIPTIONS.c.account)
    columns = ["patient", "thread", "queued_ms", "due_ms", "account"]
    transaction.execute(NOTIFICATIONS.insert().from_select(columns, subscribers.where(SUBSCRIPTIONS.c.is_on)))


def cancel_tip(transaction: DatabaseTransaction, patient: bytes) -> None:
    """Remove the notification of a tip for a patient who has opted out."""
    transaction.execute(NOTIFICATIONS.delete().where(*_row(transaction, patient, TIP)))


def due(transaction: DatabaseTransaction, time_ms: int, limit: int) -> list[Pending]:
    """Return the notifications that are due. Replies come before tips."""
    query = NOTIFICATIONS.select().where(NOTIFICATIONS.c.due_ms <= time_ms)
    order = (NOTIFICATIONS.c.thread == TIP, NOTIFICATIONS.c.due_ms)
    rows = transaction.execute(query.order_by(*order).limit(limit)).all()
    return [
        Pending(
            transaction.decrypt(row.account),
            row.thread,
            row.queued_ms,
            tuple(transaction.unpack(row.notified, list[bytes])) if row.notified else (),
        )
        for row in rows
    ]


def finish(transaction: DatabaseTransaction, pending: Pending, time_ms: int, *, is_sent: bool) -> None:
    """Remove a notification, or schedule its retry. One that a newer message has queued again stays as it is."""
    row = (
        *_row(transaction, pending.patient, pending.thread),
        NOTIFICATIONS.c.queued_ms == pending.queued_ms,
    )
    if is_sent or time_ms > pending.queued_ms + KEPT_MS:
        transaction.execute(NOTIFICATIONS.delete().where(*row))
    elif transaction.execute(NOTIFICATIONS.select().where(*row)).first() is not None:
        notified = transaction.pack(transaction.database.patient_ref(pending.patient), pending.notified)
        retry = NOTIFICATIONS.update().values(due_ms=time_ms + RETRY_MS, notified=notified)
        transaction.execute(retry.where(*row))


def _row(transaction: DatabaseTransaction, patient: bytes, thread: str) -> tuple[sa.ColumnElement[bool], ...]:
    return NOTIFICATIONS.c.patient == transaction.database.patient_ref(
        patient
    ), NOTIFICATIONS.c.thread == thread
