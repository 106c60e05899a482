"""The stored data types for subscriptions and their events."""

from __future__ import annotations

from typing import Final, NamedTuple

import msgspec

from consilium.gateway.protocols.subscriptions.requests import SubscriptionSettings
from consilium.gateway.shared.core.subscribers import Subscriber

REQUESTED, ACTIVE, ERROR, OFF = "requested", "active", "error", "off"
REMOVED: Final = b""
"""The `ledger_id` of a numbered event whose resource was deleted, moved, erased or restricted."""


class Subscription(msgspec.Struct, frozen=True):
    """A stored subscription. `since` is the event cursor at its creation, and `told` counts its numbered events."""

    id: str
    who: Subscriber
    asked: SubscriptionSettings
    status: str
    error: str
    since: str
    told: int = 0


class Message(NamedTuple):
    """A notification for a channel. A webhook receives it by `method`, at its URL followed by `path`."""

    body: bytes = b""
    media_type: str = "application/fhir+json"
    method: str = "POST"
    path: str = ""


class QueuedEvent(NamedTuple):
    """A queued event whose visibility to the subscriber has not been checked yet."""

    position: int
    patient: bytes
    ledger_id: bytes
    time_ms: int


class NumberedEvent(NamedTuple):
    """An event that passed the subscriber's access check and has its sequence number in the subscription.

    `focus` is a reference such as `Observation/…`, and `ledger_id` is that resource's id on the ledger.
    """

    number: int
    patient: bytes
    ledger_id: bytes
    focus: str
    time_ms: int
