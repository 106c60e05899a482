"""Turn queued events into notifications, checking the subscriber's access as if they had made the request now."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from consilium.appkit.policy.operations import OperationClass
from consilium.formats.fhir import xml
from consilium.formats.terminology import MEDICATIONS
from consilium.gateway.protocols.rest.responses import JSON, XML_TYPES, encode
from consilium.gateway.protocols.subscriptions import notifications, requests
from consilium.gateway.protocols.subscriptions.models import (
    REMOVED,
    Message,
    NumberedEvent,
    QueuedEvent,
    Subscription,
)
from consilium.gateway.protocols.subscriptions.sources import DENIED, Records, Source, filter_matching
from consilium.gateway.protocols.subscriptions.store import Store
from consilium.gateway.protocols.subscriptions.topics import TOPICS
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.charts.medication_states import with_states_of_person
from consilium.gateway.shared.charts.merged import as_one_chart, other_accounts
from consilium.gateway.shared.charts.polling import REQUEST_KEY
from consilium.gateway.shared.core.purpose import REASON_CHARS_MAX
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.core.subscribers import automated_requester
from consilium.gateway.shared.gate.disclosures import Disclosure
from consilium.gateway.shared.gate.gate import Gate
from consilium.ledger.errors import Refused

CONCURRENT_CHECKS_MAX: Final = 8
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
        self._check_slots = asyncio.Semaphore(CONCURRENT_CHECKS_MAX)

    async def requester_for(self, subscription: Subscription, requester: FhirRequester) -> FhirRequester:
        """Return a reauthorised subscriber with the subscription's purpose and patient, and their present roles."""
        requester = replace(requester, subscription_reason=self.reason_of(subscription))
        requester = await self._gate.with_roles(automated_requester(requester, subscription.who))
        if requester.patient is None:
            return requester
        # An outage must raise its error here, because an event of an account that the launch lacks is dropped.
        accounts = await other_accounts(self._gate, requester, requester.patient)
        return replace(requester, other_accounts=frozenset(accounts))

    def reason_of(self, subscription: Subscription) -> str:
        """Return the reason for a subscription's reads in strict mode, or else an empty string.

        Nobody can ask a subscriber for a reason when a result arrives. A subscription that predates strict mode may
        have none, and then has its topic's name.
        """
        if self._gate.reasons is None:
            return ""
        settings = subscription.asked
        return (settings.reason.strip() or requests.topic_name(TOPICS[settings.topic]))[:REASON_CHARS_MAX]

    async def process(
        self, subscription: Subscription, requester: FhirRequester, queued_event: QueuedEvent
    ) -> None:
        """Dequeue an event, and create a numbered event for each of its resources that the subscriber may see.

        A change to a resource that the subscriber was already notified of is reported even if it no longer matches the
        filters. If access cannot be determined, this raises Refused and the event stays queued.
        """
        if not requester.access.allows(OperationClass.SUBSCRIBE):  # Opening the chart would log a read.
            await self._store.database.run(self._store.number_event, subscription.id, queued_event, [])
            return
        source = self._sources[subscription.asked.topic]
        # Each event is checked once, so repeated `$events` requests must not count as polling.
        context_token = REQUEST_KEY.set("")
        try:
            async with self._check_slots:
                records_by_focus = await self._matching(subscription, requester, queued_event)
                if isinstance(source, Records) and (
                    notified_records := await self._notified_records(subscription, queued_event)
                ):
                    records_by_focus = {
                        focus: record_id
                        for focus, record_id in records_by_focus.items()
                        if notified_records.get(focus) != record_id
                    }
                    records_by_focus = (
                        await source.changes(requester, queued_event.patient, notified_records)
                        | records_by_focus
                    )
        finally:
            REQUEST_KEY.reset(context_token)
        disclosures = {
            focus_and_record: _disclosure(queued_event.patient, *focus_and_record)
            for focus_and_record in records_by_focus.items()
        }
        withheld_disclosures = await self._gate.withheld(requester, disclosures.values())
        visible_resources = [
            focus_and_record
            for focus_and_record, disclosure in disclosures.items()
            if disclosure not in withheld_disclosures
        ]
        await self._store.database.run(
            self._store.number_event, subscription.id, queued_event, visible_resources
        )

    async def _under_named_account(
        self, subscription: Subscription, requester: FhirRequester, chart: OpenChart
    ) -> OpenChart:
        """Make a chart refer to the account by which a subscription's filters name the same person."""
        named_accounts = requests.patients(subscription.asked, subscription.who.patient, self._base)
        if named_accounts is not None and chart.patient not in named_accounts:
            for account in await other_accounts(self._gate, requester, chart.patient):
                if account in named_accounts:
                    return await as_one_chart([OpenChart(account, [], 0), chart])
        return chart

    async def _matching(
        self, subscription: Subscription, requester: FhirRequester, queued_event: QueuedEvent
    ) -> dict[str, bytes]:
        """Map the reference of each readable new resource that matches the filters to its ledger id."""
        source = self._sources[subscription.asked.topic]
        try:
            new_resources = await source.news(requester, queued_event.patient, queued_event.ledger_id)
            queries = requests.queries(subscription.asked, self._base, self._clock_ms())
            if new_resources and queries:
                # The scopes may have shrunk since the subscription was created.
                allowed_queries = [
                    query for query in queries if not requests.missing_scopes(query, requester)
                ]
                chart = await source.chart(requester, queued_event.patient)
                if any(entry.type in MEDICATIONS for entry, _ in new_resources):
                    chart = await with_states_of_person(
                        source.chart, self._gate, requester, chart, self._clock_ms()
                    )
                chart = await self._under_named_account(subscription, requester, chart)
                new_resources = (
                    await filter_matching(chart, allowed_queries, new_resources) if allowed_queries else []
                )
        except Refused as refusal:
            if refusal.code not in DENIED:
                raise
            return {}
        return {f"{entry.type}/{entry.id}": ledger_id for entry, ledger_id in new_resources}

    async def _notified_records(
        self, subscription: Subscription, queued_event: QueuedEvent
    ) -> dict[str, bytes]:
        return await self._store.database.query(self._store.notified, subscription.id, queued_event.patient)

    async def drop_if_irrelevant(
        self, subscription: Subscription, requester: FhirRequester, queued_event: QueuedEvent
    ) -> None:
        """Dequeue an event only if it is certainly irrelevant to the subscriber. Raises the same errors as
        `process`.
        """
        source = self._sources[subscription.asked.topic]
        async with self._check_slots:
            is_relevant = await source.may_be(requester, queued_event.patient, queued_event.ledger_id)
            if (
                not is_relevant
                and isinstance(source, Records)
                and (notified_records := await self._notified_records(subscription, queued_event))
            ):
                is_relevant = await source.has_changes(queued_event.patient, notified_records)
        if not is_relevant:
            await self._store.database.run(self._store.number_event, subscription.id, queued_event, [])

    async def visible_events(
        self, subscription: Subscription, requester: FhirRequester, events: Sequence[NumberedEvent]
    ) -> list[NumberedEvent]:
        """Return the events that the subscriber may still see. Raises the same errors as `process`."""
        if not requester.access.allows(OperationClass.SUBSCRIBE):
            return []
        source, allowed_events = self._sources[subscription.asked.topic], []
        disclosures = [_disclosure(event.patient, event.focus, event.ledger_id) for event in events]
        withheld_disclosures = await self._gate.withheld(requester, disclosures)
        for event, disclosure in zip(events, disclosures, strict=True):
            if disclosure not in withheld_disclosures and await source.stands(
                requester, event.patient, event.ledger_id
            ):
                allowed_events.append(event)
        return allowed_events

    async def notification(
        self,
        subscription: Subscription,
        requester: FhirRequester | None,
        notification_type: str,
        events: Sequence[NumberedEvent] = (),
        content_mode: str = "",
    ) -> bytes:
        """Encode a notification, including the currently readable resources if requested.

        Raises the same errors as `process`.
        """
        content_mode, remaining_bytes = content_mode or subscription.asked.content, NOTIFICATION_BYTES_MAX
        resources: dict[str, Entry] = {}
        if content_mode == requests.FULL and requester is not None:
            for event in (numbered_event for numbered_event in events if numbered_event.ledger_id != REMOVED):
                entry = await self._read_focus(subscription, requester, event)
                remaining_bytes -= 0 if entry is None else len(entry.body or encode(entry.resource))
                if entry is not None and remaining_bytes >= 0:
                    resources[event.focus] = entry
        now_ms = self._clock_ms()
        return encode(
            notifications.notification(
                subscription, notification_type, self._base, now_ms, events, content_mode, resources
            )
        )

    async def message(
        self, subscription: Subscription, requester: FhirRequester, events: Sequence[NumberedEvent]
    ) -> Message | None:
        """Return the notification for some events, or None if its resource is no longer readable.

        A plain R4 subscription has one event per notification. Raises the same errors as `process`.
        """
        settings, event = subscription.asked, events[0]
        if not settings.plain_type:
            return Message(await self.notification(subscription, requester, notifications.EVENTS, events))
        if not settings.payload:
            return Message(b"" if settings.channel == requests.HOOK else f"ping {subscription.id}".encode())
        if event.ledger_id == REMOVED:
            return Message(method="DELETE", path=event.focus)
        entry = await self._read_focus(subscription, requester, event)
        if entry is None or await self._gate.withheld(
            requester, [Disclosure(entry.type, event.patient, entry.record)]
        ):
            return None
        body, media_type = entry.body or encode(entry.resource), settings.payload
        if media_type in XML_TYPES:
            try:
                body = (await asyncio.to_thread(xml.xml_of, dict(entry.resource))).encode()
            except KeyError, TypeError, AttributeError, ValueError:
                media_type = JSON  # A resource with elements that R4 does not define has no XML form.
        return Message(body, media_type, "PUT", event.focus)

    async def _read_focus(
        self, subscription: Subscription, requester: FhirRequester, event: NumberedEvent
    ) -> Entry | None:
        source = self._sources[subscription.asked.topic]
        try:
            chart = await source.chart(requester, event.patient)
        except Refused as refusal:
            if refusal.code not in DENIED:
                raise
            return None
        resource_type, _, resource_id = event.focus.partition("/")
        if resource_type in MEDICATIONS:
            chart = await with_states_of_person(source.chart, self._gate, requester, chart, self._clock_ms())
        return (await self._under_named_account(subscription, requester, chart)).find(
            resource_type, resource_id
        )


def _disclosure(patient: bytes, focus: str, ledger_id: bytes) -> Disclosure:
    """Return the description of an event's resource that the authorization gate checks before a notification is sent.

    For a removed resource, the description names no patient, because the subscriber must learn of the removal even
    after an erasure or a denial.
    """
    resource_type = focus.partition("/")[0]
    return (
        Disclosure(resource_type) if ledger_id == REMOVED else Disclosure(resource_type, patient, ledger_id)
    )
