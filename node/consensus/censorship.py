"""Detect a primary that censors a batch, after first forwarding the batch to it.

A batch's author could send it to a weak quorum but not to the primary, and so depose one honest primary after
another. Every holder therefore forwards an overdue batch to the primary, and alleges censorship only if the primary
then ignores it for the same period. The next primary receives it too. See docs/internals/consensus.md, "Primary".
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from consilium.consensus.context import HeightContext
from consilium.consensus.limits import CENSORED_HEIGHTS
from consilium.node.mempool.pool import Mempool

FORWARD_HEIGHTS: Final = 16
"""A batch that has waited this many blocks is forwarded to the primary. A primary that ignores it for as many blocks
again is considered to be censoring it.
"""
FORWARD_EVERY_HEIGHTS: Final = 8
"""The minimum number of heights between batches forwarded to a primary."""
ACCEPT_EVERY_HEIGHTS: Final = 2
"""The minimum number of blocks between two overdue batches that this node accepts from one forwarding validator.

It is lower than FORWARD_EVERY_HEIGHTS, because nodes may be at different heights.
"""
CHECK_EVERY_HEIGHTS: Final = 4
"""All nodes check for censorship at multiples of this height.

With clock-based checks, their view change requests might not overlap within CENSORED_HEIGHTS.
"""
UNDECIDED_HEIGHTS_MAX: Final = (
    2 * FORWARD_HEIGHTS + FORWARD_EVERY_HEIGHTS + 2 * CHECK_EVERY_HEIGHTS + CENSORED_HEIGHTS
)
"""The bound, in heights, on how long a primary can withhold a batch that honest validators have received.

The primary then loses its turn, before its term would end. docs/internals/consensus.md, "Primary", and
docs/concepts/privacy.md, "Revoking", guarantee this.
"""


class CensorshipWatch:
    """Detects censorship by the primary.

    `forward(peer, raw)` queues a batch for a peer and returns whether it succeeded.
    """

    def __init__(self, key: bytes, mempool: Mempool, forward: Callable[[bytes, bytes], bool]) -> None:
        self._key = key
        self._mempool = mempool
        self._forward = forward
        self._overdue_digest: bytes | None = None
        self._received_heights: dict[bytes, int] = {}
        """The height at which each primary received the overdue batch."""
        self._forward_heights: dict[bytes, int] = {}
        """The height at which a batch was last forwarded to each validator."""

    def check(self, context: HeightContext, previous_height: int = 0) -> bytes | None:
        """Return the digest of a batch that the current primary is censoring, if any.

        Call this once a second, and after commits with `previous_height` set. It then checks only if a check height was
        crossed.
        """
        if previous_height // CHECK_EVERY_HEIGHTS == context.height // CHECK_EVERY_HEIGHTS:
            return None
        overdue_digest = self._mempool.waiting_since(context.height, FORWARD_HEIGHTS)
        if overdue_digest != self._overdue_digest:
            self._overdue_digest, self._received_heights = overdue_digest, {}
        primary = context.primary(0)
        if overdue_digest is None or primary == self._key:
            return None
        self._forward_to(overdue_digest, primary, context)
        received_height = self._received_heights.get(primary)
        if received_height is None or context.height - received_height < FORWARD_HEIGHTS:
            return None
        self._forward_to(overdue_digest, context.primary(1), context)
        return overdue_digest

    def _forward_to(self, overdue_digest: bytes, primary: bytes, context: HeightContext) -> None:
        batch = self._mempool.batch(overdue_digest)
        if batch is None or primary in self._received_heights or primary == self._key:
            return
        last_height = self._forward_heights.get(primary)
        if batch.author != primary:  # The primary already has its own batches.
            if last_height is not None and context.height < last_height + FORWARD_EVERY_HEIGHTS:
                return
            if not self._forward(primary, batch.raw):
                return
            if len(self._forward_heights) >= 2 * context.validators.n:  # Drop the validators of earlier sets.
                self._forward_heights.clear()
            self._forward_heights[primary] = context.height
        self._received_heights[primary] = context.height
