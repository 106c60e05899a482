"""The two queues of a peer channel (lane), each bounded in messages and bytes.

A full outbox never blocks. The vote channel drops the oldest message, because votes are resent and newer ones
supersede them. The bulk channel rejects the newest, because requesters retry. A full inbox blocks the reader and,
through TCP, the peer, so received messages are never dropped.
"""

from __future__ import annotations

import asyncio
from collections import deque

from consilium.p2p.frame import Message
from consilium.p2p.metrics import LaneMetrics


class Outbox:
    """The ordered queue of outgoing messages for one peer and channel."""

    def __init__(
        self, messages_max: int, bytes_max: int, *, drops_oldest: bool, metrics: LaneMetrics
    ) -> None:
        self._messages_max = messages_max
        self._bytes_max = bytes_max
        self._drops_oldest = drops_oldest
        self._metrics = metrics
        self._queue: deque[Message] = deque()
        self._bytes = 0
        self._ready = asyncio.Event()

    @property
    def held_bytes(self) -> int:
        """The total size of the queued message bodies, in bytes."""
        return self._bytes

    def __len__(self) -> int:
        return len(self._queue)

    def put(self, message: Message) -> bool:
        """Queue a message. Return False if the channel rejects it."""
        size = len(message.body)
        if size > self._bytes_max:
            self._metrics.refused += 1
            return False
        while len(self._queue) >= self._messages_max or self._bytes + size > self._bytes_max:
            if not self._drops_oldest:
                self._metrics.refused += 1
                return False
            self._bytes -= len(self._queue.popleft().body)
            self._metrics.dropped += 1
        self._queue.append(message)
        self._bytes += size
        self._ready.set()
        return True

    def take(self) -> Message | None:
        """Remove and return the oldest message, or None if the queue is empty."""
        if not self._queue:
            self._ready.clear()
            return None
        message = self._queue.popleft()
        self._bytes -= len(message.body)
        if not self._queue:
            self._ready.clear()
        return message

    async def ready(self) -> None:
        """Wait until a message is queued or `nudge` is called."""
        await self._ready.wait()

    def nudge(self) -> None:
        """Wake the task that waits in `ready`, even without a message."""
        self._ready.set()

    def clear(self) -> None:
        """Drop all messages, because the peer has disconnected."""
        self._metrics.dropped += len(self._queue)
        self._queue.clear()
        self._bytes = 0
        self._ready.clear()


class Inbox:
    """The single-producer, single-consumer queue of incoming messages for one peer and channel."""

    def __init__(self, messages_max: int, bytes_max: int) -> None:
        self._messages_max = messages_max
        self._bytes_max = bytes_max
        self._queue: deque[Message] = deque()
        self._bytes = 0
        self._ready = asyncio.Event()
        self._space = asyncio.Event()

    @property
    def held_bytes(self) -> int:
        """The total size of the queued message bodies, in bytes."""
        return self._bytes

    def __len__(self) -> int:
        return len(self._queue)

    async def put(self, message: Message) -> None:
        """Queue a message once there is space. A message larger than the limit is accepted if the queue is empty."""
        while self._full(len(message.body)):
            self._space.clear()
            await self._space.wait()
        self._queue.append(message)
        self._bytes += len(message.body)
        self._ready.set()

    async def get(self) -> Message:
        """Wait for a message, then remove and return the oldest one."""
        while not self._queue:
            self._ready.clear()
            await self._ready.wait()
        message = self._queue.popleft()
        self._bytes -= len(message.body)
        self._space.set()
        return message

    def clear(self) -> None:
        """Drop all messages, because the peer is banned or removed."""
        self._queue.clear()
        self._bytes = 0
        self._space.set()

    def _full(self, size: int) -> bool:
        if len(self._queue) >= self._messages_max:
            return True
        return bool(self._queue) and self._bytes + size > self._bytes_max
