"""What waits for the driver: made before it, so that whoever has something for the driver needs no driver.

Two queues, both bounded. Messages and blocks from catch-up wait in the order in which they came, and their fullness
holds back who fills it. Signals of this node itself (timers, held batches, new work) go first, and coalesce by what
they say: a later one takes the place of its like. Lives on one event loop.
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
"""What a signal is about: of one name there is one at a time."""


@dataclass(frozen=True, slots=True)
class Delivery:
    """Consecutive blocks that came by catch-up, and who waits for them."""

    decisions: Sequence[VerifiedDecision]
    done: asyncio.Future[None]

    def committed(self) -> None:
        """All of them are on the chain."""
        if not self.done.done():
            self.done.set_result(None)

    def refuse(self) -> None:
        """Nobody will commit them."""
        if not self.done.done():
            self.done.set_exception(InvariantBroken("the driver has ended"))


class Inbox:
    """See the module. The driver takes `next`, and ends it with `close`; all else is for everybody."""

    def __init__(self) -> None:
        self._messages: asyncio.Queue[MessageReceived | Delivery] = asyncio.Queue(maxsize=MESSAGES_QUEUED_MAX)
        self._signals: dict[Signal, Input] = {}
        self._wake = asyncio.Event()
        self._failed: BaseException | None = None
        self._closed = False

    async def receive(self, message: MessageReceived) -> None:
        """Queue a verified message; waits while the queue is full, which holds back its sender."""
        await self._messages.put(message)
        self._wake.set()

    async def deliver(self, decisions: Sequence[VerifiedDecision]) -> None:
        """Queue verified blocks that follow each other, and wait until they are committed, or found to be old.

        Raises InvariantBroken where the driver ends before.
        """
        delivery = Delivery(decisions, asyncio.get_running_loop().create_future())
        await self._messages.put(delivery)
        self._wake.set()
        if self._closed:
            self._turn_away()
        await delivery.done

    def peer_at(self, peer: bytes, height: int) -> None:
        """A peer works at this height."""
        self.signal(("peer", peer), PeerHeight(peer, height))

    def vote_from(self, floor: int) -> None:
        """The replica may vote from this height on."""
        self.signal(("floor",), VoteFloor(floor))

    def signal(self, name: Signal, item: Input) -> None:
        """Something of this node itself, in place of what was said of it before."""
        self._signals[name] = item
        self._wake.set()

    def withdraw(self, name: Signal) -> None:
        """Unsay a signal that was not taken yet."""
        self._signals.pop(name, None)

    def fail(self, error: BaseException) -> None:
        """A task that the driver depends on died of this: so does the driver."""
        self._failed = error
        self._wake.set()

    async def next(self) -> Input | Delivery:
        """What is next; waits for it. Raises what `fail` was told."""
        while True:
            if self._failed is not None:
                raise self._failed
            if self._signals:
                return self._signals.pop(next(iter(self._signals)))
            if not self._messages.empty():
                return self._messages.get_nowait()
            self._wake.clear()
            await self._wake.wait()

    def close(self) -> None:
        """The driver has ended: nobody waits for what will not come."""
        self._closed = True
        self._turn_away()

    def _turn_away(self) -> None:
        while not self._messages.empty():
            item = self._messages.get_nowait()
            if isinstance(item, Delivery):
                item.refuse()
