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

    __slots__ = ("_ahead", "_answered", "_asked", "_future")

    def __init__(self) -> None:
        self._ahead: dict[bytes, int] = {}
        self._answered: dict[bytes, int] = {}
        self._asked: int | None = None
        self._future: dict[bytes, dict[tuple[str, int], VerifiedMessage]] = {}

    def behind(self, peer: bytes, height: int, now: Now) -> list[Effect]:
        """Send a lagging peer the committed block that it is working on, subject to a rate limit."""
        return [SendDecided(peer, height)] if self._may_answer(peer, now) else []

    def undecided(self, peer: bytes, decided: Decided, now: Now) -> list[Effect]:
        """Send the decision to a peer that is still voting on a block that is decided but not yet committed here."""
        return [SendTo(peer, decided)] if self._may_answer(peer, now) else []

    def ahead(self, peer: bytes, height: int) -> None:
        """Record that a peer is working at a greater height."""
        if peer in self._ahead or len(self._ahead) < PEERS_MAX:
            self._ahead[peer] = max(height, self._ahead.get(peer, 0))

    def catch_up(self, height: int, beyond: int, now: Now) -> list[Effect]:
        """Ask the host to fetch blocks from `height` if a peer is above `beyond`, subject to a rate limit."""
        if self._asked is not None and now.monotonic_ms < self._asked + CATCH_UP_EVERY_MS:
            return []
        hint = next((peer for peer, at in self._ahead.items() if at > beyond), None)
        if hint is None:
            return []
        self._asked = now.monotonic_ms
        # Rotate through peers, so that one that claims a huge height is not chosen every time.
        del self._ahead[hint]
        return [CatchUp(height, hint)]

    def any_ahead(self) -> bool:
        """Whether some peer claims to work at a greater height."""
        return bool(self._ahead)

    def keep(self, sender: bytes, verified: VerifiedMessage) -> None:
        """Buffer a next-height message, at most one per kind and view, up to the per-sender limit."""
        message = verified.message
        if isinstance(message, Decided):
            return
        kept = self._future.setdefault(sender, {})
        name = (type(message).__name__, message.view)
        if name in kept or len(kept) < FUTURE_PER_VALIDATOR_MAX:
            kept[name] = verified

    def kept_of(self, sender: bytes) -> list[Signed]:
        """The kept messages of one sender."""
        kept = [verified.message for verified in self._future.get(sender, {}).values()]
        return [message for message in kept if not isinstance(message, Decided)]

    def advance(self, height: int, validators_hash: bytes) -> list[Message]:
        """Discard everything that is not above `height`, and return the buffered messages for it, ordered by sender
        key.
        """
        self._ahead = {peer: at for peer, at in self._ahead.items() if at > height}
        kept, self._future = self._future, {}
        return [
            verified.message
            for sender in sorted(kept)
            for verified in kept[sender].values()
            if verified.message.height == height and verified.validators_hash == validators_hash
        ]

    def _may_answer(self, peer: bytes, now: Now) -> bool:
        last = self._answered.get(peer)
        if last is not None and now.monotonic_ms < last + ANSWER_EVERY_MS:
            return False
        if last is None and len(self._answered) >= PEERS_MAX:
            del self._answered[next(iter(self._answered))]
        self._answered[peer] = now.monotonic_ms
        return True
