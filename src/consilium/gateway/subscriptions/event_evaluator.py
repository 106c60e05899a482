"""Turn queued events into notifications, checking the subscriber's access as if they had made the request now."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from consilium.formats.fhir import xml
from consilium.gateway.charts.chart import Entry
from consilium.gateway.charts.polling import QUESTION
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.gate.disclosures import Disclosure
from consilium.gateway.gate.gate import Gate
from consilium.gateway.rest.responses import JSON, XML_TYPES, encode
from consilium.gateway.subscriptions import notifications, requests
from consilium.gateway.subscriptions.models import REMOVED, Message, NumberedEvent, QueuedEvent, Subscription
from consilium.gateway.subscriptions.sources import DENIED, Records, Source, filter_matching
from consilium.gateway.subscriptions.store import Store
from consilium.ledger.errors import Refused

LOOKED_AT_ONCE: Final = 8
NOTIFICATION_BYTES_MAX: Final = 4 * 1024 * 1024
"""Resources beyond this size are omitted from a notification. Their events still reference them."""


class EventEvaluator:
    """Checks and numbers queued events. `sources` maps topics to event sources, and `base` is the endpoint's URL."""

    def __init__(
        self,
        store: Store,
        sources: Mapping[str, Source],
        base: str,
        clock_ms: Callable[[], int],
        gate: Gate | None = None,
    ) -> None:
        self._gate = gate or Gate()
        self._store = store
        self._sources = sources
        self._base = base
        self._clock_ms = clock_ms
        self._room = asyncio.Semaphore(LOOKED_AT_ONCE)

    async def look(self, one: Subscription, asker: FhirRequester, waiting: QueuedEvent) -> None:
        """Dequeue an event and number the resources that the subscriber may see.

        Changes of the resources that the subscriber has been notified of ignore the filters. If access cannot be
        determined, this raises Refused and the event stays queued.
        """
        if await self._gate.lacks_licence(asker):  # Opening the chart would log a read.
            await self._store.database.run(self._store.tell, one.id, waiting, [])
            return
        source = self._sources[one.asked.topic]
        # Each event is checked once, so repeated `$events` requests must not count as polling.
        asking = QUESTION.set("")
        try:
            async with self._room:
                found = await self._matching(one, asker, waiting)
                if isinstance(source, Records) and (notified := await self._notified(one, waiting)):
                    found = {
                        focus: record for focus, record in found.items() if notified.get(focus) != record
                    }
                    found = await source.changes(asker, waiting.patient, notified) | found
        finally:
            QUESTION.reset(asking)
        disclosures = {item: _disclosure(waiting.patient, *item) for item in found.items()}
        withheld = await self._gate.withheld(asker, disclosures.values())
        news = [item for item, disclosure in disclosures.items() if disclosure not in withheld]
        await self._store.database.run(self._store.tell, one.id, waiting, news)

    async def _matching(
        self, one: Subscription, asker: FhirRequester, waiting: QueuedEvent
    ) -> dict[str, bytes]:
        """Map the reference of each readable new resource that matches the filters to its ledger id."""
        source = self._sources[one.asked.topic]
        try:
            news = await source.news(asker, waiting.patient, waiting.about)
            queries = requests.queries(one.asked, self._base, self._clock_ms())
            if news and queries:
                # The scopes may have shrunk since the subscription was created.
                allowed = [query for query in queries if not requests.missing_scopes(query, asker)]
                chart = await source.chart(asker, waiting.patient)
                news = await filter_matching(chart, allowed, news) if allowed else []
        except Refused as refusal:
            if refusal.code not in DENIED:
                raise
            return {}
        return {f"{entry.type}/{entry.id}": about for entry, about in news}

    async def _notified(self, one: Subscription, waiting: QueuedEvent) -> dict[str, bytes]:
        return await self._store.database.query(self._store.notified, one.id, waiting.patient)

    async def sift(self, one: Subscription, asker: FhirRequester, waiting: QueuedEvent) -> None:
        """Dequeue an event only if it is certainly irrelevant to the subscriber. Raises the same errors as `look`."""
        source = self._sources[one.asked.topic]
        async with self._room:
            is_news = await source.may_be(asker, waiting.patient, waiting.about)
            if (
                not is_news
                and isinstance(source, Records)
                and (notified := await self._notified(one, waiting))
            ):
                is_news = await source.has_changes(waiting.patient, notified)
        if not is_news:
            await self._store.database.run(self._store.tell, one.id, waiting, [])

    async def standing(
        self, one: Subscription, asker: FhirRequester, events: Sequence[NumberedEvent]
    ) -> list[NumberedEvent]:
        """Return the events that the subscriber may still see. Raises the same errors as `look`."""
        source, found = self._sources[one.asked.topic], []
        disclosures = [_disclosure(event.patient, event.focus, event.about) for event in events]
        withheld = await self._gate.withheld(asker, disclosures)
        for event, disclosure in zip(events, disclosures, strict=True):
            if disclosure not in withheld and await source.stands(asker, event.patient, event.about):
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
            for event in (each for each in events if each.about != REMOVED):
                entry = await self._opened(one, asker, event)
                room -= 0 if entry is None else len(entry.body or encode(entry.resource))
                if entry is not None and room >= 0:
                    resources[event.focus] = entry
        now_ms = self._clock_ms()
        return encode(notifications.notification(one, kind, self._base, now_ms, events, content, resources))

    async def message(
        self, one: Subscription, asker: FhirRequester, events: Sequence[NumberedEvent]
    ) -> Message | None:
        """Return the notification of some events, or None if its resource is no longer readable.

        A plain R4 subscription has one event per notification. Raises the same errors as `look`.
        """
        asked, event = one.asked, events[0]
        if not asked.plain_type:
            return Message(await self.notification(one, asker, notifications.EVENTS, events))
        if not asked.payload:
            return Message(b"" if asked.channel == requests.HOOK else f"ping {one.id}".encode())
        if event.about == REMOVED:
            return Message(method="DELETE", path=event.focus)
        entry = await self._opened(one, asker, event)
        if entry is None or await self._gate.withheld(
            asker, [Disclosure(entry.type, event.patient, entry.record)]
        ):
            return None
        body, media_type = entry.body or encode(entry.resource), asked.payload
        if media_type in XML_TYPES:
            try:
                body = (await asyncio.to_thread(xml.xml_of, dict(entry.resource))).encode()
            except (KeyError, TypeError, AttributeError, ValueError):
                media_type = JSON  # A resource with elements that R4 does not define has no XML form.
        return Message(body, media_type, "PUT", event.focus)

    async def _opened(self, one: Subscription, asker: FhirRequester, event: NumberedEvent) -> Entry | None:
        try:
            chart = await self._sources[one.asked.topic].chart(asker, event.patient)
        except Refused as refusal:
            if refusal.code not in DENIED:
                raise
            return None
        kind, _, identifier = event.focus.partition("/")
        return chart.find(kind, identifier)


def _disclosure(patient: bytes, focus: str, about: bytes) -> Disclosure:
    """Describe an event to the gate. A subscriber must learn of a removal, also after an erasure or a denial."""
    kind = focus.partition("/")[0]
    return Disclosure(kind) if about == REMOVED else Disclosure(kind, patient, about)
