"""Listen on one port over IPv4 and IPv6, accepting manually so that connections are counted before they use resources.

Each family has its own socket, so IPv4 clients have plain addresses and single-stack machines work. If the system
chooses the port, both sockets get the same one.

Source: socket(7), ipv6(7) (IPV6_V6ONLY).
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import ipaddress
import socket as sockets
from collections.abc import Callable, Sequence
from typing import Final

from consilium.runtime.logging.throttle import LogThrottle

ANY_ADDRESS: Final = "::"
"""All IPv4 and IPv6 addresses of this machine. `0.0.0.0` means all IPv4 addresses."""
LOOPBACK: Final = "localhost"
"""The loopback addresses, regardless of the hosts file (RFC 6761 section 6.3)."""
BOTH_FAMILIES: Final = {ANY_ADDRESS: ("0.0.0.0", "::"), LOOPBACK: ("127.0.0.1", "::1")}
BACKLOG: Final = 128
ACCEPTS_PER_TURN_MAX: Final = 16
"""The maximum number of connections accepted per event loop iteration.

Accepting several at once keeps a flood from filling the backlog while the loop is busy.
"""
ACCEPT_PAUSE_S: Final = 0.5
"""How long to pause after running out of file descriptors."""
PORTS_TRIED_MAX: Final = 16
ABSENT: Final = frozenset({errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL})
"""The errors which mean that this machine lacks an address or its family."""

AcceptCallback = Callable[[sockets.socket, str], None]
"""A callback that takes ownership of an accepted socket and receives the client's address."""


def is_loopback(host: str) -> bool:
    """Return whether a host is a loopback address or `localhost`."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == LOOPBACK


def is_address(host: str) -> bool:
    """Return whether a host is an IP address rather than a name, which may resolve differently elsewhere."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def addresses_of(host: str) -> list[tuple[sockets.AddressFamily, str]]:
    """Resolve a configured host to its addresses, IPv4 first. Raises OSError for an unknown name."""
    if host in BOTH_FAMILIES:
        return list(zip((sockets.AF_INET, sockets.AF_INET6), BOTH_FAMILIES[host], strict=True))
    with contextlib.suppress(ValueError):  # skip DNS for an IP address, because the resolver may hang
        family = sockets.AF_INET if ipaddress.ip_address(host).version == 4 else sockets.AF_INET6
        return [(family, host)]
    address_infos = sockets.getaddrinfo(host, None, type=sockets.SOCK_STREAM, flags=sockets.AI_PASSIVE)
    addresses = {(family, str(socket_address[0])) for family, _, _, _, socket_address in address_infos}
    return sorted(addresses, key=lambda address: (address[0] != sockets.AF_INET, address[1]))


def listen(host: str, port: int) -> list[sockets.socket]:
    """Open a listening socket on each of a host's addresses.

    Raises OSError if the port is in use, or if none of the addresses belongs to this machine.
    """
    addresses = addresses_of(host)
    for remaining_attempts in reversed(range(PORTS_TRIED_MAX)):
        listeners: list[sockets.socket] = []
        try:
            _open(addresses, port, listeners)
        except OSError as error:
            for listener in listeners:
                listener.close()
            if port or not listeners or error.errno != errno.EADDRINUSE or not remaining_attempts:
                raise
        else:
            return listeners
    raise OSError(errno.EADDRINUSE, "no port is free on both IPv4 and IPv6")


def _open(
    addresses: Sequence[tuple[sockets.AddressFamily, str]], port: int, listeners: list[sockets.socket]
) -> None:
    absent_error: OSError | None = None
    for family, address in addresses:
        socket_address = (address, listeners[0].getsockname()[1] if listeners else port)
        try:
            listener = sockets.create_server(socket_address, family=family, backlog=BACKLOG)
        except OSError as error:
            if error.errno not in ABSENT:
                raise
            absent_error = error
        else:
            listener.setblocking(False)
            listeners.append(listener)
    if not listeners and absent_error is not None:
        raise absent_error


class PortListener:
    """The listening sockets of one port. `name` is used in logs. Raises OSError as `listen` does."""

    def __init__(self, name: str, host: str, port: int) -> None:
        self._name = name
        self._throttle = LogThrottle()
        self._sockets = listen(host, port)
        self.port: int = self._sockets[0].getsockname()[1]

    async def run(self, on_accept: AcceptCallback) -> None:
        """Accept connections until cancelled.

        This uses reader callbacks, because `sock_accept` can leak a connection if it is cancelled at the wrong
        moment.
        """
        loop = asyncio.get_running_loop()
        while True:
            accept_failure: asyncio.Future[OSError] = loop.create_future()
            for listener in self._sockets:
                loop.add_reader(listener, self._accept, listener, on_accept, accept_failure)
            try:
                error = await accept_failure
            finally:
                for listener in self._sockets:
                    loop.remove_reader(listener)
            if (suppressed_count := self._throttle.due(error.errno)) is not None:
                import structlog  # imported late, because commands use this module without logging

                log = structlog.get_logger("consilium.door")
                log.warning(f"{self._name}.accept_failed", error=str(error), unsaid=suppressed_count)
            await asyncio.sleep(ACCEPT_PAUSE_S)

    def close(self) -> None:
        """Close the sockets. `run` must have ended first."""
        for listener in self._sockets:
            listener.close()

    def _accept(
        self, listener: sockets.socket, on_accept: AcceptCallback, accept_failure: asyncio.Future[OSError]
    ) -> None:
        for _ in range(ACCEPTS_PER_TURN_MAX):
            try:
                client_socket, client_address = listener.accept()
            except BlockingIOError, InterruptedError, ConnectionAbortedError:
                return
            except OSError as error:  # out of descriptors
                if not accept_failure.done():
                    accept_failure.set_result(error)
                return
            client_socket.setblocking(False)
            on_accept(client_socket, str(client_address[0]))
