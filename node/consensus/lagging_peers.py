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

CONCURRENT_REPLIES_MAX: Final = 16
"""The maximum number of concurrent replies. Peers beyond it are served on their next message."""
TRACKED_PEERS_MAX: Final = 256


class LaggingPeers:
    """Replies to lagging peers on one event loop. `on_error` receives any error from a reply task."""

    def __init__(
        self, executor: Executor, sender: MeshSender, on_error: Callable[[BaseException], None]
    ) -> None:
        self._executor = executor
        self._sender = sender
        self._on_error = on_error
        self.tasks: set[asyncio.Task[None]] = set()
        self.sent_heights: dict[bytes, int] = {}
        """The height of the last certificate sent to each peer."""

    def reply(self, peer: bytes, height: int) -> None:
        """Reply to a peer that is working at an already decided height."""
        if len(self.tasks) >= CONCURRENT_REPLIES_MAX:
            return
        is_first_reply = height == self._executor.context.height - 1 and self.sent_heights.get(peer) != height
        if is_first_reply:
            if len(self.sent_heights) >= TRACKED_PEERS_MAX:
                self.sent_heights.clear()
            self.sent_heights[peer] = height
        task = asyncio.create_task(self._send(peer, height, certificate_only=is_first_reply))
        self.tasks.add(task)
        task.add_done_callback(self._on_task_done)

    def cancel(self) -> None:
        """Cancel pending replies at shutdown."""
        for task in self.tasks:
            task.cancel()

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self.tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._on_error(error)

    async def _send(self, peer: bytes, height: int, *, certificate_only: bool) -> None:
        if certificate_only:
            decided_message = await asyncio.to_thread(self._executor.decided, height)
            if decided_message is not None:
                self._sender.send(peer, Kind.CONSENSUS, encode_message(decided_message), Lane.VOTES)
            return
        # The peer must request the blocks itself, because unsolicited blocks are discarded.
        self._sender.send(peer, Kind.TIP, self._executor.encoded_tip(), Lane.VOTES)
