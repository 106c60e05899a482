"""Queue ledger events and proposed consents for the subscriptions that they may concern.

Events are stored before the cursor advances. The subscriber's access is checked later, at the time of sending.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

import structlog

from consilium.client.events import EventCursor
from consilium.client.rpc import Cursor, RpcClient
from consilium.client.rpc.results import EventAt
from consilium.gateway.consent.drafts import Drafts
from consilium.gateway.subscriptions import requests, topics
from consilium.gateway.subscriptions.models import OFF
from consilium.gateway.subscriptions.store import Store
from consilium.ledger.errors import Refused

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
    ) -> None:
        self._rpc = rpc
        self._store = store
        self._drafts = drafts
        self._clock_ms = clock_ms
        self._news = news
        self._base = base
        self._begun = asyncio.Event()
        self._scanning = asyncio.Lock()

    async def position(self) -> Cursor:
        """Return the cursor after the newest block, at which a new subscription starts.

        Raises `gateway.unreachable`.
        """
        try:
            async with asyncio.timeout(BEGUN_S):
                await self._begun.wait()
        except TimeoutError:
            raise Refused("gateway.unreachable", "the node's event stream is unavailable") from None
        await self.scan()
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
            group.create_task(self._watch())

    # --- the ledger ---

    async def _follow(self) -> None:
        silent = False
        cursor: EventCursor | None = None
        while True:
            try:
                cursor = cursor or EventCursor(self._rpc, topics.KINDS, after=await self._beginning())
                self._begun.set()
                passed = 0
                async for item in cursor.follow():
                    silent = False
                    passed = await self._queue_event(item, passed)
            except Refused as refusal:
                if not silent:
                    _log.warning("gateway.news_not_heard", code=refusal.code, detail=refusal.detail)
                silent = True
            await asyncio.sleep(LOST_S)

    async def _beginning(self) -> Cursor:
        """Return the saved cursor, or the current tip if there are no subscriptions."""
        known = await asyncio.to_thread(self._store.heard)
        if known is not None and self._store.all():
            return known
        begun = await self._after_tip()
        await asyncio.to_thread(self._store.hear, begun, (), b"", b"", 0)
        return begun

    async def _queue_event(self, item: EventAt, passed: int) -> int:
        """Queue an event. Return the number of irrelevant events since the cursor was last saved."""
        found = topics.concerns(item.event)
        told = [] if found is None else self._for(found[0], found[1], item.cursor)
        if not told and passed < KEPT_EVERY:
            return passed + 1
        patient, about = (b"", b"") if found is None else found[1:]
        await asyncio.to_thread(self._store.hear, item.cursor, told, patient, about, item.event.time_ms)
        for one in told:
            self._news(one)
        return 0

    def _for(self, urls: frozenset[str], patient: bytes, cursor: Cursor | None) -> list[str]:
        """Return the ids of the active subscriptions whose topic and patients match an event."""
        found = []
        for one in self._store.all():
            is_new = cursor is None or Cursor.parse(one.since) < cursor
            if one.asked.topic in urls and one.status != OFF and is_new:
                whose = requests.patients(one.asked, one.who.patient, self._base)
                if whose is None or patient in whose:
                    found.append(one.id)
        return found

    # --- proposed consents ---

    async def _watch(self) -> None:
        while True:
            await asyncio.sleep(SCANNED_S)
            if any(one.asked.topic == topics.CONSENT.url for one in self._store.all()):
                try:
                    await self.scan()
                except Refused as refusal:
                    _log.warning("gateway.news_not_heard", code=refusal.code, detail=refusal.detail)

    async def scan(self) -> None:
        """Queue events for the consents proposed since the last scan."""
        async with self._scanning:
            heard = await asyncio.to_thread(self._store.proposals)
            waiting = await asyncio.to_thread(self._drafts.waiting)
            for identifier, patient in waiting.items():
                if identifier not in heard:
                    told = self._for(frozenset({topics.CONSENT.url}), patient, None)
                    now_ms = self._clock_ms()
                    await asyncio.to_thread(self._store.hear_proposal, identifier, told, patient, now_ms)
                    for one in told:
                        self._news(one)
            if gone := heard - waiting.keys():
                await asyncio.to_thread(self._store.forget_proposals, gone)
