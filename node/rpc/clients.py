"""Which connections may stay, when there are more than may be open at a time.

Who is idle goes first, the longest idle before the others, and the institution's own last: programs of this machine,
and holders of the node's token. Nobody who is being answered, or follows events, is sent away for a newcomer; so some
places are kept beside the limit, for single calls, which end soon, and for the institution's own.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from typing import Final, Protocol

from consilium.runtime.clock import monotonic_s

CALLS_KEPT: Final = 64
"""Places beyond the limit for connections that are no WebSockets."""
OWN_KEPT: Final = 32
"""Places beyond all others for the institution's own."""


class Connection(Hashable, Protocol):
    """What is known of a connection: aiohttp's protocol, whose transport is None once the client is gone."""

    @property
    def transport(self) -> object | None: ...


@dataclass(eq=False)
class Client:
    """A connection that has asked something."""

    is_own: bool
    close: Callable[[], None]
    """End the connection: it is idle, and somebody else needs the place."""
    running: int = 0
    """Requests that are being answered."""
    idle_since_s: float = field(default_factory=monotonic_s)
    quiet_since_s: Callable[[], float | None] | None = None
    """Of a WebSocket: since when nothing was asked and no events are followed; None while something is."""

    def idle_s(self) -> float | None:
        """Since when it is idle; None while it is not."""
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
    """All of them. `clients_max` is how many there may be, beside those for whom places are kept."""

    def __init__(self, clients_max: int) -> None:
        self.clients_max = clients_max
        self._clients: dict[Connection, Client] = {}

    def enter(
        self, connection: Connection, close: Callable[[], None], *, is_own: bool, is_socket: bool
    ) -> Client | None:
        """The client behind a connection, which gets a place if it has none; None where there is none for it."""
        known = self._clients.pop(connection, None)
        others = self._others()
        if others >= self.clients_max and self._send_away():
            others -= 1
        kept = (0 if is_socket else CALLS_KEPT) + (OWN_KEPT if is_own else 0)
        if others >= self.clients_max + kept:
            return None
        client = known or Client(is_own, close)
        client.is_own = client.is_own or is_own
        self._clients[connection] = client
        return client

    def follow(
        self, connection: Connection, quiet_since_s: Callable[[], float | None], close: Callable[[], None]
    ) -> None:
        """A connection has become a WebSocket, which knows best when it is idle."""
        client = self._clients.get(connection)
        if client is not None:
            client.quiet_since_s, client.close = quiet_since_s, close

    def _others(self) -> int:
        """How many are connected."""
        if len(self._clients) >= self.clients_max:
            self._clients = {
                one: client for one, client in self._clients.items() if one.transport is not None
            }
        return len(self._clients)

    def _send_away(self) -> bool:
        idle = [
            (client.is_own, since_s, place)
            for place, client in enumerate(self._clients.values())
            if (since_s := client.idle_s()) is not None
        ]
        if not idle:
            return False
        _, _, place = min(idle)
        connection = list(self._clients)[place]
        self._clients.pop(connection).close()
        return True
