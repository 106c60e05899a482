"""Threads and their messages. Callers decide who may read a thread."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final

import msgspec
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.applications.messages.database import files, notifications, teams
from consilium.applications.messages.database.schema import MESSAGES, NEWLY_HIDDEN, THREADS
from consilium.applications.messages.errors import ALREADY_SENT, RATE_LIMITED, UNKNOWN_THREAD
from consilium.applications.messages.model import (
    FILES_BYTES_MAX,
    Attachment,
    Draft,
    FileReference,
    Message,
    Thread,
    Writer,
    attachment_of,
    require_sizes,
)
from consilium.contracts.api import DAY_MS
from consilium.database import DatabaseTransaction

STAFF: Final = "staff"
HOUR_MS: Final = DAY_MS // 24
MESSAGES_PER_HOUR_MAX: Final = 10
MESSAGES_PER_DAY_MAX: Final = 30
FILES_PER_DAY_BYTES_MAX: Final = 5 * FILES_BYTES_MAX
"""The maximum total size of attachments per day. Like the other rate limits, it applies separately to each pair of
writer and patient at an institution.
"""
THREAD_MESSAGES_MAX: Final = 400
"""The maximum number of messages in a thread. Such a thread still fits in one response that another node relays."""


def get(transaction: DatabaseTransaction, thread_id: str) -> Thread:
    """Return a thread. Raises Refused `messages.unknown_thread`."""
    if (row := transaction.execute(THREADS.select().where(THREADS.c.id == thread_id)).first()) is None:
        raise UNKNOWN_THREAD(thread_id)
    return transaction.unpack(row.thread, Thread)


def save(transaction: DatabaseTransaction, thread: Thread) -> Thread:
    """Store a thread, and return it."""
    patient_ref = transaction.database.patient_ref(bytes.fromhex(thread.patient))
    row = {"id": thread.id, "team": thread.team, "is_done": thread.is_done, "updated_ms": thread.updated_ms}
    transaction.upsert(
        THREADS, row | {"patient": patient_ref, "thread": transaction.pack(patient_ref, thread)}
    )
    return thread


def of_patient(transaction: DatabaseTransaction, patient: bytes) -> list[Thread]:
    """Return a patient's threads, newest first."""
    patient_threads = (
        transaction.unpack(row.thread, Thread) for row in transaction.rows_of(THREADS, patient)
    )
    return sorted(patient_threads, key=lambda thread: -thread.updated_ms)


def of_teams(
    transaction: DatabaseTransaction, team_ids: Collection[str], limit: int, *, is_done: bool
) -> list[Thread]:
    """Return the teams' open threads, oldest first, or with `is_done` their finished threads, newest first."""
    order = THREADS.c.updated_ms.desc() if is_done else THREADS.c.updated_ms.asc()
    query = THREADS.select().where(THREADS.c.is_done == is_done, THREADS.c.team.in_(team_ids))
    rows = transaction.execute(query.order_by(order).limit(limit)).all()
    return [transaction.unpack(row.thread, Thread) for row in rows]


def messages_of(transaction: DatabaseTransaction, thread: Thread) -> list[Message]:
    """Return a thread's messages, oldest first."""
    pages = transaction.pages(MESSAGES, MESSAGES.c.thread == thread.id)
    return [transaction.unpack(row.message, Message) for page in pages for row in page]


def mark_filed(transaction: DatabaseTransaction, thread: Thread, message: Message, reference: str) -> None:
    """Record a message's reference in the chart. Raises Refused `messages.unknown_thread` after an erasure."""
    stored_thread = get(transaction, thread.id)
    update_message(transaction, stored_thread, replace(message, filed_as=reference))
    if stored_thread.is_hidden and not thread.is_hidden:  # It was hidden while the message was being filed.
        hide(transaction, stored_thread)


def hide(transaction: DatabaseTransaction, thread: Thread) -> None:
    """Hide a thread from all representatives, and queue the restriction of its filed messages."""
    save(transaction, thread.hidden())
    patient_ref = transaction.database.patient_ref(bytes.fromhex(thread.patient))
    transaction.insert_new(NEWLY_HIDDEN, {"thread": thread.id, "patient": patient_ref})


def newly_hidden(transaction: DatabaseTransaction, limit: int) -> list[Thread]:
    """Return the hidden threads whose filed messages may not be restricted yet."""
    query = THREADS.select().where(THREADS.c.id.in_(sa.select(NEWLY_HIDDEN.c.thread).limit(limit)))
    return [transaction.unpack(row.thread, Thread) for row in transaction.execute(query).all()]


def filed_references(transaction: DatabaseTransaction, thread: Thread) -> list[str]:
    """Return the chart's references of a thread's filed messages."""
    return [message.filed_as for message in messages_of(transaction, thread) if message.filed_as]


def mark_restricted(transaction: DatabaseTransaction, thread: Thread, references: Collection[str]) -> None:
    """Take a thread off that list, unless it has filed messages besides these."""
    if set(references).issuperset(filed_references(transaction, thread)):
        transaction.execute(NEWLY_HIDDEN.delete().where(NEWLY_HIDDEN.c.thread == thread.id))


def update_message(transaction: DatabaseTransaction, thread: Thread, message: Message) -> None:
    """Replace a stored message."""
    patient_ref = transaction.database.patient_ref(bytes.fromhex(thread.patient))
    update = MESSAGES.update().where(MESSAGES.c.thread == thread.id, MESSAGES.c.number == message.number)
    transaction.execute(update.values(message=transaction.pack(patient_ref, message)))


def send(
    transaction: DatabaseTransaction,
    patient: bytes,
    writer: Writer,
    draft: Draft,
    content_of: Callable[[FileReference], bytes],
    time_ms: int,
) -> Thread:
    """Store a message, unless this writer has already sent it, and return its thread.

    Raises Refused `messages.*`.
    """
    lookup = transaction.database.lookup
    row = {
        "key": lookup("messages.message", patient, writer.id, draft.id),
        "draft": lookup("messages.draft", patient, msgspec.json.encode(replace(draft, name=""))),
        "sender": lookup("messages.sender", patient, writer.id),
    }
    if existing_row := transaction.execute(MESSAGES.select().where(MESSAGES.c.key == row["key"])).first():
        if existing_row.draft != row["draft"]:
            raise ALREADY_SENT(draft.id)
        return get(transaction, existing_row.thread)
    thread = _thread_for(transaction, patient, writer, draft, row["key"][:16].hex())
    require_sizes(draft.files)
    file_bytes = sum(file.size for file in draft.files)
    _require_rate(transaction, row["sender"], file_bytes, time_ms)
    attachments = _store_attachments(transaction, thread, draft.files, content_of)
    message = Message(draft.id, thread.count + 1, time_ms, writer, draft.text, attachments)
    patient_ref = transaction.database.patient_ref(patient)
    message_columns = {
        "thread": thread.id,
        "number": message.number,
        "sent_ms": time_ms,
        "file_bytes": file_bytes,
    }
    transaction.insert(
        MESSAGES,
        {**row, **message_columns, "patient": patient_ref, "message": transaction.pack(patient_ref, message)},
    )
    thread = replace(thread, count=message.number, updated_ms=time_ms)
    if writer.capacity != STAFF:
        return save(transaction, replace(thread, is_done=False))
    notifications.queue(transaction, patient, thread.id, time_ms)
    return save(transaction, replace(thread, last_reply=message.number, handler=thread.handler or writer))


def _thread_for(
    transaction: DatabaseTransaction, patient: bytes, writer: Writer, draft: Draft, new_thread_id: str
) -> Thread:
    if (opening := draft.opening) is None:
        thread = get(transaction, draft.thread or "")
        if thread.count >= THREAD_MESSAGES_MAX:
            raise RATE_LIMITED(f"this conversation has {thread.count} messages; start a new one")
        return thread
    teams.require_open(transaction, opening.team)
    return Thread(
        id=new_thread_id,
        patient=patient.hex(),
        team=opening.team,
        subject=opening.subject,
        medication=opening.medication,
        is_shared=opening.is_shared,
        representative=None if writer.capacity in (STAFF, "patient") else writer,
    )


def _require_rate(
    transaction: DatabaseTransaction, sender_hash: bytes, file_bytes: int, time_ms: int
) -> None:
    query = sa.select(MESSAGES.c.sent_ms, MESSAGES.c.file_bytes)
    recent_messages = transaction.execute(
        query.where(MESSAGES.c.sender == sender_hash, MESSAGES.c.sent_ms > time_ms - DAY_MS)
    ).all()
    last_hour_count = sum(row.sent_ms > time_ms - HOUR_MS for row in recent_messages)
    if last_hour_count >= MESSAGES_PER_HOUR_MAX or len(recent_messages) >= MESSAGES_PER_DAY_MAX:
        raise RATE_LIMITED(
            f"the limits are {MESSAGES_PER_HOUR_MAX} messages an hour and {MESSAGES_PER_DAY_MAX} a day"
        )
    if file_bytes + sum(row.file_bytes for row in recent_messages) > FILES_PER_DAY_BYTES_MAX:
        raise RATE_LIMITED(f"the limit for attachments is {FILES_PER_DAY_BYTES_MAX} bytes a day")


def _store_attachments(
    transaction: DatabaseTransaction,
    thread: Thread,
    file_references: tuple[FileReference, ...],
    content_of: Callable[[FileReference], bytes],
) -> tuple[Attachment, ...]:
    contents_by_key: dict[tuple[str, int], bytes] = {}
    attachments = []
    for file in file_references:
        if (key := (file.sha256, file.size)) not in contents_by_key:
            contents_by_key[key] = content_of(file)
        attachments.append(attachment_of(file, contents_by_key[key]))
        files.put(transaction, thread, file.sha256, contents_by_key[key])
    return tuple(attachments)
