"""The hooks through which a prescriber reads and answers a refill request (`appkit.hooks`)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from consilium.appkit import hooks
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.appkit import Context
    from consilium.database import DatabaseTransaction

ANSWER: Final = "Your prescription has been signed. You can find it under My medicines."
"""The answer names no medication, because the prescriber may have chosen one that a guardian must not learn of."""


@hooks.REFILL_REQUEST.implement
async def refill_request(context: Context, patient: bytes, thread_id: str) -> hooks.RefillRequest | None:
    """Return the refill request in a patient's thread, or None if there is none that the caller may read."""
    from consilium.applications.messages.errors import UNKNOWN_THREAD
    from consilium.applications.messages.routes import access

    try:
        thread, _ = await access.open_thread(context, thread_id)
    except Refused as refusal:
        if refusal.code != UNKNOWN_THREAD.code:
            raise
        return None
    if bytes.fromhex(thread.patient) not in (await context.person(patient)).merged or not thread.medication:
        return None
    return hooks.RefillRequest(thread.medication, await access.is_confidential(context, thread))


@hooks.ANSWER_REFILL.implement
async def answer_refill(context: Context, thread_id: str, message_id: str) -> None:
    """Tell the patient that the prescription is signed. The thread stays open if they have written again."""
    from msgspec.structs import replace

    from consilium.applications.messages.database import threads
    from consilium.applications.messages.model import Draft
    from consilium.applications.messages.routes import access

    writer, time_ms = access.writer_of(context), context.session.clock_ms

    def answer(transaction: DatabaseTransaction) -> None:
        thread = threads.get(transaction, thread_id)
        if any(message.id == message_id for message in threads.messages_of(transaction, thread)):
            return
        has_unanswered_follow_up = thread.count > max(thread.last_reply, 1)
        draft = Draft(message_id, ANSWER, thread=thread_id)
        thread = threads.send(
            transaction, bytes.fromhex(thread.patient), writer, draft, lambda _: b"", time_ms
        )
        threads.save(transaction, replace(thread, is_done=not has_unanswered_follow_up))

    await access.store_of(context).run(answer, write=True)
