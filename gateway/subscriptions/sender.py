"""Sending notifications: to each hook one after another, in the order of their numbers, until it took them.

A hook that fails is tried again, after pauses that grow. After TRIES_MAX in a row its subscription is in error, and
says why; it begins anew when its owner says so, with the first event that was not taken.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, Protocol

import structlog

from consilium.gateway.core.subscribers import Subscribers, by_itself
from consilium.gateway.subscriptions import notifications
from consilium.gateway.subscriptions.kept import ACTIVE, ERROR, OFF, REQUESTED, Subscription
from consilium.gateway.subscriptions.looking import Looking
from consilium.gateway.subscriptions.requests import Asked
from consilium.gateway.subscriptions.store import Store
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s
from consilium.runtime.retry import Retry

BACKOFF: Final = Retry(first_s=1.0, max_s=3_600.0)
TRIES_MAX: Final = 16
"""Some five hours."""
AWAY_S: Final = 1.0
"""So long until the ledger is asked again where it did not answer, and longer each time."""
CHECKED_S: Final = 60.0
"""So often it is asked whether a subscriber still stands of whom there is no news."""
GONE: Final = "Who subscribed may ask no more: they are logged out, or the application is registered no more."

_log = structlog.get_logger("gateway")


class Channels(Protocol):
    """Where notifications go. `joined` has them."""

    def is_open(self, one: Subscription) -> bool:
        """Whether there is somebody to send to."""
        ...

    async def post(self, one: Subscription, body: bytes) -> str:
        """Send a notification. Empty where it was taken, else why not."""
        ...


@dataclass(slots=True)
class _Bell:
    """`news` rings when something waits, `changed` when the owner changed the subscription."""

    news: asyncio.Event = field(default_factory=asyncio.Event)
    changed: asyncio.Event = field(default_factory=asyncio.Event)


@dataclass(slots=True)
class _Courier:
    """How it goes with one hook: what was asked for when it last failed, how often in a row, when it last took
    something, and what the ledger refused."""

    bell: _Bell
    asked: Asked | None = None
    failures: int = 0
    sent_s: float = field(default_factory=monotonic_s)
    refused: str = ""
    away_s: float = AWAY_S
    sifted: int = 0
    """Up to where what waits was looked through."""

    def quiet_s(self, heartbeat_s: int) -> float:
        """How long until the hook wants to hear something."""
        return self.sent_s + heartbeat_s - monotonic_s() if heartbeat_s else CHECKED_S


class Sending:
    """See the module. `run` goes on until it is cancelled."""

    def __init__(
        self,
        store: Store,
        looking: Looking,
        subscribers: Subscribers,
        channels: Channels,
        clock_ms: Callable[[], int],
    ) -> None:
        self._store = store
        self._looking = looking
        self._subscribers = subscribers
        self._channels = channels
        self._clock_ms = clock_ms
        self._bells: dict[str, _Bell] = {}
        self._added = asyncio.Event()

    def news(self, identifier: str) -> None:
        """Something waits for a subscription."""
        if (bell := self._bells.get(identifier)) is not None:
            bell.news.set()

    def changed(self, identifier: str) -> None:
        """A subscription was made, changed or removed."""
        if (bell := self._bells.get(identifier)) is not None:
            bell.changed.set()
            bell.news.set()
        self._added.set()

    async def run(self) -> None:
        """See the class."""
        async with asyncio.TaskGroup() as group:
            while True:
                self._added.clear()
                for one in self._store.all():
                    if one.status != OFF and one.id not in self._bells:
                        bell = self._bells[one.id] = _Bell()
                        group.create_task(self._serve(one.id, bell), name="gateway.subscription")
                await self._added.wait()

    async def _serve(self, identifier: str, bell: _Bell) -> None:
        try:
            courier = _Courier(bell)
            while True:
                bell.news.clear()
                bell.changed.clear()
                one = self._store.find(identifier)
                if one is None or one.status == OFF:
                    break
                try:
                    await self._step(one, courier)
                except Refused as refusal:
                    if refusal.code != courier.refused:
                        _log.warning("gateway.news_waits", code=refusal.code, detail=refusal.detail)
                    courier.refused = refusal.code
                    courier.away_s = min(CHECKED_S, 2 * courier.away_s)
                    await _rings(bell.changed, courier.away_s)
        finally:
            del self._bells[identifier]
            self._added.set()  # it may have been switched on meanwhile

    async def _step(self, one: Subscription, courier: _Courier) -> None:
        """Send one notification, or wait until there is one. Raises Refused where the ledger does not answer."""
        if one.asked.end_ms is not None and one.asked.end_ms <= self._clock_ms():
            await self._say(one, OFF, "Its end has come.")
        elif not self._subscribers.stands(one.who):
            await self._say(one, OFF, GONE)
        elif one.status == ERROR or not self._channels.is_open(one):
            await self._pause(one, courier, CHECKED_S)
        elif one.status == REQUESTED:
            body = await self._looking.notification(one, None, notifications.HANDSHAKE)
            if await self._sent(one, courier, body):
                await self._say(one, ACTIVE)
        else:
            await self._tell(one, courier)

    async def _tell(self, one: Subscription, courier: _Courier) -> None:
        """What the hook did not take is sent again; else what waits is looked at; else the hook hears that all is well,
        where it wants to."""
        limit = one.asked.events_at_once
        events = await asyncio.to_thread(self._store.unsent, one.id, limit)
        waiting = None if events else await asyncio.to_thread(self._store.waiting, one.id)
        if not events and waiting is None:
            quiet_s = courier.quiet_s(one.asked.heartbeat_s)
            if quiet_s > 0:
                await _rings(courier.bell.news, min(CHECKED_S, quiet_s))
            else:
                await self._sent(
                    one, courier, await self._looking.notification(one, None, notifications.HEARTBEAT)
                )
            return
        asker = await self._subscribers.again(one.who)
        if asker is None:
            await self._say(one, OFF, GONE)
            return
        asker = by_itself(asker, one.who)
        if waiting is not None:
            await self._looking.look(one, asker, waiting)
            events = await asyncio.to_thread(self._store.unsent, one.id, limit)
        else:
            known, events = events, await self._looking.standing(one, asker, events)
            if gone := [event.number for event in known if event not in events]:
                await asyncio.to_thread(self._store.forget, one.id, gone)
        fresh = self._store.find(one.id)  # it counts what was numbered just now
        if events and fresh is not None:
            body = await self._looking.notification(fresh, asker, notifications.EVENTS, events)
            if await self._sent(fresh, courier, body):
                await asyncio.to_thread(self._store.sent, one.id, [event.number for event in events])

    async def _sent(self, one: Subscription, courier: _Courier, body: bytes) -> bool:
        """Whether the hook took it. If not, there was a pause, or the subscription is in error."""
        courier.refused, courier.away_s = "", AWAY_S
        if one.asked != courier.asked:
            courier.asked, courier.failures = one.asked, 0
        failure = await self._channels.post(one, body)
        if not failure:
            courier.failures, courier.sent_s = 0, monotonic_s()
            return True
        if not self._channels.is_open(one):  # who listened has hung up
            return False
        courier.failures += 1
        if courier.failures >= TRIES_MAX:
            _log.warning("gateway.hook_failed", subscription=one.id, detail=failure)
            await self._say(one, ERROR, failure)
            courier.failures = 0
        else:
            if courier.failures == 1:
                _log.info("gateway.hook_tried_again", subscription=one.id, detail=failure)
            await self._pause(one, courier, BACKOFF.delay_s(courier.failures))
        return False

    async def _pause(self, one: Subscription, courier: _Courier, within_s: float) -> None:
        """Wait until the owner changes something, but no longer. What is no news leaves the queue meanwhile: else the
        queue of somebody whose hook is away would fill with what is none of theirs."""
        bell, end_s = courier.bell, monotonic_s() + within_s
        with contextlib.suppress(Refused):
            asker = None
            while not bell.changed.is_set() and monotonic_s() < end_s:
                bell.news.clear()
                waiting = await asyncio.to_thread(self._store.waiting, one.id, courier.sifted)
                if waiting is None:
                    await _rings(bell.news, end_s - monotonic_s())
                    continue
                asker = asker or await self._subscribers.again(one.who)
                if asker is None:
                    break
                await self._looking.sift(one, by_itself(asker, one.who), waiting)
                courier.sifted = waiting.place
        await _rings(bell.changed, end_s - monotonic_s())

    async def _say(self, one: Subscription, status: str, why: str = "") -> None:
        await asyncio.to_thread(self._store.say, one, status, why)


async def _rings(bell: asyncio.Event, within_s: float) -> None:
    """Wait for a bell, but no longer."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(within_s):
            await bell.wait()
