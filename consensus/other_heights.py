"""Handle messages for other heights: reply to lagging peers, track peers that are ahead, and buffer the next height.

A peer's height is an untrusted hint that triggers at most one rate-limited reply or request. Memory is bounded per
peer and by the number of peers. See docs/internals/consensus.md, "Other heights".
"""

from __future__ import annotations

from consilium.consensus.io import CatchUp, Effect, Now, SendDecided, SendTo
from consilium.consensus.limits import (
    ANSWER_EVERY_MS,
    CATCH_UP_EVERY_MS,
    FUTURE_PER_VALIDATOR_MAX,
    PEERS_MAX,
)
from consilium.consensus.messages import Decided, Message, Signed, VerifiedMessage


class OtherHeights:
    """Tracks the heights that peers are working at."""

    __slots__ = ("_buffered_by_sender", "_heights_by_peer", "_last_catch_up_ms", "_last_reply_ms")

    def __init__(self) -> None:
        self._heights_by_peer: dict[bytes, int] = {}
        self._last_reply_ms: dict[bytes, int] = {}
        self._last_catch_up_ms: int | None = None
        self._buffered_by_sender: dict[bytes, dict[tuple[str, int], VerifiedMessage]] = {}

    def help_lagging_peer(self, peer: bytes, height: int, now: Now) -> list[Effect]:
        """Send a lagging peer the committed block that it is working on, subject to a rate limit."""
        return [SendDecided(peer, height)] if self._may_reply(peer, now) else []

    def send_decision(self, peer: bytes, decision: Decided, now: Now) -> list[Effect]:
        """Send the decision to a peer that is still voting on a block that is decided but not yet committed here."""
        return [SendTo(peer, decision)] if self._may_reply(peer, now) else []

    def record_ahead(self, peer: bytes, height: int) -> None:
        """Record that a peer is working at a greater height."""
        if peer in self._heights_by_peer or len(self._heights_by_peer) < PEERS_MAX:
            self._heights_by_peer[peer] = max(height, self._heights_by_peer.get(peer, 0))

    def catch_up(self, height: int, threshold_height: int, now: Now) -> list[Effect]:
        """Ask the host to fetch blocks from `height` if a peer is above `threshold_height`, subject to a rate limit."""
        if (
            self._last_catch_up_ms is not None
            and now.monotonic_ms < self._last_catch_up_ms + CATCH_UP_EVERY_MS
        ):
            return []
        hinted_peer = next(
            (peer for peer, peer_height in self._heights_by_peer.items() if peer_height > threshold_height),
            None,
        )
        if hinted_peer is None:
            return []
        self._last_catch_up_ms = now.monotonic_ms
        # Rotate through peers, so that one that claims a huge height is not chosen every time.
        del self._heights_by_peer[hinted_peer]
        return [CatchUp(height, hinted_peer)]

    def any_ahead(self) -> bool:
        """Whether some peer claims to work at a greater height."""
        return bool(self._heights_by_peer)

    def buffer(self, sender: bytes, verified: VerifiedMessage) -> None:
        """Buffer a next-height message, at most one per kind and view, up to the per-sender limit."""
        message = verified.message
        if isinstance(message, Decided):
            return
        sender_buffer = self._buffered_by_sender.setdefault(sender, {})
        kind_and_view = (type(message).__name__, message.view)
        if kind_and_view in sender_buffer or len(sender_buffer) < FUTURE_PER_VALIDATOR_MAX:
            sender_buffer[kind_and_view] = verified

    def buffered_from(self, sender: bytes) -> list[Signed]:
        """Return the buffered messages from one sender."""
        messages = [verified.message for verified in self._buffered_by_sender.get(sender, {}).values()]
        return [message for message in messages if not isinstance(message, Decided)]

    def advance(self, height: int, validators_hash: bytes) -> list[Message]:
        """Move to a new height, and return the messages that were buffered for it, ordered by sender key.

        This empties the buffer, and stops tracking the peers that are not above `height`.
        """
        self._heights_by_peer = {
            peer: peer_height for peer, peer_height in self._heights_by_peer.items() if peer_height > height
        }
        buffered_by_sender, self._buffered_by_sender = self._buffered_by_sender, {}
        return [
            verified.message
            for sender in sorted(buffered_by_sender)
            for verified in buffered_by_sender[sender].values()
            if verified.message.height == height and verified.validators_hash == validators_hash
        ]

    def _may_reply(self, peer: bytes, now: Now) -> bool:
        last_reply_ms = self._last_reply_ms.get(peer)
        if last_reply_ms is not None and now.monotonic_ms < last_reply_ms + ANSWER_EVERY_MS:
            return False
        if last_reply_ms is None and len(self._last_reply_ms) >= PEERS_MAX:
            del self._last_reply_ms[next(iter(self._last_reply_ms))]
        self._last_reply_ms[peer] = now.monotonic_ms
        return True
