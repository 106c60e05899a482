"""A peer: one WebSocket per channel, their queues, and its fault score.

Each channel has one link at a time, with a reader and a writer task. The reader reassembles frames and blocks while
the inbox is full. A worker in `mesh` delivers the inbox in order, and the writer drains the outbox.

An idle side sends an unsolicited pong every `beat_s` (RFC 6455 section 5.5.3). A peer that sends nothing for
`silence_timeout_s` *while this side is reading* is considered dead. A busy node that is not reading therefore
neither looks dead nor times out its peers. A peer that accepts no data for `stall_timeout_s` is closed too, because
its outbox uses local memory.

One timer per link (`LinkTimer`) tracks all three, because setting a timeout per frame would cost more than handling a
vote.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Final

import aiohttp

from consilium.p2p.connection import Connection
from consilium.p2p.frame import Chunker, Lane, Message, Reassembler
from consilium.p2p.metrics import LaneMetrics, MeshMetrics, PeerStatus
from consilium.p2p.policy import Address, MeshPolicy
from consilium.p2p.queues import Inbox, Outbox
from consilium.p2p.score import Score
from consilium.runtime.periodic import next_round_s
from consilium.runtime.rate_limit import RateLimiter

BURST_MESSAGES: Final = 256
"""An idle channel may deliver this many messages at once, such as the votes of many heights after a pause."""
FRAMES_PER_TURN_MAX: Final = 32
"""The number of frames read before yielding to the event loop."""


TIMEOUT_CONFIRM_S: Final = 0.05
"""The delay before a timeout is confirmed. If this process was paused, the peer's pending data is read first."""


class Channel:
    """One channel of one peer: its queues and its current link, if any."""

    def __init__(self, lane: Lane, policy: MeshPolicy, metrics: LaneMetrics) -> None:
        limits = policy.lane(lane)
        self.lane = lane
        self.metrics = metrics
        self.outbox = Outbox(
            limits.outbox_messages_max,
            limits.outbox_bytes_max,
            drops_oldest=lane is Lane.VOTES,
            metrics=metrics,
        )
        self.inbox = Inbox(limits.inbox_messages_max, limits.inbox_bytes_max)
        self.limiter = RateLimiter(limits.messages_per_s_max, 1_000, burst=BURST_MESSAGES)
        """Messages over the limit wait in the inbox, which slows down only their sender."""
        self.link: Link | None = None
        self.vacant = asyncio.Event()
        self.vacant.set()
        self.wake = asyncio.Event()
        """Set to wake a waiting dialler, for example after an address change."""
        self.bytes_in = 0
        self.bytes_out = 0
        self.links = 0


class LinkTimer:
    """A link's heartbeat and timeout timer.

    `reading_s` and `sending_s` are the loop times at which a pending read or write began, or None. `on_beat` is called
    at most `beat_s` after the last write, and `on_timeout` with the reason if the peer times out.
    """

    __slots__ = (
        "_is_confirming",
        "_last_sent_s",
        "_loop",
        "_on_beat",
        "_on_timeout",
        "_policy",
        "_timer",
        "reading_s",
        "sending_s",
    )

    def __init__(
        self, policy: MeshPolicy, on_beat: Callable[[], object], on_timeout: Callable[[str], object]
    ) -> None:
        self._policy = policy
        self._on_beat = on_beat
        self._on_timeout = on_timeout
        self._loop = asyncio.get_running_loop()
        self._last_sent_s = self._loop.time()
        self.reading_s: float | None = None
        self.sending_s: float | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._is_confirming = False

    def start(self) -> None:
        """Start the timer."""
        self._check_deadlines()

    def stop(self) -> None:
        """Stop the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def wait_to_read(self) -> None:
        """Record the start of a read."""
        self.reading_s = self._loop.time()

    def wait_to_send(self) -> None:
        """Record the start of a write."""
        self.sending_s = self._loop.time()

    def sent(self) -> None:
        """Record the end of a write."""
        if self.sending_s is not None:
            self._last_sent_s = self.sending_s
        self.sending_s = None

    def _check_deadlines(self) -> None:
        policy, now_s = self._policy, self._loop.time()
        silence_deadline_s = (now_s if self.reading_s is None else self.reading_s) + policy.silence_timeout_s
        stall_deadline_s = (now_s if self.sending_s is None else self.sending_s) + policy.stall_timeout_s
        if silence_deadline_s <= now_s or stall_deadline_s <= now_s:
            if not self._is_confirming:
                self._is_confirming = True
                self._timer = self._loop.call_later(TIMEOUT_CONFIRM_S, self._check_deadlines)
                return
            self._timer = None
            self._on_timeout("silent" if silence_deadline_s <= now_s else "stalled")
            return
        self._is_confirming = False
        if next_round_s(self._last_sent_s, policy.beat_s) <= now_s:
            self._last_sent_s = now_s
            self._on_beat()
        due_s = min(silence_deadline_s, stall_deadline_s, next_round_s(self._last_sent_s, policy.beat_s))
        self._timer = self._loop.call_at(due_s, self._check_deadlines)


class Link:
    """One WebSocket connection to a peer, after the handshake. `initiator` is the key of the node that dialled."""

    def __init__(
        self,
        connection: Connection,
        channel: Channel,
        *,
        initiator: bytes,
        limits: Mapping[int, int],
        policy: MeshPolicy,
    ) -> None:
        self.initiator = initiator
        self.channel = channel
        self._connection = connection
        self._policy = policy
        self._reassembler = Reassembler(limits)
        self._closing = asyncio.get_running_loop().create_future()
        self._timer = LinkTimer(policy, self._beat, self._close_on_timeout)
        self._beat_due = False

    def close(self, reason: str, *, reset: bool) -> None:
        """End the link now. `run` returns soon after."""
        if not self._closing.done():
            self._closing.set_result(reason)
            self._connection.hang_up(reset=reset)

    async def run(self) -> str:
        """Read and write until the link ends, and return the reason. Raises PeerFault for a malformed frame."""
        reader = asyncio.create_task(self._read())
        writer = asyncio.create_task(self._write())
        self._timer.start()
        try:
            await asyncio.wait({reader, writer, self._closing}, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._timer.stop()
            closed_locally = self._closing.done() and not (reader.done() or writer.done())
            self.close("ended", reset=reader.done() or writer.done())
            reader.cancel()
            writer.cancel()
            try:
                await asyncio.wait({reader, writer})
            finally:  # Release the connection even if cancelled a second time.
                await self._connection.finish(self._policy.close_timeout_s)
        if closed_locally:  # After a local close, the tasks' results are irrelevant.
            return str(self._closing.result())
        finished_tasks = [task for task in (reader, writer) if not task.cancelled()]
        for task in finished_tasks:
            if (error := task.exception()) is not None:
                raise error
        return finished_tasks[0].result() if finished_tasks else str(self._closing.result())

    def _beat(self) -> None:
        self._beat_due = True
        # A message that is sent on the same tick gets ahead, and makes the heartbeat unnecessary.
        asyncio.get_running_loop().call_soon(self.channel.outbox.nudge)

    def _close_on_timeout(self, reason: str) -> None:
        self.close(reason, reset=True)

    async def _read(self) -> str:
        channel, timer, receive = self.channel, self._timer, self._connection.receive
        frame_count = 0
        while True:
            timer.wait_to_read()
            try:
                frame = await receive()
            except (OSError, aiohttp.ClientError) as error:
                return f"lost: {error}"
            timer.reading_s = None
            if frame is None:
                continue  # This was a heartbeat.
            channel.metrics.frames_in += 1
            channel.metrics.bytes_in += len(frame)
            channel.bytes_in += len(frame)
            message = self._reassembler.feed(frame)
            if message is not None:
                channel.metrics.messages_in += 1
                await channel.inbox.put(message)
            frame_count += 1
            if frame_count % FRAMES_PER_TURN_MAX == 0:
                await asyncio.sleep(0)

    async def _write(self) -> str:
        chunker, timer = Chunker(), self._timer
        outbox = self.channel.outbox
        try:
            while not self._closing.done():
                message = outbox.take()
                if message is not None:
                    self._beat_due = False
                    await self._write_message(chunker, message)
                elif self._beat_due:
                    self._beat_due = False
                    timer.wait_to_send()
                    await self._connection.beat()
                    timer.sent()
                else:
                    await outbox.ready()
        except (OSError, aiohttp.ClientError) as error:
            return f"lost: {error}"
        return "closed"

    async def _write_message(self, chunker: Chunker, message: Message) -> None:
        channel, timer = self.channel, self._timer
        for frame in chunker.frames(message.kind, message.body):
            timer.wait_to_send()
            await self._connection.send(frame)
            timer.sent()
            channel.metrics.frames_out += 1
            channel.metrics.bytes_out += len(frame)
            channel.bytes_out += len(frame)
            if channel.lane is Lane.BULK:
                await asyncio.sleep(0)  # Yield, so that a long message does not delay votes.
        channel.metrics.messages_out += 1


class Peer:
    """The state of another network member, whether or not it is connected."""

    def __init__(self, key: bytes, address: Address | None, policy: MeshPolicy, metrics: MeshMetrics) -> None:
        self.key = key
        self.address = address
        self.score = Score(policy)
        self.channels = tuple(Channel(lane, policy, metrics.lane(lane)) for lane in Lane)
        self.connected_at_s: float | None = None
        self.away_at_s: float | None = None
        self.about = ""

    @property
    def connected(self) -> bool:
        """Whether both channels are open."""
        return all(channel.link is not None for channel in self.channels)

    def wake(self) -> None:
        """Trigger an immediate dial of any unconnected channel."""
        for channel in self.channels:
            channel.wake.set()

    def adopt(self, link: Link) -> bool:
        """Install a link for its channel. Return False if a preferred link exists.

        Both ends choose the same link in any order. If different ends dialled, the lower key's link wins. If the
        same end dialled, the newer wins, because that end considered the older one dead.
        """
        channel = link.channel
        existing_link = channel.link
        if existing_link is not None:
            if existing_link.initiator != link.initiator and existing_link.initiator < link.initiator:
                return False
            existing_link.close("replaced", reset=False)
        channel.link = link
        channel.links += 1
        channel.vacant.clear()
        return True

    def release(self, link: Link) -> bool:
        """Clear the channel after its link ends. Return False if another link has replaced it."""
        channel = link.channel
        if channel.link is not link:
            return False
        channel.link = None
        channel.outbox.clear()
        channel.vacant.set()
        return True

    def disconnect(self, reason: str, *, reset: bool) -> None:
        """Close all links, and discard the received messages that are not yet handled."""
        for channel in self.channels:
            channel.inbox.clear()
            if channel.link is not None:
                channel.link.close(reason, reset=reset)

    def status(self, now_s: float) -> PeerStatus:
        """Return the peer's status for operators."""
        return PeerStatus(
            key=self.key,
            address=self.address,
            connected=self.connected,
            about=self.about,
            connected_s=0.0 if self.connected_at_s is None else now_s - self.connected_at_s,
            away_s=0.0 if self.connected or self.away_at_s is None else now_s - self.away_at_s,
            score=self.score.value(now_s),
            banned_s=self.score.banned_s(now_s),
            bytes_in=sum(channel.bytes_in for channel in self.channels),
            bytes_out=sum(channel.bytes_out for channel in self.channels),
            outbox_bytes=sum(channel.outbox.held_bytes for channel in self.channels),
            reconnects=sum(max(0, channel.links - 1) for channel in self.channels),
        )
