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
from consilium.gateway.protocols.subscriptions.store import Store
from consilium.gateway.shared.state.expiring_map import ExpiringMap
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

BIND: Final = "bind-with-token"
BIND_BY_ID: Final = "bind"
TOKEN_BYTES: Final = 32
TOKEN_LIFETIME_S: Final = 60.0
TOKENS_MAX: Final = 10_000
CONNECTIONS_MAX: Final = 1_000
CONNECTION_LIFETIME_S: Final = 3_600.0
"""The maximum lifetime of a connection. The client must then reconnect."""
BIND_TIMEOUT_S: Final = 10.0
"""The time allowed for sending a binding token on a new connection."""
PING_S: Final = 30.0
SEND_TIMEOUT_S: Final = 30.0
MESSAGE_BYTES_MAX: Final = 4_096

Ownership = Callable[[str], Awaitable[bool]]
"""Returns whether a connection's access token owns the subscription with this id."""


class SubscriptionSocket(web.WebSocketResponse):
    """A WebSocket response that runs its handler during `prepare`."""

    def __init__(self, handler: Callable[[SubscriptionSocket], Awaitable[None]]) -> None:
        super().__init__(heartbeat=PING_S, max_msg_size=MESSAGE_BYTES_MAX)
        self._handler = handler

    def written_s(self, at_least_s: float) -> float:
        """Return the write timeout in seconds, which covers the connection's lifetime."""
        return at_least_s + CONNECTION_LIFETIME_S

    async def prepare(self, request: web.BaseRequest) -> AbstractStreamWriter:
        """Complete the handshake, then run the handler until the connection ends."""
        is_open = self.prepared
        writer = await super().prepare(request)
        if not is_open:
            await self._handler(self)
        return writer


class WebSocketChannel:
    """Manages WebSocket connections.

    `greeting` builds the handshake notification, and `on_bound` is called after a subscription is bound.
    """

    def __init__(
        self, store: Store, greeting: Callable[[str], Awaitable[bytes]], on_bound: Callable[[str], None]
    ) -> None:
        self._store = store
        self._database = store.database
        self._gateway = new_holder()
        self._greeting = greeting
        self._on_bound = on_bound
        self._tokens = ExpiringMap(
            store.database, "binding tokens", list[str], TOKENS_MAX, wall_ms, "gateway.subscriptions_full"
        )
        self._sockets_by_subscription: dict[str, SubscriptionSocket] = {}
        self._sockets: set[SubscriptionSocket] = set()

    async def issue_token(self, subscription_ids: Sequence[str]) -> str:
        """Issue a single-use binding token for these subscriptions, which every gateway accepts."""
        token = secrets.token_urlsafe(TOKEN_BYTES)
        await self._database.run(
            self._tokens.add, token, list(subscription_ids), wall_ms() + int(TOKEN_LIFETIME_S * 1_000)
        )
        return token

    def has(self, subscription_id: str) -> bool:
        """Return whether a subscription has a connection."""
        return subscription_id in self._sockets_by_subscription

    async def post(self, subscription_id: str, body: bytes) -> str:
        """Send a notification. Return an empty string on success, or else the reason for the failure."""
        socket = self._sockets_by_subscription.get(subscription_id)
        if not await self._database.query(self._store.is_connected, subscription_id, self._gateway):
            if (
                self._sockets_by_subscription.get(subscription_id) is socket
            ):  # The client has reconnected to another gateway.
                self._sockets_by_subscription.pop(subscription_id, None)
            return "No WebSocket is connected."
        try:
            async with asyncio.timeout(SEND_TIMEOUT_S):
                if socket is not None:
                    await socket.send_str(body.decode())
                    return ""
        except ConnectionError, TimeoutError:
            if self._sockets_by_subscription.get(subscription_id) is socket:
                del self._sockets_by_subscription[subscription_id]
        return "No WebSocket is connected."

    async def open(self, owns: Ownership) -> web.StreamResponse:
        """Accept a WebSocket request. Raises Refused `gateway.subscriptions_full`."""
        if len(self._sockets) >= CONNECTIONS_MAX:
            raise Refused("gateway.subscriptions_full", f"at most {CONNECTIONS_MAX} WebSockets can be open")
        return SubscriptionSocket(lambda socket: self._serve(socket, owns))

    async def close(self) -> None:
        """Close all connections."""
        await asyncio.gather(*(socket.close(code=WSCloseCode.GOING_AWAY) for socket in self._sockets))

    async def _serve(self, socket: SubscriptionSocket, owns: Ownership) -> None:
        bound_ids: set[str] = set()
        self._sockets.add(socket)
        try:
            async with asyncio.timeout(CONNECTION_LIFETIME_S):
                while True:
                    message = await socket.receive(None if bound_ids else BIND_TIMEOUT_S)
                    if message.type is not WSMsgType.TEXT:
                        break
                    if not (requested_ids := await self._run_command(message.data, owns)):
                        break
                    for subscription_id in requested_ids:
                        self._sockets_by_subscription[subscription_id] = socket
                        bound_ids.add(subscription_id)
                        await socket.send_str((await self._greeting(subscription_id)).decode())
                        self._on_bound(subscription_id)
        except ConnectionError, TimeoutError:
            pass
        except Refused:
            await socket.close(code=WSCloseCode.TRY_AGAIN_LATER)
        finally:
            self._sockets.discard(socket)
            for subscription_id in bound_ids:
                if self._sockets_by_subscription.get(subscription_id) is socket:
                    del self._sockets_by_subscription[subscription_id]
            with contextlib.suppress(ConnectionError):
                await socket.close()

    async def _run_command(self, command_text: str, owns: Ownership) -> Sequence[str]:
        """Execute a `bind` or `bind-with-token` command and return its subscriptions, or none if it is invalid."""
        command, _, subscription_id = command_text.strip().partition(" ")
        if command == BIND_BY_ID and await owns(subscription_id):
            await self._database.run(self._store.connect, subscription_id, self._gateway)
            return [subscription_id]
        command, _, token = command_text.partition(":")
        return await self._database.run(self._bind, token.strip()) if command.strip() == BIND else ()

    def _bind(self, token: str) -> Sequence[str]:
        if self._tokens.find(token) is None:
            return ()
        with self._database.write():
            subscription_ids = self._tokens.take(token) or []
            for subscription_id in subscription_ids:
                self._store.connect(subscription_id, self._gateway)
        return subscription_ids
