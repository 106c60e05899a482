"""Listening at one port, of IPv4 and of IPv6, and accepting by hand: callers are counted before they cost anything.

Each family has a socket of its own, so that a caller of IPv4 is known by its plain address, and a machine that has one
family alone is served too. Where the port is the system's choice, both get the same.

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
"""Every address of this machine, of both families. `0.0.0.0` is every one of IPv4."""
LOOPBACK: Final = "localhost"
"""This machine alone, whatever its own table of names says (RFC 6761 section 6.3)."""
BOTH_FAMILIES: Final = {ANY_ADDRESS: ("0.0.0.0", "::"), LOOPBACK: ("127.0.0.1", "::1")}
BACKLOG: Final = 128
ACCEPTS_PER_TURN_MAX: Final = 16
"""So that strangers who come fast do not fill the system's backlog while the event loop is busy."""
ACCEPT_PAUSE_S: Final = 0.5
"""How long to wait when the system has no descriptor left for another connection."""
PORTS_TRIED_MAX: Final = 16
ABSENT: Final = frozenset({errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL})
"""What the system says where it has no such address, or none of that family."""

LetIn = Callable[[sockets.socket, str], None]
"""Takes over a connection, and is told from which address."""


def is_loopback(host: str) -> bool:
    """Whether an address, or the name of one, is this machine's alone."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == LOOPBACK


def is_address(host: str) -> bool:
    """Whether a host is given by its address, and not by a name, which may mean another one elsewhere."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def addresses_of(host: str) -> list[tuple[sockets.AddressFamily, str]]:
    """What a configured host means: one address, or those of a name, IPv4 first. Raises OSError for an unknown name."""
    if host in BOTH_FAMILIES:
        return list(zip((sockets.AF_INET, sockets.AF_INET6), BOTH_FAMILIES[host], strict=True))
    with contextlib.suppress(ValueError):  # an address needs no name server, which may be silent
        family = sockets.AF_INET if ipaddress.ip_address(host).version == 4 else sockets.AF_INET6
        return [(family, host)]
    found = sockets.getaddrinfo(host, None, type=sockets.SOCK_STREAM, flags=sockets.AI_PASSIVE)
    addresses = {(family, str(place[0])) for family, _, _, _, place in found}
    return sorted(addresses, key=lambda one: (one[0] != sockets.AF_INET, one[1]))


def listen(host: str, port: int) -> list[sockets.socket]:
    """A listening socket for each address. Raises OSError where the port is taken at one, or the host has none here."""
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


class Door:
    """The sockets of one port. Raises OSError as `listen`. `name` is for the log."""

    def __init__(self, name: str, host: str, port: int) -> None:
        self._name = name
        self._throttle = LogThrottle()
        self._sockets = listen(host, port)
        self.port: int = self._sockets[0].getsockname()[1]

    async def run(self, let_in: LetIn) -> None:
        """Accept until cancelled.

        Reader callbacks, not `sock_accept`: that loses a connection unclosed when it is cancelled in the wrong moment.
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
                import structlog  # commands import this module for its addresses, and log nothing

                log = structlog.get_logger("consilium.door")
                log.warning(f"{self._name}.accept_failed", error=str(error), unsaid=unsaid)
            await asyncio.sleep(ACCEPT_PAUSE_S)

    def close(self) -> None:
        """Stop listening. `run` has ended before."""
        for one in self._sockets:
            one.close()

    def _accept(self, listening: sockets.socket, let_in: LetIn, failed: asyncio.Future[OSError]) -> None:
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
