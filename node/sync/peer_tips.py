"""Track peers' claimed heights, and choose which peer to ask for blocks next.

A claim is only a hint. A peer that cannot serve what it claimed loses the claim and is backed off exponentially. A
height is *corroborated* if f+1 validators claim it. A single peer's claim is followed too, because it may be the
only honest one, but with a shorter timeout.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Final

from consilium.consensus.context import HeightContext
from consilium.runtime.retry import Retry

BACKOFF: Final = Retry(first_s=1.0, max_s=32.0)
"""The backoff for a peer that failed to serve blocks."""
FAILURES_MAX: Final = 8
PEERS_MAX: Final = 512
"""The number of peers whose claims are tracked."""


@dataclass(slots=True)
class PeerTip:
    """A peer's claimed height and its count of consecutive failures."""

    tip: int = 0
    failures: int = 0
    retry_at_s: float = 0.0
    """The event loop time before which the peer is not asked."""
    turn: int = 0
    """The number of the last request sent to the peer."""
    stated_tip: int = 0
    """The highest tip that the peer itself has stated. `tip` also includes this node's guesses."""


class PeerTips:
    """Peers' claimed heights.

    `observer` is this node's key if it does not vote, and makes it prefer other observers.
    """

    def __init__(
        self,
        connected: Callable[[], frozenset[bytes]],
        context: Callable[[], HeightContext],
        observer: bytes | None = None,
    ) -> None:
        self._connected = connected
        self._context = context
        self._observer = observer
        self._requests = 0
        self.peers: dict[bytes, PeerTip] = {}

    def record_claim(self, peer: bytes, height: int, *, is_guess: bool = False) -> None:
        """Record a peer's claimed height. A lower claim than before is ignored."""
        peer_tip = self.peers.get(peer)
        if peer_tip is None:
            if len(self.peers) >= PEERS_MAX and not self._evict_disconnected():
                return
            peer_tip = self.peers[peer] = PeerTip()
        peer_tip.tip = max(height, peer_tip.tip)
        if not is_guess:
            peer_tip.stated_tip = max(height, peer_tip.stated_tip)

    def _evict_disconnected(self) -> bool:
        """Evict one disconnected peer, and return whether there was one."""
        connected_peers = self._connected()
        disconnected_peer = next((peer for peer in self.peers if peer not in connected_peers), None)
        if disconnected_peer is not None:
            del self.peers[disconnected_peer]
        return disconnected_peer is not None

    @property
    def corroborated(self) -> int:
        """The highest tip that f+1 validators claim, so that at least one is honest."""
        validators = self._context().validators
        tips = sorted(
            (peer_tip.tip for key, peer_tip in self.peers.items() if key in validators), reverse=True
        )
        return tips[validators.f] if len(tips) > validators.f else 0

    @property
    def best(self) -> int:
        """The highest tip that any peer claims."""
        return max((peer_tip.tip for peer_tip in self.peers.values()), default=0)

    def failed(self, peer: bytes, height: int) -> None:
        """Back off a peer that failed to serve the block at `height`."""
        peer_tip = self.peers.get(peer)
        if peer_tip is None:
            return
        peer_tip.retry_at_s = asyncio.get_running_loop().time() + BACKOFF.delay_s(peer_tip.failures + 1)
        peer_tip.failures = min(peer_tip.failures + 1, FAILURES_MAX)
        peer_tip.tip = height - 1  # Discard the part of the claim that it could not serve.

    def succeeded(self, peer: bytes) -> None:
        """Reset a peer's failure count."""
        if peer in self.peers:
            self.peers[peer].failures = 0

    def next_peer(self, height: int, excluded_peers: Collection[bytes] = ()) -> bytes | None:
        """Choose the next available peer that claims the height, in round-robin order, so that a slow peer delays only
        once.
        """
        connected_peers, now_s = self._connected(), asyncio.get_running_loop().time()
        available_peers = [
            peer
            for peer, peer_tip in self.peers.items()
            if peer_tip.tip >= height
            and peer in connected_peers
            and peer_tip.retry_at_s <= now_s
            and peer not in excluded_peers
        ]
        prefers_observers = self._observer is not None
        chosen_peer = min(
            available_peers,
            key=lambda peer: (prefers_observers and not self._is_observer(peer), self.peers[peer].turn),
            default=None,
        )
        if chosen_peer is not None:
            self._requests += 1
            self.peers[chosen_peer].turn = self._requests
        return chosen_peer

    def observers_before(self) -> int:
        """Return the number of connected observers whose keys sort before this node's key."""
        own_key = self._observer or b""
        return sum(1 for key in self._connected() if self._is_observer(key) and key < own_key)

    def _is_observer(self, key: bytes) -> bool:
        return key not in self._context().validators
