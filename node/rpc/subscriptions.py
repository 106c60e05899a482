"""One RPC WebSocket connection, which serves requests and event subscriptions.

Each subscription is a task that reads from the store and writes one event at a time, so only the socket's bounded
buffer holds data for a slow reader. If a write times out, the subscriber gets `events.dropped` with the last cursor
and close code 1013 ("try again later"), and is disconnected soon after. It can resubscribe from that cursor without
losing events.

Source: RFC 6455 §7.4.1 and the IANA registry of close codes.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from dataclasses import dataclass, field
from typing import Any, Final

import structlog
from aiohttp import WSCloseCode, WSMsgType, web

from consilium.client.rpc.results import EventAt
from consilium.client.rpc.values import (
    NOW,
    Cursor,
    CursorText,
    DroppedNotice,
    EventNotice,
    SubscribeResult,
    event_value,
)
from consilium.ledger.errors import Refused
from consilium.node.metrics.registry import Metrics
from consilium.node.rpc.api import NodeApi
from consilium.node.rpc.dispatch import (
    Caller,
    Dispatcher,
    EventFilter,
)
from consilium.node.rpc.jsonrpc import encode_notification
from consilium.runtime.clock import monotonic_s
from consilium.runtime.retry import RetryLater

HEARTBEAT_S: Final = 20.0
"""The ping interval. A peer that does not respond is disconnected."""
CLOSE_TIMEOUT_S: Final = 5.0
"""The time that a dropped peer has to read the close reason."""
DROP_NOTICE_TIMEOUT_S: Final = 0.1
SEND_BUFFER_BYTES: Final = 256 * 1024
"""The kernel's send buffer size. By default, Linux grows it to several megabytes for a peer that does not read."""
BUSY_RETRY_MS: Final = 100
INDEX_LAST: Final = 2**31 - 1
"""Greater than the index of any event of a block."""

_log = structlog.get_logger("rpc")


class SocketClosed(Exception):
    """The socket is closed or closing, so writers should stop."""


@dataclass(slots=True)
class _Subscription:
    name: str
    after: Cursor
    kinds: frozenset[str] | None
    subject: bytes | None
    event_filter: EventFilter
    answered: asyncio.Event = field(default_factory=asyncio.Event)
    """Set once the subscribe response has been sent, so that no event precedes it."""
    task: asyncio.Task[None] | None = None


class Session:
    """One accepted WebSocket, until it closes. `in_flight_max` and `subscriptions_max` are per connection."""

    def __init__(
        self,
        connection: web.WebSocketResponse,
        transport: asyncio.Transport,
        dispatcher: Dispatcher,
        api: NodeApi,
        metrics: Metrics,
        *,
        privileged: bool,
        in_flight_max: int,
        subscriptions_max: int,
        slow_timeout_s: float,
    ) -> None:
        self._connection = connection
        self._transport = transport
        self._dispatcher = dispatcher
        self._api = api
        self._metrics = metrics
        self._privileged = privileged
        self._in_flight_max = in_flight_max
        self._subscriptions_max = subscriptions_max
        self._slow_timeout_s = slow_timeout_s
        self._requests: set[asyncio.Task[None]] = set()
        self._subscriptions: dict[str, _Subscription] = {}
        self._last_id = 0
        self._closing: asyncio.Task[None] | None = None
        self._last_request_s = monotonic_s()

    @property
    def quiet_since_s(self) -> float | None:
        """The monotonic time since which the connection has had no calls or subscriptions, or None while it has."""
        return None if self._requests or self._subscriptions else self._last_request_s

    async def run(self) -> None:
        """Serve until the peer or the node closes. Every task of the session has ended when this returns."""
        raw_socket = self._transport.get_extra_info("socket")
        if raw_socket is not None:
            raw_socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SEND_BUFFER_BYTES)
        try:
            with contextlib.suppress(ConnectionError):  # The answer to a ping could not be written.
                await self._receive()
        finally:
            tasks = [
                *self._requests,
                *(
                    subscription.task
                    for subscription in self._subscriptions.values()
                    if subscription.task is not None
                ),
            ]
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            if self._closing is not None:
                await self._closing
                # Allow time to flush, then abort, because a transport that waits for the peer holds memory.
                asyncio.get_running_loop().call_later(CLOSE_TIMEOUT_S, self._transport.abort)

    async def close(self, code: str, detail: str, close_code: int) -> None:
        """Send each subscription the reason and its last cursor, then close. Repeated calls share one close."""
        if self._closing is None:
            self._closing = asyncio.create_task(self._close(code, detail, close_code))
        await asyncio.shield(self._closing)

    def _newest(self) -> Cursor:
        return Cursor(int(self._api.status()["height"]), INDEX_LAST)

    def open(
        self, after: str, kinds: frozenset[str] | None, subject: bytes | None, event_filter: EventFilter
    ) -> _Subscription:
        """Open a subscription. Raises Refused if the connection has reached its limit."""
        if len(self._subscriptions) >= self._subscriptions_max:
            raise Refused(
                "rpc.too_many_subscriptions", f"{self._subscriptions_max} subscriptions are already open"
            )
        start = self._newest() if after == NOW else Cursor.parse(after)
        self._last_id += 1
        subscription = _Subscription(str(self._last_id), start, kinds, subject, event_filter)
        self._subscriptions[subscription.name] = subscription
        subscription.task = asyncio.create_task(self._pump(subscription))
        return subscription

    async def end(self, name: str) -> bool:
        """End a subscription, after which none of its events is sent. Return False if it does not exist."""
        subscription = self._subscriptions.pop(name, None)
        if subscription is None or subscription.task is None:
            return False
        subscription.task.cancel()
        await asyncio.gather(subscription.task, return_exceptions=True)
        return True

    async def _receive(self) -> None:
        async for message in self._connection:
            self._last_request_s = monotonic_s()
            if message.type is not WSMsgType.TEXT:
                await self.close("rpc.invalid_request", "send only text frames", WSCloseCode.UNSUPPORTED_DATA)
                return
            refusal: Refused | None = None
            if len(self._requests) >= self._in_flight_max:
                detail = f"{self._in_flight_max} requests are unanswered on this connection"
                refusal = RetryLater("rpc.busy", detail, BUSY_RETRY_MS)
            task = asyncio.create_task(self._answer(message.data, refusal))
            if refusal is not None:
                # This task is not counted, so await it before reading the next frame.
                await task
                continue
            self._requests.add(task)
            task.add_done_callback(self._requests.discard)

    async def _answer(self, raw: bytes, refuse: Refused | None) -> None:
        subscriber = _Subscriber(self)
        response = await self._dispatcher.answer(raw, Caller(self._privileged, subscriber), refuse=refuse)
        with contextlib.suppress(SocketClosed):
            if response is not None:
                await self._send(response)
        for subscription in subscriber.opened:
            subscription.answered.set()

    async def _pump(self, subscription: _Subscription) -> None:
        await subscription.answered.wait()
        self._metrics.subscriptions(1)
        events = self._api.subscribe(subscription.after, subscription.kinds, subscription.subject)
        code, detail = "rpc.shutting_down", ""
        try:
            async for event_at in events:
                if not await subscription.event_filter([event_at]):
                    continue
                await self._send(_notice(subscription.name, event_at))
                subscription.after = event_at.cursor
        except SocketClosed:
            return
        except Refused as refusal:
            code, detail = refusal.code, refusal.detail
        except Exception as error:  # noqa: BLE001 - a bug in the node must end this stream with an error, and is logged
            _log.error("subscription_failed", exc_info=error)
            code = "rpc.internal"
        finally:
            self._subscriptions.pop(subscription.name, None)
            self._metrics.subscriptions(-1)
            close = getattr(events, "aclose", None)
            if close is not None:
                await close()
        with contextlib.suppress(SocketClosed):
            await self._send(_dropped(subscription, code, detail))

    async def _send(self, frame: bytes) -> None:
        """Write one text frame. Raises SocketClosed if the peer has disconnected or is dropped for being slow."""
        if self._closing is not None or self._connection.closed:
            raise SocketClosed
        try:
            async with asyncio.timeout(self._slow_timeout_s):
                await self._connection.send_frame(frame, WSMsgType.TEXT)
        except TimeoutError:
            if self._subscriptions:
                self._metrics.slow_subscriber()
            _log.warning("rpc_peer_too_slow", subscriptions=len(self._subscriptions))
            detail = f"a write did not finish within {self._slow_timeout_s:g} s"
            await self.close("rpc.slow_subscriber", detail, WSCloseCode.TRY_AGAIN_LATER)
            raise SocketClosed from None
        except ConnectionError:
            raise SocketClosed from None

    async def _close(self, code: str, detail: str, close_code: int) -> None:
        with contextlib.suppress(TimeoutError, ConnectionError):
            async with asyncio.timeout(DROP_NOTICE_TIMEOUT_S):
                for subscription in list(self._subscriptions.values()):
                    await self._connection.send_frame(_dropped(subscription, code, detail), WSMsgType.TEXT)
        with contextlib.suppress(TimeoutError, ConnectionError):
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                await self._connection.close(code=close_code, message=code.encode(), drain=False)


class _Subscriber:
    """The subscriptions that one message opens: their events wait for the answer to that message."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self.opened: list[_Subscription] = []

    async def subscribe(
        self, after: str, kinds: frozenset[str] | None, subject: bytes | None, event_filter: EventFilter
    ) -> SubscribeResult:
        subscription = self._session.open(after, kinds, subject, event_filter)
        self.opened.append(subscription)
        return SubscribeResult(subscription.name, CursorText(subscription.after))

    async def unsubscribe(self, subscription: str) -> bool:
        return await self._session.end(subscription)


def _notice(subscription_name: str, event_at: EventAt) -> bytes:
    notice = EventNotice(subscription_name, CursorText(event_at.cursor), event_value(event_at.event))
    return encode_notification("events.event", notice)


def _dropped(subscription: _Subscription, code: str, detail: str) -> bytes:
    cause, remedy = Refused(code).entry
    cursor = CursorText(subscription.after)
    notice: Any = DroppedNotice(subscription.name, cursor, code, cause, remedy, detail)
    return encode_notification("events.dropped", notice)
