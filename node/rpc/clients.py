"""Limit the number of open RPC connections by evicting idle ones.

The longest-idle connection goes first, and the institution's own (local programs and token holders) go last. A
connection with a running call or a subscription is never evicted, so extra slots are reserved for short HTTP calls
and for the institution's own clients.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from typing import Final, Protocol

from consilium.runtime.clock import monotonic_s

HTTP_RESERVED_SLOTS: Final = 64
"""Extra slots beyond the limit for plain HTTP connections."""
OWN_RESERVED_SLOTS: Final = 32
"""Further extra slots for the institution's own clients."""


class Connection(Hashable, Protocol):
    """The part of aiohttp's protocol that is used here. `transport` is None once the client has disconnected."""

    @property
    def transport(self) -> object | None: ...


@dataclass(eq=False)
class Client:
    """A connection that has made a request."""

    is_own: bool
    close: Callable[[], None]
    """Closes the idle connection to free its slot."""
    running: int = 0
    """Requests that are being answered."""
    idle_since_s: float = field(default_factory=monotonic_s)
    quiet_since_s: Callable[[], float | None] | None = None
    """For a WebSocket, returns since when it has had no calls or subscriptions, or None while it has."""

    def idle_s(self) -> float | None:
        """Return the monotonic time since which the connection has been idle, or None while it is busy."""
        if self.quiet_since_s is not None:
            return self.quiet_since_s()
        return None if self.running else self.idle_since_s

    def __enter__(self) -> Client:
        self.running += 1
        return self

    def __exit__(self, *_: object) -> None:
        self.running -= 1
        self.idle_since_s = monotonic_s()


class Clients:
    """The open RPC connections. `clients_max` is the limit, excluding reserved slots."""

    def __init__(self, clients_max: int) -> None:
        self.clients_max = clients_max
        self._clients: dict[Connection, Client] = {}

    def enter(
        self, connection: Connection, close: Callable[[], None], *, is_own: bool, is_socket: bool
    ) -> Client | None:
        """Return a connection's client, allocating a slot if necessary, or None if no slot is available."""
        existing_client = self._clients.pop(connection, None)
        other_count = self._count_connected()
        if other_count >= self.clients_max and self._evict_idle():
            other_count -= 1
        reserved_slots = (0 if is_socket else HTTP_RESERVED_SLOTS) + (OWN_RESERVED_SLOTS if is_own else 0)
        if other_count >= self.clients_max + reserved_slots:
            return None
        client = existing_client or Client(is_own, close)
        client.is_own = client.is_own or is_own
        self._clients[connection] = client
        return client

    def follow(
        self, connection: Connection, quiet_since_s: Callable[[], float | None], close: Callable[[], None]
    ) -> None:
        """Record that a connection became a WebSocket, which tracks its own idle time."""
        client = self._clients.get(connection)
        if client is not None:
            client.quiet_since_s, client.close = quiet_since_s, close

    def _count_connected(self) -> int:
        """Return the number of open connections."""
        if len(self._clients) >= self.clients_max:
            self._clients = {
                connection: client
                for connection, client in self._clients.items()
                if connection.transport is not None
            }
        return len(self._clients)

    def _evict_idle(self) -> bool:
        idle_clients = [
            (client.is_own, since_s, index)
            for index, client in enumerate(self._clients.values())
            if (since_s := client.idle_s()) is not None
        ]
        if not idle_clients:
            return False
        _, _, index = min(idle_clients)
        connection = list(self._clients)[index]
        self._clients.pop(connection).close()
        return True
