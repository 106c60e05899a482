"""The privacy hooks of the messages store. An erasure finds every row by its patient column."""

from __future__ import annotations

import base64
from collections.abc import Iterator

from consilium.appkit import PrivacyHooks
from consilium.applications.messages.database import erasure, files, teams, threads, tips
from consilium.database import DatabaseTransaction


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield the patient's threads, messages, attachments and health tip subscription. Attachments are yielded in
    pieces.
    """
    teams_by_id = teams.by_id(transaction)
    for thread in sorted(
        threads.of_patient(transaction, patient), key=lambda patient_thread: patient_thread.id
    ):
        yield "threads", {"thread": thread, "team": teams_by_id[thread.team].name}
        messages = threads.messages_of(transaction, thread)
        for message in messages:
            yield "messages", {"thread": thread.id, "message": message}
        for attachment in {
            message_attachment.sha256: message_attachment
            for message in messages
            for message_attachment in message.attachments
        }.values():
            for number in files.pieces_of(attachment):
                content = base64.b64encode(files.piece(transaction, thread, attachment.sha256, number))
                yield (
                    "attachments",
                    {"sha256": attachment.sha256, "piece": number, "base64": content.decode()},
                )
    if (subscription := tips.subscription_of(transaction, patient)).version:
        yield "health tips", {"opted_in": subscription.is_on}


PRIVACY = PrivacyHooks(erase=None, export=export, account=None, erase_copies=erasure.erase_filed)
