"""The tables. Every row about a patient has a patient column, and its content is encrypted under that patient's key."""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.database import StoreSchema, Unowned, patient_column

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
