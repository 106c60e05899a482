"""The outcomes of an attempt to send a notification."""

from __future__ import annotations

from enum import StrEnum


class Outcome(StrEnum):
    """What a push service or a mail server did with a notification."""

    SENT = "sent"
    RETRY = "retry"
    REJECTED = "rejected"
    """A retry cannot succeed, but later notifications may."""
    GONE = "gone"
    """The subscription no longer exists."""
