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
"""Several connections are accepted per loop iteration, so that a flood does not fill the backlog of a busy loop."""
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
    found = sockets.getaddrinfo(host, None, type=sockets.SOCK_STREAM, flags=sockets.AI_PASSIVE)
    addresses = {(family, str(place[0])) for family, _, _, _, place in found}
    return sorted(addresses, key=lambda one: (one[0] != sockets.AF_INET, one[1]))


def listen(host: str, port: int) -> list[sockets.socket]:
    """Open a listening socket on each of a host's addresses.

    Raises OSError if the port is in use, or if none of the addresses belongs to this machine.
    """
    addresses = addresses_of(host)
    for left in reversed(range(PORTS_TRIED_MAX)):
        opened: list[sockets.socket] = []
        try:
            _open(addresses, port, opened)
        except OSError as error:
            for one in opened:
                one.close()
            if port or not opened or error.errno != errno.EADDRINUSE or not left:
                raise
        else:
            return opened
    raise OSError(errno.EADDRINUSE, "no port is free in both families")


def _open(
    addresses: Sequence[tuple[sockets.AddressFamily, str]], port: int, opened: list[sockets.socket]
) -> None:
    absent: OSError | None = None
    for family, address in addresses:
        place = (address, opened[0].getsockname()[1] if opened else port)
        try:
            one = sockets.create_server(place, family=family, backlog=BACKLOG)
        except OSError as error:
            if error.errno not in ABSENT:
                raise
            absent = error
        else:
            one.setblocking(False)
            opened.append(one)
    if not opened and absent is not None:
        raise absent


class PortListener:
    """The listening sockets of one port. `name` is used in logs. Raises OSError as `listen` does."""

    def __init__(self, name: str, host: str, port: int) -> None:
        self._name = name
        self._throttle = LogThrottle()
        self._sockets = listen(host, port)
        self.port: int = self._sockets[0].getsockname()[1]

    async def run(self, let_in: AcceptCallback) -> None:
        """Accept connections until cancelled.

        This uses reader callbacks, because `sock_accept` can leak a connection if it is cancelled at the wrong
        moment.
        """
        loop = asyncio.get_running_loop()
        while True:
            failed: asyncio.Future[OSError] = loop.create_future()
            for one in self._sockets:
                loop.add_reader(one, self._accept, one, let_in, failed)
            try:
                error = await failed
            finally:
                for one in self._sockets:
                    loop.remove_reader(one)
            if (unsaid := self._throttle.due(error.errno)) is not None:
                import structlog  # imported late, because commands use this module without logging

                log = structlog.get_logger("consilium.door")
                log.warning(f"{self._name}.accept_failed", error=str(error), unsaid=unsaid)
            await asyncio.sleep(ACCEPT_PAUSE_S)

    def close(self) -> None:
        """Close the sockets. `run` must have ended first."""
        for one in self._sockets:
            one.close()

    def _accept(
        self, listening: sockets.socket, let_in: AcceptCallback, failed: asyncio.Future[OSError]
    ) -> None:
        for _ in range(ACCEPTS_PER_TURN_MAX):
            try:
                raw, name = listening.accept()
            except (BlockingIOError, InterruptedError, ConnectionAbortedError):
                return
            except OSError as error:  # out of descriptors
                if not failed.done():
                    failed.set_result(error)
                return
            raw.setblocking(False)
            let_in(raw, str(name[0]))
