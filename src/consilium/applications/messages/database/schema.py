"""The tables. Every row about a patient has a patient column, and its content is encrypted under that patient's key."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import sqlalchemy as sa

from consilium.applications.messages.model import Thread
from consilium.database import DatabaseTransaction, StoreSchema, Unowned, patient_column

if TYPE_CHECKING:
    from alembic.operations import Operations

SCHEMA: Final = StoreSchema("mailbox")  # The store "messages" belongs to HL7 v2.
TEAMS: Final = SCHEMA.table(
    "teams",
    sa.Column("id", sa.Text, primary_key=True),
    sa.Column("team", sa.LargeBinary, nullable=False),
    unowned=Unowned("A team consists of staff.", until="the database is deleted"),
)
THREADS: Final = SCHEMA.table(
    "threads",
    sa.Column("id", sa.Text, primary_key=True),  # a keyed hash of the patient and the first message's id
    patient_column(),
    sa.Column("team", sa.Text, nullable=False),
    sa.Column("is_done", sa.Boolean, nullable=False),
    sa.Column("updated_ms", sa.BigInteger, nullable=False),
    sa.Column("thread", sa.LargeBinary, nullable=False),
    sa.Index("ix_mailbox_threads_inbox", "is_done", "updated_ms"),
)
MESSAGES: Final = SCHEMA.table(
    "messages",
    sa.Column("thread", sa.Text, primary_key=True),
    sa.Column("number", sa.Integer, primary_key=True),
    patient_column(),
    sa.Column("key", sa.LargeBinary, nullable=False, index=True),  # a keyed hash of patient, writer and id
    sa.Column("draft", sa.LargeBinary, nullable=False),  # a keyed hash of the draft
    sa.Column("sender", sa.LargeBinary, nullable=False),  # a keyed hash of patient and writer
    sa.Column("sent_ms", sa.BigInteger, nullable=False),
    sa.Column("file_bytes", sa.BigInteger, nullable=False),
    sa.Column("message", sa.LargeBinary, nullable=False),
    sa.Index("ix_mailbox_messages_rate", "sender", "sent_ms"),
)
FILES: Final = SCHEMA.table(
    "files",
    sa.Column("key", sa.LargeBinary, primary_key=True),  # a keyed hash of thread and content
    sa.Column("piece", sa.Integer, primary_key=True),
    patient_column(),
    sa.Column("content", sa.LargeBinary, nullable=False),
)
UPLOADS: Final = SCHEMA.table(
    "uploads",
    sa.Column("key", sa.LargeBinary, primary_key=True),  # a keyed hash of patient, writer and content
    sa.Column("start", sa.BigInteger, primary_key=True),
    patient_column(),
    sa.Column("size", sa.BigInteger, nullable=False),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
    sa.Column("content", sa.LargeBinary, nullable=False),
    retainable=False,
    short_lived="The sender uploads an unfinished attachment again.",
)
"""The parts of attachments whose message has not been sent yet."""
SUBSCRIPTIONS: Final = SCHEMA.table(
    "subscriptions",
    patient_column(primary_key=True),
    sa.Column("is_on", sa.Boolean, nullable=False, index=True),
    sa.Column("version", sa.Integer, nullable=False),
    sa.Column("after_tip", sa.BigInteger, nullable=False),  # the number of the last tip before the opt-in
    sa.Column("account", sa.LargeBinary, nullable=False),
    retainable=False,
)
TIPS: Final = SCHEMA.table(
    "tips",
    sa.Column("number", sa.BigInteger, primary_key=True),
    sa.Column("id", sa.Text, nullable=False, index=True),
    sa.Column("tip", sa.LargeBinary, nullable=False),
    unowned=Unowned("A health tip is the same for every subscriber.", until="the database is deleted"),
)
NOTIFICATIONS: Final = SCHEMA.table(
    "notifications",
    patient_column(primary_key=True),
    sa.Column("thread", sa.Text, primary_key=True),  # empty for a tip
    sa.Column("queued_ms", sa.BigInteger, nullable=False),
    sa.Column("due_ms", sa.BigInteger, nullable=False, index=True),
    sa.Column("account", sa.LargeBinary, nullable=False),
    sa.Column("notified", sa.LargeBinary),
    retainable=False,
    short_lived="A restore must not repeat a notification, and the portal shows the message in any case.",
)
"""The notifications that the gateway has yet to send."""
NEWLY_HIDDEN: Final = SCHEMA.table(
    "newly_hidden", sa.Column("thread", sa.Text, primary_key=True), patient_column()
)
"""The hidden threads whose copies in the chart the gateway has yet to restrict."""

SUBSCRIBER_COUNTER: Final = "mailbox.subscribers"
"""The name of the counter that holds the number of patients who have opted in to health tips."""


def _recount_subscribers(transaction: DatabaseTransaction) -> None:
    count = transaction.execute(sa.select(sa.func.count()).where(SUBSCRIPTIONS.c.is_on)).scalar_one()
    transaction.next_number(SUBSCRIBER_COUNTER, count - transaction.counter_value(SUBSCRIBER_COUNTER))


@SCHEMA.before_any_erasure
def _unsubscribe(transaction: DatabaseTransaction, patient: bytes) -> None:
    is_patient = SUBSCRIPTIONS.c.patient == transaction.database.patient_ref(patient)
    if transaction.execute(sa.select(SUBSCRIPTIONS.c.is_on).where(is_patient)).scalar():
        transaction.execute(SUBSCRIPTIONS.delete().where(is_patient))
        transaction.next_number(SUBSCRIBER_COUNTER, -1)


@SCHEMA.after_restore
def _recount_after_restore(transaction: DatabaseTransaction, was_replayed: bool) -> list[str]:
    _recount_subscribers(transaction)
    return []


@SCHEMA.migration
def _add_subscriber_counter(operations: Operations, transaction: DatabaseTransaction) -> None:
    _recount_subscribers(transaction)


@SCHEMA.migration
def _add_newly_hidden(operations: Operations, transaction: DatabaseTransaction) -> None:
    """List every hidden thread, because earlier releases left its filed messages as they were."""
    NEWLY_HIDDEN.create(transaction.connection, checkfirst=True)
    for page in transaction.pages(THREADS):
        hidden_rows = [row for row in page if transaction.unpack(row.thread, Thread).is_hidden]
        transaction.insert_new(
            NEWLY_HIDDEN, [{"thread": row.id, "patient": row.patient} for row in hidden_rows]
        )
