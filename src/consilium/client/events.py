"""Read the ledger's events consistently with its state.

A node shows a block's events as soon as it commits the block, but shows the resulting state one block later. A caller
that looks up what a new event names may find nothing, and would skip that event permanently if it then stored its
position. `EventCursor` therefore returns an event only once the client's reads include it.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, NamedTuple
from weakref import WeakValueDictionary

from consilium.client.rpc import BEFORE_ALL, Cursor, EventAt, RpcClient
from consilium.client.rpc.own_writes import BEHIND
from consilium.client.rpc.quorum import outage_since_ms
from consilium.client.rpc.snapshots import end_snapshot
from consilium.client.rpc.tips import tip_of
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

EVENTS_PER_CALL: Final = 1_000
VISIBLE_TIMEOUT_S: Final = 60.0
IDLE_BLOCKS_MAX: Final = 256
"""After this many blocks without a matching event, `EventCursor.read` moves its position past them."""


class Bookmark(NamedTuple):
    """A stored event position that stays valid if a recovery from a lost quorum discards blocks.

    New blocks then take the heights of the discarded ones, so a plain position would skip their events. `generation`
    identifies the latest such recovery that the position takes into account. Its text form is the position's,
    followed by `@generation` if there has been one.

    Load a stored text with `mark = await Bookmark.resume(rpc, stored)`, and pass `after=mark.position` to an
    `EventCursor`. After each event, store `str(mark.at(cursor.position))`.
    """

    position: Cursor
    generation: int = 0

    def __str__(self) -> str:
        return f"{self.position}@{self.generation}" if self.generation else str(self.position)

    @classmethod
    def parse(cls, text: str) -> Bookmark:
        """Parse a bookmark's text, without checking for later recoveries as `resume` does. Raises ValueError."""
        position, _, generation = text.partition("@")
        return cls(Cursor.parse(position), int(generation or 0))

    def is_after(self, other: Bookmark) -> bool:
        """Return whether this bookmark is further than another. One that a later recovery has rewound is further."""
        return (self.generation, self.position) > (other.generation, other.position)

    @classmethod
    async def resume(cls, rpc: RpcClient, stored: str | None) -> Bookmark:
        """Parse a stored bookmark, and rewind it if its block was discarded. None starts before the first event.

        Raises:
            ValueError: `stored` is not the text of a bookmark or of a position.
            Refused: `rpc.*`.
        """
        bookmark = cls.parse(stored) if stored else cls(BEFORE_ALL)
        fork = await fork_since(rpc, bookmark.generation)
        return bookmark if fork is None else fork.at(min(bookmark.position, fork.position))

    def at(self, position: Cursor) -> Bookmark:
        """Return a copy of this bookmark with a new event position. That position must have been read after `resume`
        returned this bookmark.
        """
        return self._replace(position=position)


async def fork_since(rpc: RpcClient, generation: int) -> Bookmark | None:
    """Return the position after which events may have been discarded by recoveries later than `generation`. Return None
    if there was no such recovery.
    """
    recoveries = ((await tip_of(rpc)).get("recovery") or {}).get("lost_after", ())
    newer_recoveries = [recovery for recovery in recoveries if recovery["generation"] > generation]
    if not newer_recoveries:
        return None
    height = min(recovery["height"] for recovery in newer_recoveries)
    return Bookmark(Cursor(height + 1, -1), max(recovery["generation"] for recovery in newer_recoveries))


class EventCursor:
    """A resumable reader of certified events.

    After the cursor has returned an event, every read through `rpc` includes that event's block, also after a failover.
    An event counts as handled when the caller asks for the next one. If the caller fails before that, it receives the
    event again.

    Args:
        rpc: The client through which the caller also reads state.
        kinds: The names of the events to read.
        subject: If given, only events about this subject are read.
        after: The stored position, as a `Cursor` or as its text. None starts before the first event.
        save: Awaited with the position's text after each handled event. A caller with a database can instead store
            `str(cursor.position)` in the same transaction as its results.

    Raises:
        ValueError: `after` is not the text of a position.
    """

    def __init__(
        self,
        rpc: RpcClient,
        kinds: Sequence[str],
        subject: bytes | None = None,
        *,
        after: Cursor | str | None = None,
        save: Callable[[str], Awaitable[object]] | None = None,
    ) -> None:
        self._rpc = rpc
        self._kinds = kinds
        self._subject = subject
        self._save = save
        self.position: Cursor = Cursor.parse(after) if isinstance(after, str) else after or BEFORE_ALL
        """The position up to which all events have been handled."""

    @classmethod
    async def from_now(
        cls, rpc: RpcClient, kinds: Sequence[str], subject: bytes | None = None
    ) -> EventCursor:
        """Return a cursor that starts after the events that certified state already includes."""
        return cls(rpc, kinds, subject, after=Cursor(await rpc.certified_height() + 1, -1))

    async def read(self) -> AsyncIterator[EventAt]:
        """Yield the events that are certified now, then stop.

        The position also passes a long series of blocks without a match, so that no later call searches it again.

        Raises:
            Refused: `rpc.behind` if no node has reached the stored position, and other `rpc.*` codes.
        """
        height = await self._certified_height()
        async for event in events_of(self._rpc, self._kinds, self._subject, self.position):
            if event.cursor.height > height:
                break
            yield event
            await self._advance(event.cursor)
        if height - self.position.height > IDLE_BLOCKS_MAX:
            await self._advance(Cursor(height + 1, -1))

    async def peek(self, limit: int) -> list[EventAt]:
        """Return up to `limit` of the next certified events, without handling them. Raises as `read` does."""
        height = await self._certified_height()
        page = await self._rpc.events(self.position, limit, self._kinds, self._subject)
        return [event for event in page if event.cursor.height <= height]

    async def follow(self) -> AsyncGenerator[EventAt]:
        """Yield each event as soon as it is certified, without end and across lost connections.

        Raises:
            Refused: as `RpcClient.subscribe` and `wait_until_visible` do. Call it again to resume.
        """
        visible_height = -1
        async with aclosing(self._rpc.subscribe(self.position, self._kinds, self._subject)) as events:
            async for event in events:
                if event.cursor.height > visible_height:
                    visible_height = event.cursor.height
                    await _wait_together(self._rpc, visible_height)
                yield event
                await self._advance(event.cursor)

    async def _certified_height(self) -> int:
        # A position with index -1 lies before a block that need not exist yet.
        return await self._rpc.certified_height(self.position.height if self.position.index >= 0 else 0)

    async def _advance(self, position: Cursor) -> None:
        if self._save is not None:
            await self._save(str(position))
        self.position = position


async def wait_until_visible(
    *clients: RpcClient, height: int | None = None, timeout_s: float = VISIBLE_TIMEOUT_S
) -> None:
    """Wait until the reads of each client include a block. They keep including it after a failover.

    Args:
        clients: The clients that will read.
        height: The block, such as `Committed.height` or an event's height. The default is the newest block with
            transactions that any of the clients' nodes has committed.
        timeout_s: The limit for the whole wait.

    Raises:
        Refused: `rpc.behind` after `timeout_s`, and other `rpc.*` codes if a client reaches no node.
    """
    end_snapshot()
    if height is None:
        height = max([await _last_changed_height(rpc) for rpc in clients], default=0)
    if outage_since_ms() is not None:  # Reads then include the last block.
        if any([(await rpc.status())["height"] < height for rpc in clients]):
            raise Refused(BEHIND, f"block {height} cannot arrive without a quorum")
        return
    try:
        async with asyncio.timeout(timeout_s):
            for rpc in clients:
                await Retry().call(partial(rpc.certified_height, height), BEHIND)
    except TimeoutError:
        raise Refused(BEHIND, f"block {height} was not certified within {timeout_s:g} s") from None


_block_waits: Final[WeakValueDictionary[tuple[int, int], _BlockWait]] = WeakValueDictionary()
"""The waits in progress, by the id of the client and the height."""


@dataclass
class _BlockWait:
    """The state that the waiters for one block share. It ends with the last of them."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    is_over: bool = False


async def _wait_together(rpc: RpcClient, height: int) -> None:
    """Wait as `wait_until_visible` does. A client's followers learn of a block together, so only one asks."""
    wait = _block_waits.setdefault((id(rpc), height), _BlockWait())
    async with wait.lock:
        if not wait.is_over:
            await wait_until_visible(rpc, height=height)
            wait.is_over = outage_since_ms() is None  # Without a quorum, the block may not be certified.


async def _last_changed_height(rpc: RpcClient) -> int:
    """Return the height that must be certified for state to be current. An empty block changes nothing, and an idle
    network certifies it only with the next heartbeat."""
    tip = await tip_of(rpc)
    tip_height, is_empty = int(tip["height"]), tip.get("tip_is_empty")
    if is_empty is None or not tip_height:  # Earlier releases lack the field, and genesis has no receipts.
        is_empty = not (await rpc.block(tip_height)).transactions
    return tip_height - 1 if is_empty else tip_height


async def events_of(
    rpc: RpcClient, kinds: Sequence[str], subject: bytes | None, after: Cursor = BEFORE_ALL
) -> AsyncIterator[EventAt]:
    """Yield all committed events of these kinds after a position, about one subject or (None) about any.

    State may not include the newest of them yet. Use `EventCursor` if you store a position.
    """
    while True:
        page = await rpc.events(after, EVENTS_PER_CALL, kinds, subject)
        for event in page:
            yield event
        if len(page) < EVENTS_PER_CALL:
            return
        after = page[-1].cursor


async def first_position(rpc: RpcClient) -> Cursor:
    """Return the position before the node's oldest event. A node that started from a snapshot may lack earlier ones.

    Raises Refused `rpc.behind` while the node is fetching those, because a list would look complete without them.
    """
    status = await rpc.status()
    if (status.get("sync") or {}).get("is_fetching_events"):
        raise Refused("rpc.behind", "the node is still fetching the events before its snapshot")
    base_height = events_base_height(status)
    return Cursor(base_height + 1, -1) if base_height else BEFORE_ALL


def events_base_height(status: Mapping[str, Any]) -> int:
    """Return the height after which the node with this status has every event, or 0 if it has all of them."""
    sync_status = status.get("sync") or {}  # Earlier releases report only the snapshot's height.
    return int(sync_status.get("events_base_height", sync_status.get("base_height", 0)))
