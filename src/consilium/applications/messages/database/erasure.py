"""Erase the inbox's copies of filed messages whose records the ledger has erased."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from msgspec.structs import replace

from consilium.applications.messages.database import files, threads
from consilium.applications.messages.database.schema import MESSAGES, NOTIFICATIONS, THREADS
from consilium.applications.messages.model import Message, Thread
from consilium.database import DatabaseTransaction

ERASED_TEXT: Final = "[Erased]"


def erase_filed(transaction: DatabaseTransaction, patient: bytes, is_erased: Callable[[bytes], bool]) -> None:
    """Erase the text and attachments of each such message. A thread in which nothing else remains is deleted."""
    for thread in threads.of_patient(transaction, patient):
        messages = threads.messages_of(transaction, thread)
        erased_messages = [
            message
            for message in messages
            if message.filed_as and is_erased(bytes.fromhex(message.filed_as.partition("/")[2]))
        ]
        if erased_messages:
            remaining_messages = [message for message in messages if message not in erased_messages]
            _erase(transaction, thread, erased_messages, remaining_messages)


def _erase(
    transaction: DatabaseTransaction,
    thread: Thread,
    erased_messages: Sequence[Message],
    remaining_messages: Sequence[Message],
) -> None:
    for digest in _attachment_digests(erased_messages) - _attachment_digests(remaining_messages):
        files.delete(transaction, thread, digest)
    if not remaining_messages:
        transaction.execute(MESSAGES.delete().where(MESSAGES.c.thread == thread.id))
        transaction.execute(NOTIFICATIONS.delete().where(NOTIFICATIONS.c.thread == thread.id))
        transaction.execute(THREADS.delete().where(THREADS.c.id == thread.id))
        return
    for message in erased_messages:
        threads.update_message(transaction, thread, replace(message, text=ERASED_TEXT, attachments=()))
    # Every filed message contains the subject, and the first one also contains the medication.
    if not any(message.filed_as for message in remaining_messages):
        thread = replace(thread, subject=ERASED_TEXT)
    threads.save(transaction, replace(thread, medication="") if erased_messages[0].number == 1 else thread)


def _attachment_digests(messages: Sequence[Message]) -> set[str]:
    return {attachment.sha256 for message in messages for attachment in message.attachments}
