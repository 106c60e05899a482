"""The mesh's counters and peer status, as plain values that the node exports."""

from __future__ import annotations

from dataclasses import dataclass, field

from consilium.p2p.frame import Lane
from consilium.p2p.policy import Address


@dataclass
class LaneMetrics:
    """Cumulative counters for one channel. Bytes are frame bytes, excluding WebSocket and TLS overhead."""

    bytes_in: int = 0
    bytes_out: int = 0
    frames_in: int = 0
    frames_out: int = 0
    messages_in: int = 0
    messages_out: int = 0
    dropped: int = 0
    """Queued messages that were never sent, because the vote channel was full or the peer disconnected."""
    refused: int = 0
    """The number of messages that `send` rejected because the bulk outbox was full."""


@dataclass
class MeshMetrics:
    """Cumulative counters for the mesh."""

    votes: LaneMetrics = field(default_factory=LaneMetrics)
    bulk: LaneMetrics = field(default_factory=LaneMetrics)
    connects: int = 0
    reconnects: int = 0
    disconnects: int = 0
    dial_failures: int = 0
    handshakes_refused: int = 0
    handshake_failures: int = 0
    handshakes_displaced: int = 0
    """Unauthenticated connections that were evicted for new ones."""
    faults: int = 0
    bans: int = 0

    def lane(self, lane: Lane) -> LaneMetrics:
        """Return the counters of one channel."""
        return self.votes if lane is Lane.VOTES else self.bulk


@dataclass(frozen=True)
class PeerStatus:
    """The current status of one peer, as this node sees it."""

    key: bytes
    address: Address | None
    connected: bool
    """Both channels are open."""
    about: str
    """The capability string that the peer last advertised, or an empty string."""
    connected_s: float
    """Seconds since the peer became connected; 0 when it is not."""
    away_s: float
    """Seconds since the peer disconnected or was added, or 0 if it is connected."""
    score: float
    """0 for a peer without faults. Faults lower it and time restores it. At -penalty_max, the peer is banned."""
    banned_s: float
    """The seconds until the peer's ban ends, or 0 if it is not banned."""
    bytes_in: int
    bytes_out: int
    outbox_bytes: int
    reconnects: int
