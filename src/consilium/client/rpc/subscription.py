"""An event subscription that delivers each event exactly once across reconnects.

Each event has a cursor that is the same on all nodes. After a lost connection, the stream resubscribes at any node
from the last delivered cursor, and drops duplicates. A lagging node sends nothing until it catches up.

Events are read from the socket only on demand, which provides backpressure. A node disconnects a consumer that
pauses for long, and the stream reconnects when it resumes.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from typing import TYPE_CHECKING, Any, Final

import msgspec

from consilium.client.rpc.results import EventAt
from consilium.client.rpc.transport import (
    Answer,
    ConnectionLost,
    Socket,
    decode_answer,
    open_socket,
    printable,
    request,
    result_of,
)
from consilium.client.rpc.values import (
    NOW,
    Cursor,
    DroppedNotice,
    EventNotice,
    SubscribeResult,
    decode_json,
    event_of,
)
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Refused
from consilium.runtime.lazy_exports import lazy_module
from consilium.runtime.retry import UPPER_HALF, Retry
from consilium.runtime.transient_errors import is_node_error, may_pass_soon

if TYPE_CHECKING:
    import aiohttp
else:
    aiohttp = lazy_module("aiohttp")

ANSWER_TIMEOUT_S: Final = 20.0
SILENCE_S: Final = 2.0
"""The initial timeout per node if there are several. It grows with each round over all of them."""
RECONNECT: Final = Retry(first_s=0.05, max_s=2.0, jitter=UPPER_HALF)
CLOSE_TIMEOUT_S: Final = 0.5


async def follow(
    session: aiohttp.ClientSession,
    urls: Sequence[str],
    after: Cursor | str | None,
    kinds: Sequence[str] | None,
    subject: bytes | None,
    give_up_s: float,
    monotonic: Callable[[], float],
    token: str | None = None,
) -> AsyncGenerator[EventAt]:
    """Yield all events after the cursor indefinitely. Only the first URL receives `token`.

    Raises Refused `rpc.unreachable` after `give_up_s` without a node.
    """
    stream = _Stream(session, after, kinds, subject)
    last_contact_s = monotonic()
    failures = 0
    for attempt, url in enumerate(itertools.cycle(urls)):
        timeout_s = ANSWER_TIMEOUT_S
        if len(urls) > 1:
            timeout_s = min(timeout_s, SILENCE_S * (1 + attempt // len(urls)))
        earlier_subscriptions = stream.subscription_count
        try:
            async with aclosing(stream.at(url, token if url == urls[0] else None, timeout_s)) as events:
                async for event in events:
                    yield event
        except ConnectionLost as error:
            reason = f"{error.url}: {error.reason}"
        except Refused as refusal:
            if not (is_node_error(refusal) and may_pass_soon(refusal)):
                raise
            reason = str(refusal)
        if stream.subscription_count > earlier_subscriptions:
            last_contact_s, failures = monotonic(), 0
        if monotonic() - last_contact_s >= give_up_s:
            raise Refused(
                "rpc.unreachable", f"no node was reachable for {give_up_s:g} s; the last error was {reason}"
            )
        failures += 1
        await asyncio.sleep(RECONNECT.delay_s(failures))


class _Stream:
    """The subscription state that survives reconnects: the filter and the last delivered cursor."""

    def __init__(
        self,
        session: aiohttp.ClientSession,
        after: Cursor | str | None,
        kinds: Sequence[str] | None,
        subject: bytes | None,
    ) -> None:
        self._session = session
        self._after = after
        self._last_cursor = after if isinstance(after, Cursor) else Cursor(-1, -1)
        self._params: dict[str, Any] = {}
        self.subscription_count = 0
        """The number of successful subscriptions so far."""
        if kinds is not None:
            self._params["kinds"] = list(kinds)
        if subject is not None:
            self._params["subject"] = subject.hex()

    async def at(self, url: str, token: str | None, timeout_s: float) -> AsyncGenerator[EventAt]:
        """Yield events from one connection.

        Raises ConnectionLost if it ends or subscribing times out, or the node's Refused.
        """
        socket = await open_socket(self._session, url, token, timeout_s)
        try:
            subscription_id = await self._subscribe(socket, url, timeout_s)
            while True:
                message = await _receive(socket, url, None)
                if message.method == "events.dropped":
                    dropped_notice = _decode_params(message, DroppedNotice, url)
                    raise _refusal(dropped_notice)
                if message.method != "events.event":
                    continue
                event_notice = _decode_params(message, EventNotice, url)
                cursor = Cursor.parse(event_notice.cursor)
                if event_notice.subscription == subscription_id and cursor > self._last_cursor:
                    self._last_cursor = cursor
                    self._after = cursor
                    yield EventAt(cursor, event_of(event_notice.event))
        finally:
            await _close(socket)

    async def _subscribe(self, socket: Socket, url: str, timeout_s: float) -> str:
        params = dict(self._params)
        if self._after is not None:
            params["after"] = str(self._after)
        request_id, body = request("events.subscribe", params)
        try:
            await socket.send_frame(body, aiohttp.WSMsgType.TEXT)
        except ConnectionError as error:
            raise ConnectionLost(url, printable(str(error)), sent=True) from None
        response = await _receive(socket, url, timeout_s)
        subscribe_result = result_of(response, request_id, SubscribeResult, url)
        if self._after == NOW:
            # Fix the start position, so that a reconnect does not skip events committed in between.
            self._after = self._last_cursor = Cursor.parse(subscribe_result.after)
        self.subscription_count += 1
        return subscribe_result.subscription


async def _receive(socket: Socket, url: str, timeout_s: float | None) -> Answer:
    """Receive the next message. The socket's heartbeat detects a dead peer."""
    try:
        message = await socket.receive(timeout_s)
    except TimeoutError:
        raise ConnectionLost(url, "no response to the subscription request", sent=False) from None
    except ConnectionError as error:  # aiohttp answers a ping inside `receive`, and that write can fail.
        raise ConnectionLost(url, printable(str(error)), sent=True) from None
    if message.type is aiohttp.WSMsgType.TEXT:
        return decode_answer(message.data, url)
    raise ConnectionLost(url, f"closed with {socket.close_code}", sent=True)


async def _close(socket: Socket) -> None:
    """Close the socket without waiting for an unresponsive peer."""
    try:
        async with asyncio.timeout(CLOSE_TIMEOUT_S):
            await socket.close()
    except TimeoutError:
        return


def _decode_params(message: Answer, params_type: Any, url: str) -> Any:
    try:
        return decode_json(message.params, params_type)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused("rpc.remote_error", f"{url}: {printable(str(error))}") from None


def _refusal(notice: DroppedNotice) -> Refused:
    if notice.code in CATALOGUE:
        return Refused(notice.code, printable(notice.detail))
    return Refused("rpc.remote_error", printable(f"{notice.code}: {notice.detail}"))
