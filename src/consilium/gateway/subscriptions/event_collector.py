"""Queue ledger events, proposed consents and tasks for the subscriptions that they may concern.

Events are stored before the cursor advances. The subscriber's access is checked later, at the time of sending. Every
gateway follows the events, and the first to see an event queues it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from typing import Final

import structlog

from consilium.appkit.task_feed import TaskFeed
from consilium.client.events import EventCursor, fork_since
from consilium.client.rpc import Cursor, RpcClient
from consilium.client.rpc.results import EventAt
from consilium.gateway.consent.drafts import Drafts, ProposalEntry
from consilium.gateway.shared.upkeep import upkeep
from consilium.gateway.subscriptions import requests, topics
from consilium.gateway.subscriptions.models import Subscription
from consilium.gateway.subscriptions.store import Store
from consilium.ledger.errors import Refused
from consilium.runtime.periodic import Failure, Tolerance, periodically

LOST_S: Final = 1.0
BEGUN_S: Final = 10.0
KEPT_EVERY: Final = 1_000
"""The cursor is also saved after this many irrelevant events."""
SCANNED_S: Final = 1.0

_log = structlog.get_logger("gateway")


class EventCollector:
    """Follows the event sources. `news` is called with the id of each subscription that gets a queued event."""

    def __init__(
        self,
        rpc: RpcClient,
        store: Store,
        drafts: Drafts,
        clock_ms: Callable[[], int],
        news: Callable[[str], None],
        base: str = "",
        feeds: Mapping[str, TaskFeed] | None = None,
    ) -> None:
        self._feeds = feeds or {}
        self._rpc = rpc
        self._store = store
        self._database = store.database
        self._drafts = drafts
        self._clock_ms = clock_ms
        self._news = news
        self._base = base
        self._begun = asyncio.Event()
        self._scanning = asyncio.Lock()

    async def position(self, topic: str = "") -> Cursor:
        """Return the cursor after the newest block, at which a new subscription to a topic starts.

        Raises `gateway.unreachable`.
        """
        try:
            async with asyncio.timeout(BEGUN_S):
                await self._begun.wait()
        except TimeoutError:
            raise Refused("gateway.unreachable", "the node's event stream is unavailable") from None
        await self.scan()
        if topic == topics.TASK.url:
            await self._scan_tasks()
        try:
            return await self._after_tip()
        except Refused as refusal:
            raise Refused("gateway.unreachable", str(refusal)) from None

    async def _after_tip(self) -> Cursor:
        return Cursor(int((await self._rpc.status())["height"]) + 1, -1)

    async def run(self) -> None:
        """Follow ledger events and proposed consents until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._follow())
            group.create_task(upkeep(SCANNED_S, self._scan_if_subscribed))

    # --- the ledger ---

    async def _follow(self) -> None:
        silent = False

        async def listen() -> None:
            nonlocal silent
            if fork := await fork_since(self._rpc, await self._database.query(self._store.generation)):
                await self._database.run(self._store.rewind, fork)
            after = await self._database.run(self._store.start, await self._after_tip())
            cursor = EventCursor(self._rpc, topics.KINDS, after=after)
            self._begun.set()
            passed, height, active = 0, -1, list[Subscription]()
            async for item in cursor.follow():
                silent = False
                if item.cursor.height != height:  # A new subscription starts with a later block.
                    height, active = item.cursor.height, await self._active()
                passed = await self._queue_event(item, active, passed)

        def report(failure: Failure) -> None:
            nonlocal silent
            if not silent:
                _log.warning("gateway.news_not_heard", code=failure.error.code, detail=failure.error.detail)
            silent = True

        await periodically(LOST_S, listen, tolerance=Tolerance((Refused,), report))

    async def _queue_event(self, item: EventAt, active: Iterable[Subscription], passed: int) -> int:
        """Queue an event. Return the number of irrelevant events since the cursor was last saved."""
        found = topics.concerns(item.event)
        told = [] if found is None else self._for(active, found[0], found[1], item.cursor)
        if not told and passed < KEPT_EVERY:
            return passed + 1
        patient, about = (b"", b"") if found is None else found[1:]
        await self._database.run(self._store.hear, item.cursor, told, patient, about, item.event.time_ms)
        for one in told:
            self._news(one)
        return 0

    async def _active(self) -> list[Subscription]:
        return [one for _, one in (await self._database.query(self._store.active)).values()]

    def _for(
        self, active: Iterable[Subscription], urls: frozenset[str], patient: bytes, cursor: Cursor | None
    ) -> list[str]:
        """Return the ids of the active subscriptions whose topic and patients match an event."""
        found = []
        for one in active:
            is_new = cursor is None or Cursor.parse(one.since) < cursor
            if one.asked.topic in urls and is_new:
                whose = requests.patients(one.asked, one.who.patient, self._base)
                if whose is None or patient in whose:
                    found.append(one.id)
        return found

    # --- proposed consents and tasks ---

    async def _scan_if_subscribed(self) -> None:
        subscribed = {one.asked.topic for one in await self._active()}
        if topics.CONSENT.url in subscribed:
            await self.scan()
        if topics.TASK.url in subscribed:
            await self._scan_tasks()

    async def _scan_tasks(self) -> None:
        """Queue events for the tasks that applications have published since the last scan."""
        topic = frozenset({topics.TASK.url})
        for application, feed in self._feeds.items():
            last = await self._database.query(self._store.last_task, application)
            while tasks := await feed.after(self._database, last):
                active = await self._active()
                news = [(one, self._for(active, topic, one.patient, None)) for one in tasks]
                await self._database.run(self._store.hear_tasks, application, news, self._clock_ms())
                for identifier in {each for _, told in news for each in told}:
                    self._news(identifier)
                last = tasks[-1].position

    async def scan(self) -> None:
        """Queue events for the consents proposed since the last scan."""
        async with self._scanning:
            last = await self._database.query(self._store.last_proposal)
            while proposals := await self._database.query(self._drafts.after, last):
                active = await self._active()
                topic = frozenset({topics.CONSENT.url})
                news = [self._for(active, topic, one.patient, None) for one in proposals]
                await self._database.run(self._queue_proposals, proposals, news)
                for identifier in set().union(*news):
                    self._news(identifier)
                last = proposals[-1].position

    def _queue_proposals(self, proposals: list[ProposalEntry], news: list[list[str]]) -> None:
        with self._database.write():
            for one, told in zip(proposals, news, strict=True):
                self._store.hear_proposal(one.position, one.id, told, one.patient, self._clock_ms())
