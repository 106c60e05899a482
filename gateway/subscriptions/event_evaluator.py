"""Turn queued events into notifications, checking the subscriber's access as if they had made the request now."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from consilium.gateway.charts.chart import Entry
from consilium.gateway.charts.polling import QUESTION
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.rest.responses import encode
from consilium.gateway.subscriptions import notifications, requests
from consilium.gateway.subscriptions.models import NumberedEvent, QueuedEvent, Subscription
from consilium.gateway.subscriptions.sources import Source, filter_matching
from consilium.gateway.subscriptions.store import Store
from consilium.ledger.errors import Refused

LOOKED_AT_ONCE: Final = 8
NOTIFICATION_BYTES_MAX: Final = 4 * 1024 * 1024
"""Resources beyond this size are omitted from a notification. Their events still reference them."""
DENIED: Final = frozenset({"accounting.denied", "gateway.denied", "gateway.ended"})


class EventEvaluator:
    """Checks and numbers queued events. `sources` maps topics to event sources, and `base` is the endpoint's URL."""

    def __init__(
        self, store: Store, sources: Mapping[str, Source], base: str, clock_ms: Callable[[], int]
    ) -> None:
        self._store = store
        self._sources = sources
        self._base = base
        self._clock_ms = clock_ms
        self._room = asyncio.Semaphore(LOOKED_AT_ONCE)

    async def look(self, one: Subscription, asker: FhirRequester, waiting: QueuedEvent) -> None:
        """Dequeue an event and number the resources that the subscriber may see.

        If access cannot be determined, this raises Refused and the event stays queued.
        """
        source = self._sources[one.asked.topic]
        # Each event is checked once, so repeated `$events` requests must not count as polling.
        asking = QUESTION.set("")
        async with self._room:
            try:
                news = await source.news(asker, waiting.patient, waiting.about)
                queries = requests.queries(one.asked, self._base, self._clock_ms())
                if news and queries:
                    news = await filter_matching(await source.chart(asker, waiting.patient), queries, news)
            except Refused as refusal:
                if refusal.code not in DENIED:
                    raise
                news = []
            finally:
                QUESTION.reset(asking)
        found = [(f"{entry.type}/{entry.id}", about) for entry, about in news if _may(asker, entry.type)]
        await self._store.database.run(self._store.tell, one.id, waiting, found)

    async def sift(self, one: Subscription, asker: FhirRequester, waiting: QueuedEvent) -> None:
        """Dequeue an event only if it is certainly irrelevant to the subscriber. Raises the same errors as `look`."""
        async with self._room:
            is_news = await self._sources[one.asked.topic].may_be(asker, waiting.patient, waiting.about)
        if not is_news:
            await self._store.database.run(self._store.tell, one.id, waiting, [])

    async def standing(
        self, one: Subscription, asker: FhirRequester, events: Sequence[NumberedEvent]
    ) -> list[NumberedEvent]:
        """Return the events that the subscriber may still see. Raises the same errors as `look`."""
        source, found = self._sources[one.asked.topic], []
        for event in events:
            is_read = _may(asker, event.focus.partition("/")[0])
            if is_read and await source.stands(asker, event.patient, event.about):
                found.append(event)
        return found

    async def notification(
        self,
        one: Subscription,
        asker: FhirRequester | None,
        kind: str,
        events: Sequence[NumberedEvent] = (),
        content: str = "",
    ) -> bytes:
        """Encode a notification, including the currently readable resources if requested.

        Raises the same errors as `look`.
        """
        content, room = content or one.asked.content, NOTIFICATION_BYTES_MAX
        resources: dict[str, Entry] = {}
        if content == requests.FULL and asker is not None:
            for event in events:
                entry = await self._opened(one, asker, event)
                room -= 0 if entry is None else len(entry.body or encode(entry.resource))
                if entry is not None and room >= 0:
                    resources[event.focus] = entry
        now_ms = self._clock_ms()
        return encode(notifications.notification(one, kind, self._base, now_ms, events, content, resources))

    async def _opened(self, one: Subscription, asker: FhirRequester, event: NumberedEvent) -> Entry | None:
        try:
            chart = await self._sources[one.asked.topic].chart(asker, event.patient)
        except Refused as refusal:
            if refusal.code not in DENIED:
                raise
            return None
        kind, _, identifier = event.focus.partition("/")
        return chart.find(kind, identifier)


def _may(asker: FhirRequester, kind: str) -> bool:
    return asker.scopes.may("r", kind)
