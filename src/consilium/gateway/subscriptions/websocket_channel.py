"""The WebSocket channel, for applications that cannot receive webhooks, such as browser apps.

A client obtains a single-use binding token and sends it over the WebSocket. Notifications stay queued while there
is no connection. They are not acknowledged, so the client must detect losses from the event numbers.

A client that connects with an access token may send R4's `bind ID` instead.

Source: Subscriptions R5 Backport 1.1.0, channels.html#websockets; FHIR R4 subscription.html; RFC 6455.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from aiohttp import WSCloseCode, WSMsgType, web
from aiohttp.abc import AbstractStreamWriter

from consilium.database.leases import new_holder
from consilium.gateway.shared.expiring_map import ExpiringMap
from consilium.gateway.subscriptions.store import Store
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

BIND: Final = "bind-with-token"
BIND_BY_ID: Final = "bind"
WORD_BYTES: Final = 32
WORD_S: Final = 60.0
WORDS_MAX: Final = 10_000
LINES_MAX: Final = 1_000
LINE_S: Final = 3_600.0
"""The maximum lifetime of a connection. The client must then reconnect."""
SILENT_S: Final = 10.0
"""The time allowed for sending a binding token on a new connection."""
PING_S: Final = 30.0
SENT_S: Final = 30.0
MESSAGE_BYTES_MAX: Final = 4_096

Ownership = Callable[[str], Awaitable[bool]]
"""Returns whether a connection's access token owns the subscription with this id."""


class SubscriptionSocket(web.WebSocketResponse):
    """A WebSocket response that runs its handler during `prepare`."""

    def __init__(self, talk: Callable[[SubscriptionSocket], Awaitable[None]]) -> None:
        super().__init__(heartbeat=PING_S, max_msg_size=MESSAGE_BYTES_MAX)
        self._talk = talk

    def written_s(self, at_least_s: float) -> float:
        """Return the write timeout in seconds, which covers the connection's lifetime."""
        return at_least_s + LINE_S

    async def prepare(self, request: web.BaseRequest) -> AbstractStreamWriter:
        """Complete the handshake, then run the handler until the connection ends."""
        is_open = self.prepared
        writer = await super().prepare(request)
        if not is_open:
            await self._talk(self)
        return writer


class WebSocketChannel:
    """Manages WebSocket connections.

    `greeting` builds the handshake notification, and `bound` is called after binding.
    """

    def __init__(
        self, store: Store, greeting: Callable[[str], Awaitable[bytes]], bound: Callable[[str], None]
    ) -> None:
        self._store = store
        self._database = store.database
        self._gateway = new_holder()
        self._greeting = greeting
        self._bound = bound
        self._tokens = ExpiringMap(
            store.database, "binding tokens", list[str], WORDS_MAX, wall_ms, "gateway.subscriptions_full"
        )
        self._open: dict[str, SubscriptionSocket] = {}
        self._lines: set[SubscriptionSocket] = set()

    async def word(self, subscriptions: Sequence[str]) -> str:
        """Issue a single-use binding token for these subscriptions, which every gateway accepts."""
        token = secrets.token_urlsafe(WORD_BYTES)
        await self._database.run(
            self._tokens.add, token, list(subscriptions), wall_ms() + int(WORD_S * 1_000)
        )
        return token

    def has(self, subscription: str) -> bool:
        """Return whether a subscription has a connection."""
        return subscription in self._open

    async def post(self, subscription: str, body: bytes) -> str:
        """Send a notification. Return an empty string on success, or else the reason for the failure."""
        line = self._open.get(subscription)
        if not await self._database.query(self._store.is_connected, subscription, self._gateway):
            if self._open.get(subscription) is line:  # The client has reconnected to another gateway.
                self._open.pop(subscription, None)
            return "No WebSocket is connected."
        try:
            async with asyncio.timeout(SENT_S):
                if line is not None:
                    await line.send_str(body.decode())
                    return ""
        except (ConnectionError, TimeoutError):
            if self._open.get(subscription) is line:
                del self._open[subscription]
        return "No WebSocket is connected."

    async def open(self, owns: Ownership) -> web.StreamResponse:
        """Accept a WebSocket request. Raises Refused `gateway.subscriptions_full`."""
        if len(self._lines) >= LINES_MAX:
            raise Refused("gateway.subscriptions_full", f"at most {LINES_MAX} WebSockets can be open")
        return SubscriptionSocket(lambda line: self._talk(line, owns))

    async def close(self) -> None:
        """Close all connections."""
        await asyncio.gather(*(line.close(code=WSCloseCode.GOING_AWAY) for line in self._lines))

    async def _talk(self, line: SubscriptionSocket, owns: Ownership) -> None:
        mine: set[str] = set()
        self._lines.add(line)
        try:
            async with asyncio.timeout(LINE_S):
                while True:
                    said = await line.receive(None if mine else SILENT_S)
                    if said.type is not WSMsgType.TEXT:
                        break
                    if not (wanted := await self._take(said.data, owns)):
                        break
                    for one in wanted:
                        self._open[one] = line
                        mine.add(one)
                        await line.send_str((await self._greeting(one)).decode())
                        self._bound(one)
        except (ConnectionError, TimeoutError):
            pass
        except Refused:
            await line.close(code=WSCloseCode.TRY_AGAIN_LATER)
        finally:
            self._lines.discard(line)
            for one in mine:
                if self._open.get(one) is line:
                    del self._open[one]
            with contextlib.suppress(ConnectionError):
                await line.close()

    async def _take(self, said: str, owns: Ownership) -> Sequence[str]:
        """Execute a `bind` or `bind-with-token` command and return its subscriptions, or none if it is invalid."""
        command, _, identifier = said.strip().partition(" ")
        if command == BIND_BY_ID and await owns(identifier):
            await self._database.run(self._store.connect, identifier, self._gateway)
            return [identifier]
        command, _, token = said.partition(":")
        return await self._database.run(self._bind, token.strip()) if command.strip() == BIND else ()

    def _bind(self, token: str) -> Sequence[str]:
        if self._tokens.find(token) is None:
            return ()
        with self._database.write():
            subscriptions = self._tokens.take(token) or []
            for one in subscriptions:
                self._store.connect(one, self._gateway)
        return subscriptions
