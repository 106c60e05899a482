"""Queue ledger events, proposed consents and tasks for the subscriptions that they may concern.

Events are stored before the cursor advances. The subscriber's access is checked later, at the time of sending. Every
gateway follows the events, and the first to see an event queues it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

import structlog

from consilium.appkit.task_feed import TaskFeed
from consilium.client.events import EventCursor, fork_since
from consilium.client.rpc import Cursor, RpcClient
from consilium.client.rpc.results import EventAt
from consilium.gateway.consent.drafts import Drafts, ProposalEntry
from consilium.gateway.shared.bookmarked_events import CURSOR_SAVE_INTERVAL
from consilium.gateway.shared.upkeep import upkeep
from consilium.gateway.subscriptions import requests, topics
from consilium.gateway.subscriptions.list_filters import ListFilters
from consilium.gateway.subscriptions.models import Subscription
from consilium.gateway.subscriptions.store import Store
from consilium.ledger.errors import Refused
from consilium.runtime.periodic import Failure, Tolerance, periodically

RECONNECT_DELAY_S: Final = 1.0
START_TIMEOUT_S: Final = 10.0
SCAN_INTERVAL_S: Final = 1.0

_log = structlog.get_logger("gateway")


class EventCollector:
    """Follows the event sources. `on_queued` is called with the id of each subscription that gets a queued event."""

    def __init__(
        self,
        rpc: RpcClient,
        store: Store,
        drafts: Drafts,
        clock_ms: Callable[[], int],
        on_queued: Callable[[str], None],
        base: str = "",
        feeds: Mapping[str, TaskFeed] | None = None,
        *,
        list_filters: ListFilters,
    ) -> None:
        self._list_filters = list_filters
        self._feeds = feeds or {}
        self._rpc = rpc
        self._store = store
        self._database = store.database
        self._drafts = drafts
        self._clock_ms = clock_ms
        self._on_queued = on_queued
        self._base = base
        self._started = asyncio.Event()
        self._scan_lock = asyncio.Lock()

    async def position(self, topic: str = "") -> Cursor:
        """Return the cursor after the newest block, at which a new subscription to a topic starts.

        Raises `gateway.unreachable`.
        """
        try:
            async with asyncio.timeout(START_TIMEOUT_S):
                await self._started.wait()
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
            group.create_task(upkeep(SCAN_INTERVAL_S, self._scan_if_subscribed))

    # --- the ledger ---

    async def _follow(self) -> None:
        is_outage_logged = False

        async def listen() -> None:
            nonlocal is_outage_logged
            if fork := await fork_since(self._rpc, await self._database.query(self._store.generation)):
                await self._database.run(self._store.rewind, fork)
            start_cursor = await self._database.run(self._store.start, await self._after_tip())
            cursor = EventCursor(self._rpc, topics.KINDS, after=start_cursor)
            self._started.set()
            skipped_count, height, active_subscriptions = 0, -1, list[Subscription]()
            async for ledger_event in cursor.follow():
                is_outage_logged = False
                if ledger_event.cursor.height != height:  # A new subscription starts with a later block.
                    height, active_subscriptions = (
                        ledger_event.cursor.height,
                        await self._active_subscriptions(),
                    )
                skipped_count = await self._queue_event(ledger_event, active_subscriptions, skipped_count)

        def report(failure: Failure) -> None:
            nonlocal is_outage_logged
            if not is_outage_logged:
                _log.warning("gateway.news_not_heard", code=failure.error.code, detail=failure.error.detail)
            is_outage_logged = True

        await periodically(RECONNECT_DELAY_S, listen, tolerance=Tolerance((Refused,), report))

    async def _queue_event(
        self, ledger_event: EventAt, active_subscriptions: Sequence[Subscription], skipped_count: int
    ) -> int:
        """Queue an event. Return the number of irrelevant events since the cursor was last saved."""
        topic_match = topics.concerns(ledger_event.event)
        subscription_ids: list[str] = []
        if topic_match is not None:
            topic_urls, patient, _ = topic_match
            matching_ids = set(
                await self._matching_ids(active_subscriptions, topic_urls, patient, ledger_event.cursor)
            )
            candidates = [
                subscription for subscription in active_subscriptions if subscription.id in matching_ids
            ]
            subscription_ids = await self._list_filters.covering(
                candidates, patient, ledger_event.event.time_ms
            )
        if not subscription_ids and skipped_count < CURSOR_SAVE_INTERVAL:
            return skipped_count + 1
        patient, ledger_id = (b"", b"") if topic_match is None else topic_match[1:]
        await self._database.run(
            self._store.queue_event,
            ledger_event.cursor,
            subscription_ids,
            patient,
            ledger_id,
            ledger_event.event.time_ms,
        )
        for subscription_id in subscription_ids:
            self._on_queued(subscription_id)
        return 0

    async def _active_subscriptions(self) -> list[Subscription]:
        return [subscription for _, subscription in (await self._database.query(self._store.active)).values()]

    async def _matching_ids(
        self,
        active_subscriptions: Iterable[Subscription],
        topic_urls: frozenset[str],
        patient: bytes,
        cursor: Cursor | None,
    ) -> list[str]:
        """Return the ids of the active subscriptions whose topic and patients match an event."""
        subscription_ids, accounts = [], set[bytes]()
        for subscription in active_subscriptions:
            is_new = cursor is None or Cursor.parse(subscription.since) < cursor
            if subscription.asked.topic in topic_urls and is_new:
                covered_patients = requests.patients(subscription.asked, subscription.who.patient, self._base)
                if covered_patients is None or patient in covered_patients:
                    subscription_ids.append(subscription.id)
                # A consent and a launch belong to one account, but any other filter names the person.
                elif subscription.who.patient is None and subscription.asked.topic != topics.CONSENT.url:
                    accounts = accounts or await self._list_filters.accounts_of(patient)
                    if not covered_patients.isdisjoint(accounts):
                        subscription_ids.append(subscription.id)
        return subscription_ids

    # --- proposed consents and tasks ---

    async def _scan_if_subscribed(self) -> None:
        subscribed_topics = {subscription.asked.topic for subscription in await self._active_subscriptions()}
        if topics.CONSENT.url in subscribed_topics:
            await self.scan()
        if topics.TASK.url in subscribed_topics:
            await self._scan_tasks()

    async def _scan_tasks(self) -> None:
        """Queue events for the tasks that applications have published since the last scan."""
        topic_urls = frozenset({topics.TASK.url})
        for application, feed in self._feeds.items():
            last_position = await self._database.query(self._store.last_task, application)
            while tasks := await feed.after(self._database, last_position):
                active_subscriptions = await self._active_subscriptions()
                task_recipients = [
                    (task, await self._matching_ids(active_subscriptions, topic_urls, task.patient, None))
                    for task in tasks
                ]
                await self._database.run(
                    self._store.queue_tasks, application, task_recipients, self._clock_ms()
                )
                for notified_id in {
                    subscription_id
                    for _, subscription_ids in task_recipients
                    for subscription_id in subscription_ids
                }:
                    self._on_queued(notified_id)
                last_position = tasks[-1].position

    async def scan(self) -> None:
        """Queue events for the consents proposed since the last scan."""
        async with self._scan_lock:
            last_position = await self._database.query(self._store.last_proposal)
            while proposed_consents := await self._database.query(self._drafts.after, last_position):
                active_subscriptions = await self._active_subscriptions()
                topic_urls = frozenset({topics.CONSENT.url})
                ids_per_proposal = [
                    await self._matching_ids(active_subscriptions, topic_urls, proposed_consent.patient, None)
                    for proposed_consent in proposed_consents
                ]
                await self._database.run(self._queue_proposals, proposed_consents, ids_per_proposal)
                for subscription_id in set().union(*ids_per_proposal):
                    self._on_queued(subscription_id)
                last_position = proposed_consents[-1].position

    def _queue_proposals(
        self, proposed_consents: list[ProposalEntry], ids_per_proposal: list[list[str]]
    ) -> None:
        with self._database.write():
            for proposed_consent, subscription_ids in zip(proposed_consents, ids_per_proposal, strict=True):
                self._store.queue_proposal(
                    proposed_consent.position,
                    proposed_consent.id,
                    subscription_ids,
                    proposed_consent.patient,
                    self._clock_ms(),
                )
