"""Queue ledger events, proposed consents and tasks for the subscriptions that they may concern.

Events are stored before the cursor advances. The subscriber's access is checked later, at the time of sending. Every
gateway follows the events, and the first to see an event queues it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from consilium.appkit.task_feed import TaskFeed
from consilium.client.events import fork_since
from consilium.client.rpc import Cursor, RpcClient
from consilium.client.rpc.results import EventAt
from consilium.database import DatabaseTransaction
from consilium.database.jobs import Follower, ItemId, for_each
from consilium.gateway.protocols.consent.drafts import Drafts, ProposalEntry
from consilium.gateway.protocols.subscriptions import requests, topics
from consilium.gateway.protocols.subscriptions.list_filters import ListFilters
from consilium.gateway.protocols.subscriptions.models import Subscription
from consilium.gateway.protocols.subscriptions.store import Store
from consilium.ledger.errors import Refused
from consilium.runtime.jobs import Periodic

START_TIMEOUT_S: Final = 10.0
SCAN_INTERVAL_S: Final = 1.0


class _Match(NamedTuple):
    subscription_ids: Sequence[str]
    patient: bytes
    ledger_id: bytes
    time_ms: int


class EventCollector:
    """Declares the jobs that follow the event sources. `on_queued` receives each subscription that gets an event."""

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
        self._block: tuple[int, Sequence[Subscription]] = (-1, ())
        """The height of the last event, and the subscriptions that were active then."""
        self._unannounced_ids: set[str] = set()
        self._may_have_failures = True
        self.events_job = Follower[_Match](
            name="subscriptions.events",
            database=self._database,
            rpc=rpc,
            clock_ms=clock_ms,
            kinds=topics.KINDS,
            prepare=self._prepare,
            load_bookmark=lambda _: store.bookmark(),
            save_bookmark=store.save_bookmark,
            find=self._match,
            apply=self._queue,
            patient_of=topics.patient_of,
            order_by=topics.patient_of,
            on_applied=self._announce,
        )
        self.scan_job = Periodic("subscriptions.tasks", SCAN_INTERVAL_S, self._scan_if_subscribed)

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
            for application in self._feeds:
                await self._scan_tasks(application)
        try:
            return await self._after_tip()
        except Refused as refusal:
            raise Refused("gateway.unreachable", str(refusal)) from None

    async def _after_tip(self) -> Cursor:
        return Cursor(int((await self._rpc.status())["height"]) + 1, -1)

    # --- the ledger ---

    async def _prepare(self) -> None:
        """Rewind the subscriptions after a quorum recovery, and skip the past events if there is no subscription."""
        if fork := await fork_since(self._rpc, await self._database.query(self._store.generation)):
            await self._database.run(self._store.rewind, fork)
        await self._database.run(self._store.start, await self._after_tip())
        self._block = (-1, ())
        self._started.set()

    async def _match(self, entry: EventAt) -> _Match | None:
        if (concern := topics.concerns(entry.event)) is None:
            return None
        if entry.cursor.height != self._block[0]:  # A new subscription starts with a later block.
            self._block = entry.cursor.height, await self._active_subscriptions()
        (topic_urls, patient, ledger_id), subscriptions = concern, self._block[1]
        matching_ids = set(await self._matching_ids(subscriptions, topic_urls, patient, entry.cursor))
        candidates = [subscription for subscription in subscriptions if subscription.id in matching_ids]
        subscription_ids = await self._list_filters.covering(candidates, patient, entry.event.time_ms)
        return _Match(subscription_ids, patient, ledger_id, entry.event.time_ms) if subscription_ids else None

    def _queue(self, transaction: DatabaseTransaction, match: _Match) -> None:
        self._store.queue_event(transaction, *match)
        self._unannounced_ids.update(match.subscription_ids)

    def _announce(self) -> None:
        while self._unannounced_ids:
            self._on_queued(self._unannounced_ids.pop())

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
                # A consent belongs to one account, but any other filter and a launch name the person.
                elif subscription.asked.topic != topics.CONSENT.url:
                    accounts = accounts or await self._list_filters.accounts_of(patient)
                    if not covered_patients.isdisjoint(accounts):
                        subscription_ids.append(subscription.id)
        return subscription_ids

    # --- proposed consents and tasks ---

    async def _scan_if_subscribed(self) -> None:
        subscribed_topics = {subscription.asked.topic for subscription in await self._active_subscriptions()}
        scans: dict[str, Callable[[], Awaitable[None]]] = {}
        if topics.CONSENT.url in subscribed_topics:
            scans["proposed consents"] = self.scan
        if topics.TASK.url in subscribed_topics:
            scans |= {application: partial(self._scan_tasks, application) for application in self._feeds}
        if scans or self._may_have_failures:
            self._may_have_failures = True
            await for_each(
                self._database,
                self.scan_job.name,
                scans,
                lambda source: scans[source](),
                identify=ItemId,
                clock_ms=self._clock_ms,
            )
            self._may_have_failures = bool(scans)

    async def _scan_tasks(self, application: str) -> None:
        """Queue events for the tasks that an application has published since the last scan."""
        topic_urls = frozenset({topics.TASK.url})
        last_position = await self._database.query(self._store.last_task, application)
        while tasks := await self._feeds[application].after(self._database, last_position):
            active_subscriptions = await self._active_subscriptions()
            task_recipients = [
                (task, await self._matching_ids(active_subscriptions, topic_urls, task.patient, None))
                for task in tasks
            ]
            await self._database.run(self._store.queue_tasks, application, task_recipients, self._clock_ms())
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
