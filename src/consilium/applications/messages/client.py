"""Read and write secure messages, as a patient or representative. Nothing here submits a transaction.

Every function raises Refused `messages.*`, `representation.not_appointed`, `erasure.erased`, `identity.*` or `rpc.*`.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from consilium.applications.messages.errors import MISSING_FILE
from consilium.applications.messages.model import (
    PIECE_BYTES,
    Attachment,
    Conversation,
    Draft,
    Opening as Opening,
    Overview,
    Subscription,
    attachment_of,
    reference_to,
    require_sizes,
)
from consilium.client import PatientChannel, Session, new_id
from consilium.ledger.api import Refused


async def connect(session: Session, institution: bytes, patient: bytes | None = None) -> PatientChannel:
    """Open the encrypted channel that the other functions use.

    Args:
        institution: The institution whose teams the patient writes to.
        patient: The patient, if the session is a representative's.

    Returns:
        The channel, which needs no closing.
    """
    return await PatientChannel.open(session, "messages", institution, patient)


async def overview(channel: PatientChannel) -> Overview:
    """Fetch the patient's overview from the institution.

    Returns:
        The institution's teams, the threads that the caller may read, and the patient's health tips.
    """
    return msgspec.json.decode(await channel.call("overview"), type=Overview)


async def read(channel: PatientChannel, thread: str) -> Conversation:
    """Fetch a thread, and mark it as read.

    Args:
        thread: The thread's id.

    Returns:
        The thread and its messages.
    """
    conversation = msgspec.json.decode(await channel.call("read", thread), type=Conversation)
    if conversation.thread.is_unread:
        try:
            await channel.call("mark_read", {"thread": thread, "number": conversation.thread.count})
        except Refused as refusal:
            if refusal.code != "death.in_effect":  # The key of a deceased patient may still read.
                raise
    return conversation


async def send(
    channel: PatientChannel,
    to: Opening | str,
    text: str,
    *,
    files: Mapping[str, bytes] | None = None,
    name: str = "",
    message_id: bytes | None = None,
) -> str:
    """Send a message. An unsupported or oversized file is refused before anything is sent.

    Args:
        to: The opening of a new thread, or the id of an existing one.
        text: The message, as plain text.
        files: The attachments, by file name.
        name: A representative's own name.
        message_id: 16 random bytes. A retry with the same id has no second effect.

    Returns:
        The thread's id.
    """
    contents = {reference_to(file_name, content): content for file_name, content in (files or {}).items()}
    require_sizes(tuple(contents))
    for file_reference, content in contents.items():
        attachment_of(file_reference, content)
    opening, thread_id = (None, to) if isinstance(to, str) else (to, None)
    try:
        draft = Draft((message_id or new_id()).hex(), text, opening, thread_id, tuple(contents), name)
        msgspec.json.decode(msgspec.json.encode(draft), type=Draft)
    except (ValueError, msgspec.ValidationError) as error:
        raise Refused("rpc.invalid_params", str(error)) from None
    # The first attempt avoids the upload if the message was already sent, or if the institution refuses it.
    try:
        return msgspec.json.decode(await channel.call("send", draft), type=str)
    except Refused as refusal:
        if refusal.code != MISSING_FILE.code:
            raise
    for file_reference, content in contents.items():
        received_bytes = msgspec.json.decode(await channel.call("received", file_reference.sha256), type=int)
        for start in range(received_bytes, len(content), channel.data_bytes_max):
            part = content[start : start + channel.data_bytes_max]
            await channel.call("upload", {"sha256": file_reference.sha256, "start": start}, part)
    return msgspec.json.decode(await channel.call("send", draft), type=str)


async def download(channel: PatientChannel, thread: str, attachment: Attachment) -> bytes:
    """Fetch an attachment.

    Args:
        thread: The thread's id.
        attachment: An attachment of one of its messages.

    Returns:
        The file's content.
    """
    pieces = [
        await channel.call("download", {"thread": thread, "sha256": attachment.sha256, "number": number})
        for number in range(-(-attachment.size // PIECE_BYTES))
    ]
    return b"".join(pieces)


async def choose_tips(channel: PatientChannel, *, is_on: bool) -> Subscription:
    """Opt in to the institution's health tips, or out of them.

    Args:
        is_on: Whether the patient wants tips.

    Returns:
        The stored choice.
    """
    choice = Subscription(is_on, (await overview(channel)).subscription.version)
    return msgspec.json.decode(await channel.call("subscribe", choice), type=Subscription)
