"""Deliver each subscription's notifications in order, retrying with exponential backoff.

After TRIES_MAX consecutive failures, the subscription's status becomes `error`. When its owner restarts it,
delivery resumes with the first undelivered event.

The gateway that holds the lease calls the webhooks. A WebSocket is served by the gateway to which it is connected.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol
from urllib.parse import urlsplit

import sqlalchemy as sa
import structlog

from consilium.database.jobs import failed_items
from consilium.database.jobs.failed_items import JobItem
from consilium.database.leases import Lease
from consilium.gateway.protocols.audit.events import EXPORT, Activity
from consilium.gateway.protocols.audit.trail import AuditTrail
from consilium.gateway.protocols.subscriptions import notifications
from consilium.gateway.protocols.subscriptions.event_evaluator import EventEvaluator
from consilium.gateway.protocols.subscriptions.models import (
    ACTIVE,
    ERROR,
    OFF,
    REQUESTED,
    Message,
    NumberedEvent,
    Subscription,
)
from consilium.gateway.protocols.subscriptions.requests import HOOK, SubscriptionSettings
from consilium.gateway.protocols.subscriptions.store import Store
from consilium.gateway.shared.core.subscribers import Subscribers
from consilium.gateway.shared.state import schema as shared_schema
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s
from consilium.runtime.jobs import JobProgress
from consilium.runtime.periodic import until_next_round_s
from consilium.runtime.retry import Retry

BACKOFF: Final = Retry(first_s=1.0, max_s=3_600.0)
TRIES_MAX: Final = 16
"""These attempts span about five hours."""
OUTAGE_RETRY_S: Final = 1.0
"""The initial retry delay while the ledger is unavailable. It doubles each time."""
ACCESS_CHECK_INTERVAL_S: Final = 60.0
"""How often an idle subscriber's authorisation is checked."""
POLL_S: Final = 0.5
"""How often the sender looks for the changes and events that other gateways have stored."""
UNSUBSCRIBED_POLL_S: Final = 2.0
"""That interval while there is no subscription. The gateway that stores the first one polls immediately."""
RELEASE_TIMEOUT_S: Final = 2.0
LEASE: Final = "webhooks"
ACCESS_ENDED_MESSAGE: Final = (
    "The subscriber is no longer authorised: they logged out, or the application was unregistered."
)

_log = structlog.get_logger("gateway")


class Channels(Protocol):
    """The delivery channels: webhooks and WebSockets."""

    def is_open(self, subscription: Subscription) -> bool:
        """Return whether the subscription's channel can receive notifications."""
        ...

    async def post(self, subscription: Subscription, message: Message) -> str:
        """Send a notification. Return an empty string on success, or else the reason for the failure."""
        ...


@dataclass(slots=True)
class _Signals:
    """Wake-up events: `queued` is set when an event is queued, and `changed` when the subscription is modified."""

    queued: asyncio.Event = field(default_factory=asyncio.Event)
    changed: asyncio.Event = field(default_factory=asyncio.Event)


@dataclass(slots=True)
class _DeliveryState:
    """One subscription's delivery state: consecutive failures and last success."""

    signals: _Signals
    settings: SubscriptionSettings | None = None
    failures: int = 0
    sent_s: float = field(default_factory=monotonic_s)
    may_have_failed: bool = True
    retry_delay_s: float = OUTAGE_RETRY_S
    checked_position: int = 0
    """The queue position up to which irrelevant events were removed."""

    def until_heartbeat_s(self, heartbeat_s: int) -> float:
        """Return the seconds until the next heartbeat is due."""
        return self.sent_s + heartbeat_s - monotonic_s() if heartbeat_s else ACCESS_CHECK_INTERVAL_S


class NotificationSender:
    """The job that runs one delivery task for each active subscription that this gateway is responsible for.

    Its item is a subscription, because the events keep their order. A failed one is retried within a minute.
    """

    name: Final = "subscriptions.delivery"
    is_critical: Final = False

    def __init__(
        self,
        store: Store,
        evaluator: EventEvaluator,
        subscribers: Subscribers,
        channels: Channels,
        clock_ms: Callable[[], int],
        audit: AuditTrail | None = None,
    ) -> None:
        self._audit = audit
        self._store = store
        self._evaluator = evaluator
        self._subscribers = subscribers
        self._channels = channels
        self._clock_ms = clock_ms
        self._signals_by_id: dict[str, _Signals] = {}
        self._poll_requested = asyncio.Event()
        self._database = store.database
        store.database.prepare(shared_schema.SCHEMA)
        self._lease = Lease(store.database, shared_schema.JOB_LEASES, LEASE)
        store.database.prepare(failed_items.SCHEMA)
        self._progress = JobProgress(self.name)
        self._revisions: dict[str, int] = {}
        self._has_polled = False
        self._position = 0

    def notify_queued(self, subscription_id: str) -> None:
        """Wake a subscription's task because an event was queued."""
        if (signals := self._signals_by_id.get(subscription_id)) is not None:
            signals.queued.set()

    def changed(self, subscription_id: str) -> None:
        """Signal that a subscription was created, modified or deleted."""
        if (signals := self._signals_by_id.get(subscription_id)) is not None:
            signals.changed.set()
            signals.queued.set()
        self._poll_requested.set()

    async def run(self, progress: JobProgress) -> None:
        """Start and run the delivery tasks until cancelled."""
        self._progress = progress
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    self._poll_requested.clear()
                    try:
                        for subscription_id in await self._poll():
                            signals = self._signals_by_id[subscription_id] = _Signals()
                            group.create_task(
                                self._serve(subscription_id, signals), name="gateway.subscription"
                            )
                        progress.note_success()
                    except Refused as refusal:
                        progress.note_failure(refusal)
                    interval_s = UNSUBSCRIBED_POLL_S if self._has_polled and not self._revisions else POLL_S
                    await _wait_for(self._poll_requested, until_next_round_s(interval_s))
        finally:
            self._signals_by_id.clear()
            with contextlib.suppress(Refused, TimeoutError):  # Otherwise the lease expires.
                async with asyncio.timeout(RELEASE_TIMEOUT_S):
                    await self._database.run(self._lease.release)

    async def _poll(self) -> list[str]:
        """Renew the lease and wake the tasks that have work. Return the subscriptions that need a task."""
        active_by_id = await self._database.query(self._store.active)
        revisions = {subscription_id: revision for subscription_id, (revision, _) in active_by_id.items()}
        for subscription_id, signals in self._signals_by_id.items():
            if revisions.get(subscription_id) != self._revisions.get(subscription_id):
                signals.changed.set()
                signals.queued.set()
        if not self._has_polled or self._revisions.keys() - revisions.keys():
            await self._database.run(self._forget_ended, revisions)
        self._revisions, self._has_polled = revisions, True
        if not active_by_id:
            return []
        had_lease = self._lease.is_held
        await self._database.run(self._lease.renew)
        if self._lease.is_held and not had_lease:  # The previous holder may have left undelivered events.
            for subscription_id in self._signals_by_id:
                self.changed(subscription_id)
        for subscription_id, position in (
            await self._database.query(self._store.queued_after, self._position)
        ).items():
            self._position = max(self._position, position)
            self.notify_queued(subscription_id)
        return [
            subscription.id
            for _, subscription in active_by_id.values()
            if subscription.id not in self._signals_by_id and self._is_responsible(subscription)
        ]

    def _is_responsible(self, subscription: Subscription) -> bool:
        """Return whether this gateway serves a subscription.

        The lease holder also serves the WebSocket subscriptions that have no connection.
        """
        return self._lease.is_held or (
            subscription.asked.channel != HOOK and self._channels.is_open(subscription)
        )

    async def _serve(self, subscription_id: str, signals: _Signals) -> None:
        try:
            state = _DeliveryState(signals)
            is_served = True
            while is_served:
                signals.queued.clear()
                signals.changed.clear()
                try:
                    subscription = await self._database.query(self._store.find, subscription_id)
                    if (
                        subscription is None
                        or subscription.status == OFF
                        or not self._is_responsible(subscription)
                    ):
                        is_served = False
                    else:
                        await self._step(subscription, state)
                        if state.may_have_failed:
                            await self._database.run(self._store_outcome, subscription_id, None)
                            state.may_have_failed = False
                except Exception as error:  # noqa: BLE001 - It is stored, and the other subscriptions continue.
                    self._progress.note_item_failure(error)
                    state.may_have_failed = True
                    with contextlib.suppress(Refused):  # The database may be the cause.
                        await self._database.run(self._store_outcome, subscription_id, error)
                    state.retry_delay_s = min(ACCESS_CHECK_INTERVAL_S, 2 * state.retry_delay_s)
                    await _wait_for(signals.changed, state.retry_delay_s)
        finally:
            del self._signals_by_id[subscription_id]
            self._poll_requested.set()  # The subscription may have been reactivated meanwhile.

    def _store_outcome(self, subscription_id: str, error: Exception | None) -> None:
        """Store a failure without its message, because no patient's erasure would delete that."""
        item = self._item_for(subscription_id)
        with self._database.write() as transaction:
            if error is None:
                failed_items.finish(transaction, item)
            else:
                message = f"Subscription/{subscription_id}"
                failed_items.record(transaction, item, error, self._clock_ms(), message=message)

    def _forget_ended(self, active_ids: Collection[str]) -> None:
        active_keys = {self._item_for(subscription_id).key for subscription_id in active_ids}
        stored_keys = sa.select(failed_items.ITEMS.c.item).where(failed_items.ITEMS.c.job == self.name)
        with self._database.write() as transaction:
            for key in set(transaction.execute(stored_keys).scalars()) - active_keys:
                failed_items.finish(transaction, JobItem(self.name, key))

    def _item_for(self, subscription_id: str) -> JobItem:
        return JobItem(self.name, self._database.lookup("jobs.subscription", subscription_id))

    async def _step(self, subscription: Subscription, state: _DeliveryState) -> None:
        """Send one notification, or wait for one. Raises Refused if the ledger or the database is unavailable."""
        if subscription.asked.end_ms is not None and subscription.asked.end_ms <= self._clock_ms():
            await self._set_status(subscription, OFF, "The subscription has reached its end time.")
        elif not await self._subscribers.is_authorised(subscription.who):
            await self._set_status(subscription, OFF, ACCESS_ENDED_MESSAGE)
        elif subscription.status == ERROR or not self._channels.is_open(subscription):
            await self._pause(subscription, state, ACCESS_CHECK_INTERVAL_S)
        elif subscription.status == REQUESTED:
            body = await self._evaluator.notification(subscription, None, notifications.HANDSHAKE)
            if await self._send(subscription, state, Message(body)):
                await self._set_status(subscription, ACTIVE)
        else:
            await self._deliver_next(subscription, state)

    async def _deliver_next(self, subscription: Subscription, state: _DeliveryState) -> None:
        """Resend undelivered events, or else process the next queued event, or else send a heartbeat if one is due."""
        limit = subscription.asked.events_at_once
        events = await self._database.query(self._store.unsent, subscription.id, limit)
        queued_event = (
            None if events else await self._database.query(self._store.next_queued, subscription.id)
        )
        if not events and queued_event is None:
            until_heartbeat_s = state.until_heartbeat_s(subscription.asked.heartbeat_s)
            if until_heartbeat_s > 0:
                await _wait_for(state.signals.queued, min(ACCESS_CHECK_INTERVAL_S, until_heartbeat_s))
            else:
                body = await self._evaluator.notification(subscription, None, notifications.HEARTBEAT)
                await self._send(subscription, state, Message(body))
            return
        requester = await self._subscribers.reauthorise(subscription.who)
        if requester is None:
            await self._set_status(subscription, OFF, ACCESS_ENDED_MESSAGE)
            return
        requester = await self._evaluator.requester_for(subscription, requester)
        if queued_event is not None:
            await self._evaluator.process(subscription, requester, queued_event)
            events = await self._database.query(self._store.unsent, subscription.id, limit)
        else:
            unsent_events, events = (
                events,
                await self._evaluator.visible_events(subscription, requester, events),
            )
            if hidden_numbers := [event.number for event in unsent_events if event not in events]:
                await self._database.run(self._store.forget, subscription.id, hidden_numbers)
        refreshed_subscription = await self._database.query(
            self._store.find, subscription.id
        )  # This has the new event count.
        if events and refreshed_subscription is not None:
            events = events[: refreshed_subscription.asked.events_at_once]
            message = await self._evaluator.message(refreshed_subscription, requester, events)
            if message is None or await self._send(refreshed_subscription, state, message, events):
                await self._database.run(
                    self._store.mark_sent, subscription.id, [event.number for event in events]
                )

    async def _send(
        self,
        subscription: Subscription,
        state: _DeliveryState,
        message: Message,
        events: Sequence[NumberedEvent] = (),
    ) -> bool:
        """Post a notification and return whether it was delivered.

        On failure, back off or set the status to `error`.
        """
        state.retry_delay_s = OUTAGE_RETRY_S
        if subscription.asked != state.settings:
            state.settings, state.failures = subscription.asked, 0
        if not self._is_responsible(subscription):
            return False
        failure = await self._channels.post(subscription, message)
        if events and self._audit is not None:  # A failed attempt may have reached the recipient too.
            activity = _activity(subscription, events, is_delivered=not failure)
            await self._audit.record(activity._replace(reason=self._evaluator.reason_of(subscription)))
        if not failure:
            state.failures, state.sent_s = 0, monotonic_s()
            return True
        if not self._channels.is_open(subscription):  # The WebSocket has disconnected.
            return False
        state.failures += 1
        if state.failures >= TRIES_MAX:
            _log.warning("gateway.hook_failed", subscription=subscription.id, detail=failure)
            await self._set_status(subscription, ERROR, failure)
            state.failures = 0
        else:
            if state.failures == 1:
                _log.info("gateway.hook_tried_again", subscription=subscription.id, detail=failure)
            await self._pause(subscription, state, BACKOFF.delay_s(state.failures))
        return False

    async def _pause(self, subscription: Subscription, state: _DeliveryState, timeout_s: float) -> None:
        """Wait up to `timeout_s` or until the subscription changes.

        Irrelevant events are dequeued meanwhile, so that they do not fill the queue while the webhook is down.
        """
        signals, end_s = state.signals, monotonic_s() + timeout_s
        with contextlib.suppress(Refused):
            requester = None
            while not signals.changed.is_set() and monotonic_s() < end_s:
                signals.queued.clear()
                queued_event = await self._database.query(
                    self._store.next_queued, subscription.id, state.checked_position
                )
                if queued_event is None:
                    await _wait_for(signals.queued, end_s - monotonic_s())
                    continue
                requester = requester or await self._subscribers.reauthorise(subscription.who)
                if requester is None:
                    break
                await self._evaluator.drop_if_irrelevant(
                    subscription, await self._evaluator.requester_for(subscription, requester), queued_event
                )
                state.checked_position = queued_event.position
        await _wait_for(signals.changed, end_s - monotonic_s())

    async def _set_status(self, subscription: Subscription, status: str, reason: str = "") -> None:
        await self._database.run(self._store.set_status, subscription, status, reason)


def _activity(subscription: Subscription, events: Sequence[NumberedEvent], *, is_delivered: bool) -> Activity:
    """Return the audit event for a delivery attempt. It names only the webhook's host, because the path may be
    secret.
    """
    return Activity(
        EXPORT,
        f"Subscription/{subscription.id} {subscription.asked.channel} {'delivered' if is_delivered else 'failed'}",
        "0" if is_delivered else "8",
        system=subscription.who.client,
        address=urlsplit(subscription.asked.endpoint).hostname or "",
        person=subscription.who.practitioner,
        patients=[event.patient for event in events],
        records=[event.ledger_id for event in events],
        purpose=subscription.who.purpose or "TREAT",
    )


async def _wait_for(event: asyncio.Event, timeout_s: float) -> None:
    """Wait for an event, with a timeout."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()
