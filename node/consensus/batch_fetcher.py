"""Fetch a proposal's missing batches by asking likely holders in turn.

Only one proposal is fetched at a time. A proposal that exceeds the block limits is abandoned as soon as that is
known, so a primary cannot make this node hold more than one block plus one batch. The node never votes for it, and
gets it through catch-up if it is decided anyway.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

import structlog

from consilium.consensus.io import HoldBatches
from consilium.ledger import codec
from consilium.node.consensus.decided_blocks import payload_within_limits
from consilium.node.consensus.ports import MeshSender
from consilium.node.mempool.pool import Mempool
from consilium.node.peers.messages import BatchRequest, Kind
from consilium.p2p.frame import Lane

BATCH_RETRY_S: Final = 0.3
"""How long to wait for a peer before asking the next."""

_log = structlog.get_logger("consilium.driver")


class BatchFetcher:
    """Fetches a block's batches, and calls `held` with the block hash once all are in the mempool."""

    def __init__(self, mempool: Mempool, outlet: MeshSender, held: Callable[[bytes], None]) -> None:
        self._mempool = mempool
        self._outlet = outlet
        self._held = held
        self._wanted: HoldBatches | None = None
        self._retry: asyncio.TimerHandle | None = None

    def start(self, wanted: HoldBatches) -> None:
        """Start fetching this block's batches, replacing any previous request."""
        self.clear()
        self._wanted = wanted
        self._ask()

    def arrived(self) -> None:
        """A batch came into the pool."""
        self._look()

    def clear(self) -> None:
        """Stop fetching, because the height was decided or the node is stopping."""
        self._wanted = None
        if self._retry is not None:
            self._retry.cancel()
            self._retry = None

    def _ask(self) -> None:
        """Ask the first connected peer of the list; each repetition asks the next one."""
        self._retry = None
        missing = self._look()
        wanted = self._wanted
        if wanted is None:
            return
        self._mempool.want(missing)
        connected = self._outlet.connected()
        order = [p for p in wanted.peers if p in connected] + sorted(
            p for p in connected if p not in wanted.peers
        )
        if order:
            turn = self._mempool.asked(missing[0])
            body = codec.encode(BatchRequest(missing))
            self._outlet.send(order[turn % len(order)], Kind.BATCH_REQUEST, body, Lane.BULK)
        self._retry = asyncio.get_running_loop().call_later(BATCH_RETRY_S, self._ask)

    def _look(self) -> list[bytes]:
        """Return the missing batches. Stop fetching if there are none or the block is too large."""
        wanted = self._wanted
        if wanted is None:
            return []
        digests = wanted.block.batches
        missing = self._mempool.missing(digests)
        held = tuple(batch for digest in digests if (batch := self._mempool.batch(digest)) is not None)
        if not payload_within_limits(held, sum(map(self._mempool.weight, held))):
            _log.warning("proposal.oversized", height=wanted.block.height, batches=len(digests))
            self._mempool.unwant(missing)
            self.clear()
        elif not missing:
            self.clear()
            self._held(wanted.block.hash)
        return missing
