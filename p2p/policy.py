"""The mesh's limits and timeouts, which bound the memory that a peer can make this node use."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from consilium.p2p.frame import Lane
from consilium.runtime.retry import UPPER_HALF, Retry

PROTOCOL_VERSION: Final = 2
"""The version of the wire protocol and of execution.

It increases if either changes, so that incompatible nodes do not connect.
"""


@dataclass(frozen=True)
class Address:
    """A node's listening address: a host name or IP literal, and a TCP port."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True)
class LanePolicy:
    """The outbox and inbox limits of one channel of one peer."""

    outbox_messages_max: int
    outbox_bytes_max: int
    inbox_messages_max: int
    inbox_bytes_max: int
    messages_per_s_max: int = 1_000
    """The sustained rate of messages delivered to the handler. An honest validator sends a few per height."""


@dataclass(frozen=True)
class MeshPolicy:
    """The mesh's queue limits, timeouts, backoff and ban settings."""

    votes: LanePolicy = field(default_factory=lambda: LanePolicy(4_096, 4 << 20, 1_024, 4 << 20))
    bulk: LanePolicy = field(default_factory=lambda: LanePolicy(1_024, 32 << 20, 64, 8 << 20))
    peers_max: int = 256

    # connecting
    dial_timeout_s: float = 5.0
    handshake_timeout_s: float = 5.0
    handshakes_max: int = 128
    """The limit of concurrent unauthenticated handshakes (see `ConnectionSlots`)."""
    handshakes_per_host_max: int = 48
    handshakes_fair: int = 4
    """A host with at most this many handshakes is within its fair share."""
    handshakes_per_peer_max: int = 8
    """The limit of concurrent handshakes per authenticated key."""
    backoff_first_s: float = 0.1
    backoff_max_s: float = 8.0
    grace_s: float = 1.0
    stable_s: float = 2.0

    # staying connected
    beat_s: float = 1.0
    silence_timeout_s: float = 6.0
    stall_timeout_s: float = 30.0
    close_timeout_s: float = 1.0

    # misbehaving
    penalty_max: int = 100
    recovery_per_s: float = 1.0
    ban_first_s: float = 10.0
    ban_max_s: float = 600.0
    ban_memory_s: float = 3_600.0

    @property
    def redial(self) -> Retry:
        """The backoff between dials. Its jitter keeps nodes from dialling in step."""
        return Retry(first_s=self.backoff_first_s, max_s=self.backoff_max_s, jitter=UPPER_HALF)

    def lane(self, lane: Lane) -> LanePolicy:
        """Return the limits of one channel."""
        return self.votes if lane is Lane.VOTES else self.bulk
