"""Deliver each subscription's notifications in order, retrying with exponential backoff.

After TRIES_MAX consecutive failures, the subscription's status becomes `error`. When its owner restarts it,
delivery resumes with the first undelivered event.

The gateway that holds the lease calls the webhooks. A WebSocket is served by the gateway to which it is connected.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol
from urllib.parse import urlsplit

import structlog

from consilium.database.leases import Lease
from consilium.gateway.audit.events import EXPORT, Activity
from consilium.gateway.audit.trail import AuditTrail
from consilium.gateway.core.subscribers import Subscribers, automated_requester
from consilium.gateway.shared import schema as shared_schema
from consilium.gateway.subscriptions import notifications
from consilium.gateway.subscriptions.event_evaluator import EventEvaluator
from consilium.gateway.subscriptions.models import (
    ACTIVE,
    ERROR,
    OFF,
    REQUESTED,
    Message,
    NumberedEvent,
    Subscription,
)
from consilium.gateway.subscriptions.requests import HOOK, Asked
from consilium.gateway.subscriptions.store import Store
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s
from consilium.runtime.retry import Retry

BACKOFF: Final = Retry(first_s=1.0, max_s=3_600.0)
TRIES_MAX: Final = 16
"""These attempts span about five hours."""
AWAY_S: Final = 1.0
"""The initial retry delay while the ledger is unavailable. It doubles each time."""
CHECKED_S: Final = 60.0
"""How often an idle subscriber's authorisation is checked."""
POLL_S: Final = 0.5
"""How often the sender looks for the changes and events that other gateways have stored."""
RELEASE_TIMEOUT_S: Final = 2.0
LEASE: Final = "webhooks"
GONE: Final = "The subscriber is no longer authorised: they logged out, or the application was unregistered."

_log = structlog.get_logger("gateway")


class Channels(Protocol):
    """The delivery channels: webhooks and WebSockets."""

    def is_open(self, one: Subscription) -> bool:
        """Return whether the subscription's channel can receive notifications."""
        ...

    async def post(self, one: Subscription, message: Message) -> str:
        """Send a notification. Return an empty string on success, or else the reason for the failure."""
        ...


@dataclass(slots=True)
class _Signals:
    """Wake-up events: `news` is set when an event is queued, and `changed` when the subscription is modified."""

    news: asyncio.Event = field(default_factory=asyncio.Event)
    changed: asyncio.Event = field(default_factory=asyncio.Event)


@dataclass(slots=True)
class _DeliveryState:
    """One subscription's delivery state: consecutive failures, last success, and the last ledger error."""

    bell: _Signals
    asked: Asked | None = None
    failures: int = 0
    sent_s: float = field(default_factory=monotonic_s)
    refused: str = ""
    away_s: float = AWAY_S
    sifted: int = 0
    """The queue position up to which irrelevant events were removed."""

    def quiet_s(self, heartbeat_s: int) -> float:
        """Return the seconds until the next heartbeat is due."""
        return self.sent_s + heartbeat_s - monotonic_s() if heartbeat_s else CHECKED_S


class NotificationSender:
    """Runs one delivery task for each active subscription that this gateway is responsible for."""

    def __init__(
        self,
        store: Store,
        looking: EventEvaluator,
        subscribers: Subscribers,
        channels: Channels,
        clock_ms: Callable[[], int],
        audit: AuditTrail | None = None,
    ) -> None:
        self._audit = audit
        self._store = store
        self._looking = looking
        self._subscribers = subscribers
        self._channels = channels
        self._clock_ms = clock_ms
        self._bells: dict[str, _Signals] = {}
        self._added = asyncio.Event()
        self._database = store.database
        store.database.prepare(shared_schema.SCHEMA)
        self._lease = Lease(store.database, shared_schema.JOB_LEASES, LEASE)
        self._revisions: dict[str, int] = {}
        self._position = 0

    def news(self, identifier: str) -> None:
        """Wake a subscription's task because an event was queued."""
        if (bell := self._bells.get(identifier)) is not None:
            bell.news.set()

    def changed(self, identifier: str) -> None:
        """Signal that a subscription was created, modified or deleted."""
        if (bell := self._bells.get(identifier)) is not None:
            bell.changed.set()
            bell.news.set()
        self._added.set()

    async def run(self) -> None:
        """Start and run the delivery tasks until cancelled."""
        failure = ""
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    self._added.clear()
                    try:
                        for identifier in await self._poll():
                            bell = self._bells[identifier] = _Signals()
                            group.create_task(self._serve(identifier, bell), name="gateway.subscription")
                        failure = ""
                    except Refused as refusal:
                        if refusal.code != failure:
                            _log.warning("gateway.news_waits", code=refusal.code, detail=refusal.detail)
                        failure = refusal.code
                    await _wait_for(self._added, POLL_S)
        finally:
            with contextlib.suppress(Refused, TimeoutError):  # Otherwise the lease expires.
                async with asyncio.timeout(RELEASE_TIMEOUT_S):
                    await self._database.run(self._lease.release)

    async def _poll(self) -> list[str]:
        """Renew the lease and wake the tasks that have work. Return the subscriptions that need a task."""
        active = await self._database.query(self._store.active)
        revisions = {identifier: revision for identifier, (revision, _) in active.items()}
        for identifier, bell in self._bells.items():
            if revisions.get(identifier) != self._revisions.get(identifier):
                bell.changed.set()
                bell.news.set()
        self._revisions = revisions
        if not active:
            return []
        had_lease = self._lease.is_held
        await self._database.run(self._lease.renew)
        if self._lease.is_held and not had_lease:  # The previous holder may have left undelivered events.
            for identifier in self._bells:
                self.changed(identifier)
        for identifier, position in (
            await self._database.query(self._store.queued_after, self._position)
        ).items():
            self._position = max(self._position, position)
            self.news(identifier)
        return [
            one.id for _, one in active.values() if one.id not in self._bells and self._is_responsible(one)
        ]

    def _is_responsible(self, one: Subscription) -> bool:
        """Return whether this gateway serves a subscription. The lease holder also tends unconnected WebSockets."""
        return self._lease.is_held or (one.asked.channel != HOOK and self._channels.is_open(one))

    async def _serve(self, identifier: str, bell: _Signals) -> None:
        try:
            courier = _DeliveryState(bell)
            is_served = True
            while is_served:
                bell.news.clear()
                bell.changed.clear()
                try:
                    one = await self._database.query(self._store.find, identifier)
                    if one is None or one.status == OFF or not self._is_responsible(one):
                        is_served = False
                    else:
                        await self._step(one, courier)
                except Refused as refusal:
                    if refusal.code != courier.refused:
                        _log.warning("gateway.news_waits", code=refusal.code, detail=refusal.detail)
                    courier.refused = refusal.code
                    courier.away_s = min(CHECKED_S, 2 * courier.away_s)
                    await _wait_for(bell.changed, courier.away_s)
        finally:
            del self._bells[identifier]
            self._added.set()  # The subscription may have been reactivated meanwhile.

    async def _step(self, one: Subscription, courier: _DeliveryState) -> None:
        """Send one notification, or wait for one. Raises Refused if the ledger or the database is unavailable."""
        if one.asked.end_ms is not None and one.asked.end_ms <= self._clock_ms():
            await self._set_status(one, OFF, "The subscription has reached its end time.")
        elif not await self._subscribers.stands(one.who):
            await self._set_status(one, OFF, GONE)
        elif one.status == ERROR or not self._channels.is_open(one):
            await self._pause(one, courier, CHECKED_S)
        elif one.status == REQUESTED:
            body = await self._looking.notification(one, None, notifications.HANDSHAKE)
            if await self._sent(one, courier, Message(body)):
                await self._set_status(one, ACTIVE)
        else:
            await self._deliver_next(one, courier)

    async def _deliver_next(self, one: Subscription, courier: _DeliveryState) -> None:
        """Resend undelivered events, or else process the next queued event, or else send a heartbeat if one is due."""
        limit = one.asked.events_at_once
        events = await self._database.query(self._store.unsent, one.id, limit)
        waiting = None if events else await self._database.query(self._store.waiting, one.id)
        if not events and waiting is None:
            quiet_s = courier.quiet_s(one.asked.heartbeat_s)
            if quiet_s > 0:
                await _wait_for(courier.bell.news, min(CHECKED_S, quiet_s))
            else:
                body = await self._looking.notification(one, None, notifications.HEARTBEAT)
                await self._sent(one, courier, Message(body))
            return
        asker = await self._subscribers.again(one.who)
        if asker is None:
            await self._set_status(one, OFF, GONE)
            return
        asker = automated_requester(asker, one.who)
        if waiting is not None:
            await self._looking.look(one, asker, waiting)
            events = await self._database.query(self._store.unsent, one.id, limit)
        else:
            known, events = events, await self._looking.standing(one, asker, events)
            if gone := [event.number for event in known if event not in events]:
                await self._database.run(self._store.forget, one.id, gone)
        fresh = await self._database.query(self._store.find, one.id)  # This has the new event count.
        if events and fresh is not None:
            events = events[: fresh.asked.events_at_once]
            message = await self._looking.message(fresh, asker, events)
            if message is None or await self._sent(fresh, courier, message, events):
                await self._database.run(self._store.sent, one.id, [event.number for event in events])

    async def _sent(
        self,
        one: Subscription,
        courier: _DeliveryState,
        message: Message,
        events: Sequence[NumberedEvent] = (),
    ) -> bool:
        """Post a notification and return whether it was delivered.

        On failure, back off or set the status to `error`.
        """
        courier.refused, courier.away_s = "", AWAY_S
        if one.asked != courier.asked:
            courier.asked, courier.failures = one.asked, 0
        if not self._is_responsible(one):
            return False
        failure = await self._channels.post(one, message)
        if events and self._audit is not None:  # A failed attempt may have reached the recipient too.
            await self._audit.record(_activity(one, events, is_delivered=not failure))
        if not failure:
            courier.failures, courier.sent_s = 0, monotonic_s()
            return True
        if not self._channels.is_open(one):  # The WebSocket has disconnected.
            return False
        courier.failures += 1
        if courier.failures >= TRIES_MAX:
            _log.warning("gateway.hook_failed", subscription=one.id, detail=failure)
            await self._set_status(one, ERROR, failure)
            courier.failures = 0
        else:
            if courier.failures == 1:
                _log.info("gateway.hook_tried_again", subscription=one.id, detail=failure)
            await self._pause(one, courier, BACKOFF.delay_s(courier.failures))
        return False

    async def _pause(self, one: Subscription, courier: _DeliveryState, within_s: float) -> None:
        """Wait up to `within_s` or until the subscription changes.

        Irrelevant events are dequeued meanwhile, so that they do not fill the queue while the webhook is down.
        """
        bell, end_s = courier.bell, monotonic_s() + within_s
        with contextlib.suppress(Refused):
            asker = None
            while not bell.changed.is_set() and monotonic_s() < end_s:
                bell.news.clear()
                waiting = await self._database.query(self._store.waiting, one.id, courier.sifted)
                if waiting is None:
                    await _wait_for(bell.news, end_s - monotonic_s())
                    continue
                asker = asker or await self._subscribers.again(one.who)
                if asker is None:
                    break
                await self._looking.sift(one, automated_requester(asker, one.who), waiting)
                courier.sifted = waiting.place
        await _wait_for(bell.changed, end_s - monotonic_s())

    async def _set_status(self, one: Subscription, status: str, why: str = "") -> None:
        await self._database.run(self._store.say, one, status, why)


def _activity(one: Subscription, events: Sequence[NumberedEvent], *, is_delivered: bool) -> Activity:
    """Describe a delivery attempt. It names only the webhook's host, because its path may contain a secret."""
    return Activity(
        EXPORT,
        f"Subscription/{one.id} {one.asked.channel} {'delivered' if is_delivered else 'failed'}",
        "0" if is_delivered else "8",
        system=one.who.client,
        address=urlsplit(one.asked.endpoint).hostname or "",
        person=one.who.practitioner,
        patients=[event.patient for event in events],
        records=[event.about for event in events],
    )


async def _wait_for(bell: asyncio.Event, within_s: float) -> None:
    """Wait for an event, with a timeout."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(within_s):
            await bell.wait()
