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

PASS_ON_HEIGHTS: Final = 16
"""A batch is forwarded after this many heights. A primary that ignores it for as many again is censoring."""
PASS_ON_EVERY_HEIGHTS: Final = 8
"""The minimum number of heights between batches forwarded to a primary."""
TAKEN_EVERY_HEIGHTS: Final = 2
"""The minimum number of heights between forwarded batches accepted from a validator.

It allows for height differences.
"""
LOOK_EVERY_HEIGHTS: Final = 4
"""All nodes check for censorship at multiples of this height.

With clock-based checks, their view change requests might not overlap within CENSORED_HEIGHTS.
"""
UNDECIDED_HEIGHTS_MAX: Final = (
    2 * PASS_ON_HEIGHTS + PASS_ON_EVERY_HEIGHTS + 2 * LOOK_EVERY_HEIGHTS + CENSORED_HEIGHTS
)
"""A primary that withholds a batch loses its turn within this many heights after honest validators received it, which
is less than its term. docs/internals/consensus.md, "Primary", and docs/concepts/privacy.md, "Revoking", guarantee
this.
"""


class CensorshipWatch:
    """Detects censorship by the primary.

    `pass_on(peer, raw)` queues a batch for a peer and returns whether it succeeded.
    """

    def __init__(self, key: bytes, mempool: Mempool, pass_on: Callable[[bytes, bytes], bool]) -> None:
        self._key = key
        self._mempool = mempool
        self._pass_on = pass_on
        self._late: bytes | None = None
        self._shown: dict[bytes, int] = {}
        """The height at which each primary received the overdue batch."""
        self._sent: dict[bytes, int] = {}
        """The height at which a batch was last forwarded to each validator."""

    def look(self, context: HeightContext, last: int = 0) -> bytes | None:
        """Return the digest of a batch that the current primary is censoring, if any.

        Call this once a second, and after commits with `last` set. It then checks only if a check height was
        crossed.
        """
        if last // LOOK_EVERY_HEIGHTS == context.height // LOOK_EVERY_HEIGHTS:
            return None
        late = self._mempool.waiting_since(context.height, PASS_ON_HEIGHTS)
        if late != self._late:
            self._late, self._shown = late, {}
        primary = context.primary(0)
        if late is None or primary == self._key:
            return None
        self._show(late, primary, context)
        since = self._shown.get(primary)
        if since is None or context.height - since < PASS_ON_HEIGHTS:
            return None
        self._show(late, context.primary(1), context)
        return late

    def _show(self, late: bytes, primary: bytes, context: HeightContext) -> None:
        batch = self._mempool.batch(late)
        if batch is None or primary in self._shown or primary == self._key:
            return
        last = self._sent.get(primary)
        if batch.author != primary:  # The primary already has its own batches.
            if last is not None and context.height < last + PASS_ON_EVERY_HEIGHTS:
                return
            if not self._pass_on(primary, batch.raw):
                return
            if len(self._sent) >= 2 * context.validators.n:  # validators of earlier sets
                self._sent.clear()
            self._sent[primary] = context.height
        self._shown[primary] = context.height
