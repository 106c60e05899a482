"""The errors of the messages application."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

ALREADY_SENT: Final = Refusal(
    "messages.already_sent",
    "A different message was already sent with this id.",
    "Read the conversation, and send any changes as a new message.",
)
BAD_FILE: Final = Refusal(
    "messages.bad_file",
    "An attachment is empty, too large, or not a PDF, JPEG, PNG, WebP or GIF file.",
    "Attach at most three such files, with at most 10 MB in total.",
)
CHANGED: Final = Refusal(
    "messages.changed",
    "A new message has arrived in this conversation.",
    "Read it, and then try again.",
)
MISSING_FILE: Final = Refusal(
    "messages.missing_file",
    "An attachment has not been uploaded completely.",
    "Upload it, and then send the message again.",
)
NOT_NOTIFIED: Final = Refusal(
    "messages.not_notified",
    "A recipient's institution has not accepted a notification for more than a day.",
    "Check that the institution's node is running, or discard the notification. The portal still shows the message.",
)
NOT_REGISTERED: Final = Refusal(
    "messages.not_registered",
    "The person is not a patient of this institution.",
    "Check the record number, or ask the institution's reception to register the patient.",
)
RATE_LIMITED: Final = Refusal(
    "messages.rate_limited",
    "Too many messages or attachments were sent in a short time.",
    "Try again later. If the matter is urgent, telephone instead.",
)
UNKNOWN_TEAM: Final = Refusal(
    "messages.unknown_team",
    "The institution has no such team, or the team takes no new conversations.",
    "Choose one of the teams that the institution lists.",
)
UNKNOWN_THREAD: Final = Refusal(
    "messages.unknown_thread",
    "The conversation or attachment does not exist, or you may not read it.",
    "Choose a conversation from your list.",
)

REFUSALS: Final = declared(
    ALREADY_SENT,
    BAD_FILE,
    CHANGED,
    MISSING_FILE,
    NOT_NOTIFIED,
    NOT_REGISTERED,
    RATE_LIMITED,
    UNKNOWN_TEAM,
    UNKNOWN_THREAD,
)
