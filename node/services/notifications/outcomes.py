"""The outcomes of an attempt to send a notification, and the names of the jobs that store the failures."""

from __future__ import annotations

from enum import StrEnum
from typing import Final, NamedTuple

EVENTS_JOB: Final = "notification events"
DELIVERY_JOB: Final = "notification delivery"


class Outcome(StrEnum):
    """What a push service or a mail server did with a notification."""

    SENT = "sent"
    RETRY = "retry"
    REJECTED = "rejected"
    """A retry cannot succeed, but later notifications may."""
    OBSOLETE = "obsolete"
    """The operator has turned the channel off, or the confirmation code has expired."""
    GONE = "gone"
    """The subscription no longer exists."""


class Attempt(NamedTuple):
    """An outcome, its reason without personal data, and how long the service asks the sender to wait."""

    outcome: Outcome
    reason: str = ""
    wait_s: float = 0.0
