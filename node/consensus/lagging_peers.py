"""Help lagging peers to learn what was decided at their height.

A peer that is one height behind usually has the batches, so it first gets only the certificate, about a hundredth
of the block's size. If it stays at that height, it gets the chain tip and requests the blocks.
consensus/other_heights.py rate-limits the replies.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from consilium.consensus.messages import encode_message
from consilium.node.consensus.executor import Executor
from consilium.node.consensus.ports import MeshSender
from consilium.node.peers.messages import Kind
from consilium.p2p.frame import Lane

SERVES_AT_ONCE_MAX: Final = 16
"""The maximum number of concurrent replies. Peers beyond it are served on their next message."""
PEERS_SHOWN_MAX: Final = 256


class LaggingPeers:
    """Replies to lagging peers on one event loop. `failed` receives any error from a reply task."""

    def __init__(
        self, executor: Executor, outlet: MeshSender, failed: Callable[[BaseException], None]
    ) -> None:
        self._executor = executor
        self._outlet = outlet
        self._failed = failed
        self.tasks: set[asyncio.Task[None]] = set()
        self.shown: dict[bytes, int] = {}
        """The height of the last certificate sent to each peer."""

    def show(self, peer: bytes, height: int) -> None:
        """Reply to a peer that is working at an already decided height."""
        if len(self.tasks) >= SERVES_AT_ONCE_MAX:
            return
        first = height == self._executor.context.height - 1 and self.shown.get(peer) != height
        if first:
            if len(self.shown) >= PEERS_SHOWN_MAX:
                self.shown.clear()
            self.shown[peer] = height
        task = asyncio.create_task(self._send(peer, height, certificate_alone=first))
        self.tasks.add(task)
        task.add_done_callback(self._done)

    def cancel(self) -> None:
        """Cancel pending replies at shutdown."""
        for task in self.tasks:
            task.cancel()

    def _done(self, task: asyncio.Task[None]) -> None:
        self.tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._failed(error)

    async def _send(self, peer: bytes, height: int, *, certificate_alone: bool) -> None:
        if certificate_alone:
            decided = await asyncio.to_thread(self._executor.decided, height)
            if decided is not None:
                self._outlet.send(peer, Kind.CONSENSUS, encode_message(decided), Lane.VOTES)
            return
        # The peer must request the blocks itself, because unsolicited blocks are discarded.
        self._outlet.send(peer, Kind.TIP, self._executor.encoded_tip(), Lane.VOTES)
