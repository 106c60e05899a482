"""Find free local ports, and reserve them until a node listens on them.

A released port could be given to another program. A reservation therefore stays bound with SO_REUSEADDR, without
listening. The system then assigns the port to no other listener or outgoing connection, but a node that also sets
SO_REUSEADDR can listen on it. On systems that forbid the second bind, the reservation is released just before the
node starts.

Source: socket(7), SO_REUSEADDR.
"""

from __future__ import annotations

import contextlib
import socket
import sys
from collections.abc import Collection, Iterable, Iterator
from types import TracebackType
from typing import Final

from consilium.runtime.net.listener import ABSENT, PORTS_TRIED_MAX, addresses_of

LOOPBACK: Final = "127.0.0.1"
SHARES_RESERVED: Final = sys.platform == "linux"
TRIED_MAX: Final = 200


class Reservation:
    """A context manager that reserves free ports on one address. `release` is idempotent."""

    def __init__(self, count: int, host: str = LOOPBACK) -> None:
        self._sockets: list[socket.socket] = []
        try:
            for _ in range(count):
                self._sockets.append(bound(host, 0))
        except OSError:
            self.release()
            raise
        self.ports: tuple[int, ...] = tuple(bound_socket.getsockname()[1] for bound_socket in self._sockets)

    def yield_to_nodes(self) -> None:
        """Allow nodes to listen on the ports, releasing them if the system cannot share a reservation."""
        if not SHARES_RESERVED:
            self.release()

    def release(self) -> None:
        """Release the ports."""
        while self._sockets:
            self._sockets.pop().close()

    def __enter__(self) -> Reservation:
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, _error: BaseException | None, _trace: TracebackType | None
    ) -> None:
        self.release()


@contextlib.contextmanager
def reserve_node_ports(addresses: Iterable[tuple[str, int]]) -> Iterator[None]:
    """Reserve the nodes' ports while they start, so that no outgoing connection takes one.

    A port that cannot be reserved is skipped; the node reports the conflict when it starts.
    """
    with contextlib.ExitStack() as stack:
        for host, port in addresses if SHARES_RESERVED else ():
            with contextlib.suppress(OSError):
                stack.enter_context(bound(host, port))
        yield


@contextlib.contextmanager
def reserve_port(host: str, preferred_port: int) -> Iterator[int]:
    """Reserve a port on all of a host's addresses for a process that starts in the block.

    Yields `preferred_port`, or a free port if that is 0 or in use. Yields 0 if none is found, so that the process
    chooses its own.
    """
    for requested_port in (preferred_port, *[0] * PORTS_TRIED_MAX):
        with contextlib.ExitStack() as stack:
            port = requested_port
            try:
                for _, address in addresses_of(host):
                    try:
                        port = stack.enter_context(bound(address, port)).getsockname()[1]
                    except OSError as error:
                        if error.errno not in ABSENT:
                            raise
            except OSError:
                continue
            if not SHARES_RESERVED:
                stack.close()
            yield port
            return
    yield 0


def bound(host: str, port: int) -> socket.socket:
    """Return a socket that is bound to a port without listening. Raises OSError if the port is in use."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    bound_socket = socket.socket(family, socket.SOCK_STREAM)
    try:
        bound_socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound_socket.bind((host, port))
    except OSError:
        bound_socket.close()
        raise
    return bound_socket


def is_free(host: str, port: int) -> bool:
    """Return whether a node could listen on this host and port now."""
    with contextlib.suppress(OSError):
        for _, address in addresses_of(host):
            try:
                bound(address, port).close()
            except OSError as error:
                if error.errno not in ABSENT:
                    raise
        return True
    return False


def is_local_host(host: str) -> bool:
    """Return whether a host is an address or name of this machine."""
    with contextlib.suppress(OSError):
        for _, address in addresses_of(host):
            with contextlib.suppress(OSError):
                bound(address, 0).close()
                return True
    return False


def first_free(host: str, port: int, excluded_ports: Collection[int] = ()) -> int:
    """Return the first free port from `port` upwards that is not in `excluded_ports`.

    If none is found within TRIED_MAX, return `port`; the node reports the conflict when it starts.
    """
    port_range = range(port, port + TRIED_MAX)
    return next(
        (
            candidate_port
            for candidate_port in port_range
            if candidate_port not in excluded_ports and is_free(host, candidate_port)
        ),
        port,
    )
