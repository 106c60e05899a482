"""The privacy hooks of the messages store. An erasure finds every row by its patient column."""

from __future__ import annotations

import base64
from collections.abc import Iterator

from consilium.appkit import PrivacyHooks
from consilium.applications.messages.database import files, teams, threads, tips
from consilium.database import DatabaseTransaction


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield the patient's threads, messages, attachments and choice of tips. An attachment comes in pieces."""
    known = teams.by_id(transaction)
    for thread in sorted(threads.of_patient(transaction, patient), key=lambda one: one.id):
        yield "threads", {"thread": thread, "team": known[thread.team].name}
        messages = threads.messages_of(transaction, thread)
        for message in messages:
            yield "messages", {"thread": thread.id, "message": message}
        for attachment in {one.sha256: one for message in messages for one in message.attachments}.values():
            for number in files.pieces_of(attachment):
                content = base64.b64encode(files.piece(transaction, thread, attachment.sha256, number))
                yield (
                    "attachments",
                    {"sha256": attachment.sha256, "piece": number, "base64": content.decode()},
                )
    if (subscription := tips.subscription_of(transaction, patient)).version:
        yield "health tips", {"opted_in": subscription.is_on}


PRIVACY = PrivacyHooks(erase=None, export=export, account=None)
