"""The driver's input queues. They are created before the driver, so that producers do not depend on it.

Both queues are bounded. Messages and catch-up blocks are first in, first out, with backpressure. Local signals
(timers, fetched batches, new work) have priority, and a newer signal replaces a pending one with the same name. Use
the inbox from one event loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from consilium.consensus.io import Input, MessageReceived, PeerHeight, VoteFloor
from consilium.ledger.errors import InvariantBroken
from consilium.node.consensus.decided_blocks import VerifiedDecision

MESSAGES_QUEUED_MAX: Final = 4_096

Signal = tuple[object, ...]
"""A signal's name. At most one signal per name is pending."""


@dataclass(frozen=True, slots=True)
class Delivery:
    """Consecutive blocks from catch-up, with a future that resolves once they are committed."""

    decisions: Sequence[VerifiedDecision]
    commit_future: asyncio.Future[None]

    def mark_committed(self) -> None:
        """Report that all the blocks are committed."""
        if not self.commit_future.done():
            self.commit_future.set_result(None)

    def reject(self) -> None:
        """Fail the delivery, because the driver has stopped."""
        if not self.commit_future.done():
            self.commit_future.set_exception(InvariantBroken("the driver has ended"))


class Inbox:
    """The driver's input queues. Only the driver calls `next` and `close`."""

    def __init__(self) -> None:
        self._messages: asyncio.Queue[MessageReceived | Delivery] = asyncio.Queue(maxsize=MESSAGES_QUEUED_MAX)
        self._signals: dict[Signal, Input] = {}
        self._wake = asyncio.Event()
        self._failure: BaseException | None = None
        self._closed = False

    async def receive(self, message: MessageReceived) -> None:
        """Queue a verified message; waits while the queue is full, which holds back its sender."""
        await self._messages.put(message)
        self._wake.set()

    async def deliver(self, decisions: Sequence[VerifiedDecision]) -> None:
        """Queue consecutive verified blocks, and wait until they are committed or turn out to be committed already.

        Blocks that begin above the current height are ignored. Raises InvariantBroken if the driver stops first.
        """
        delivery = Delivery(decisions, asyncio.get_running_loop().create_future())
        await self._messages.put(delivery)
        self._wake.set()
        if self._closed:
            self._reject_deliveries()
        await delivery.commit_future

    def report_peer_height(self, peer: bytes, height: int) -> None:
        """Signal that a peer is working at this height."""
        self.signal(("peer", peer), PeerHeight(peer, height))

    def vote_from(self, floor_height: int) -> None:
        """Signal that the replica may vote from this height on."""
        self.signal(("floor",), VoteFloor(floor_height))

    def signal(self, name: Signal, signal_input: Input) -> None:
        """Queue a local signal, replacing any pending signal with the same name."""
        self._signals[name] = signal_input
        self._wake.set()

    def withdraw(self, name: Signal) -> None:
        """Remove a pending signal."""
        self._signals.pop(name, None)

    def fail(self, error: BaseException) -> None:
        """Make the driver fail with the error of a task that it depends on."""
        self._failure = error
        self._wake.set()

    async def next(self) -> Input | Delivery:
        """Wait for and return the next input. Raises the error passed to `fail`."""
        while True:
            if self._failure is not None:
                raise self._failure
            if self._signals:
                return self._signals.pop(next(iter(self._signals)))
            if not self._messages.empty():
                return self._messages.get_nowait()
            self._wake.clear()
            await self._wake.wait()

    def close(self) -> None:
        """Close the inbox and fail all pending deliveries."""
        self._closed = True
        self._reject_deliveries()

    def _reject_deliveries(self) -> None:
        while not self._messages.empty():
            queued_input = self._messages.get_nowait()
            if isinstance(queued_input, Delivery):
                queued_input.reject()
