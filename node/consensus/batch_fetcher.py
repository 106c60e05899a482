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
    """Fetches a block's batches, and calls `on_complete` with the block hash once all are in the mempool."""

    def __init__(self, mempool: Mempool, outlet: MeshSender, on_complete: Callable[[bytes], None]) -> None:
        self._mempool = mempool
        self._outlet = outlet
        self._on_complete = on_complete
        self._request: HoldBatches | None = None
        self._retry: asyncio.TimerHandle | None = None

    def start(self, request: HoldBatches) -> None:
        """Start fetching this block's batches, replacing any previous request."""
        self.clear()
        self._request = request
        self._request_missing()

    def arrived(self) -> None:
        """Check whether the block is complete, after a batch has been added to the mempool."""
        self._check_missing()

    def clear(self) -> None:
        """Stop fetching, because the height was decided or the node is stopping."""
        self._request = None
        if self._retry is not None:
            self._retry.cancel()
            self._retry = None

    def _request_missing(self) -> None:
        """Request the missing batches from the first connected peer in the list. Each retry asks the next peer."""
        self._retry = None
        missing_digests = self._check_missing()
        request = self._request
        if request is None:
            return
        self._mempool.want(missing_digests)
        connected_peers = self._outlet.connected()
        ordered_peers = [peer for peer in request.peers if peer in connected_peers] + sorted(
            peer for peer in connected_peers if peer not in request.peers
        )
        if ordered_peers:
            attempt = self._mempool.request_count(missing_digests[0])
            body = codec.encode(BatchRequest(missing_digests))
            self._outlet.send(
                ordered_peers[attempt % len(ordered_peers)], Kind.BATCH_REQUEST, body, Lane.BULK
            )
        self._retry = asyncio.get_running_loop().call_later(BATCH_RETRY_S, self._request_missing)

    def _check_missing(self) -> list[bytes]:
        """Return the missing batches. Stop fetching if there are none or the block is too large."""
        request = self._request
        if request is None:
            return []
        digests = request.block.batches
        missing_digests = self._mempool.missing(digests)
        available_batches = tuple(
            batch for digest in digests if (batch := self._mempool.batch(digest)) is not None
        )
        if not payload_within_limits(available_batches, sum(map(self._mempool.weight, available_batches))):
            _log.warning("proposal.oversized", height=request.block.height, batches=len(digests))
            self._mempool.unwant(missing_digests)
            self.clear()
        elif not missing_digests:
            self.clear()
            self._on_complete(request.block.hash)
        return missing_digests
