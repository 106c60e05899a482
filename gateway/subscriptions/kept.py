"""What is kept of subscriptions: how each is, what waits for it, and what it was told."""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from consilium.gateway.core.subscribers import Subscriber
from consilium.gateway.subscriptions.requests import Asked

REQUESTED, ACTIVE, ERROR, OFF = "requested", "active", "error", "off"


class Subscription(msgspec.Struct, frozen=True):
    """`since` is how far events were heard when it was made; `told` counts its events."""

    id: str
    who: Subscriber
    asked: Asked
    status: str
    error: str
    since: str
    told: int = 0


class Waiting(NamedTuple):
    """Something of the ledger that may be news for a subscription: nobody has looked yet whether it is."""

    place: int
    patient: bytes
    about: bytes
    time_ms: int


class Told(NamedTuple):
    """An event of a subscription. `focus` is such as `Observation/…`, `about` what it is on the ledger."""

    number: int
    patient: bytes
    about: bytes
    focus: str
    time_ms: int
