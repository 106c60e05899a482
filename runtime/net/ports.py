"""Free ports of this machine, asked from the system, and held until a node has taken them.

A port that was asked for and let go can be given to the next program that asks. A reservation stays bound, with
SO_REUSEADDR and without listening: the system gives the port to nobody else, neither to a listener that asks for any
port nor to an outgoing connection, and a node (which sets SO_REUSEADDR too) can still listen on it. Where a system
does not allow this second binding, the reservation is let go just before the node starts.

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
    """Some ports of one address. A context manager; `release` may be called twice."""

    def __init__(self, count: int, host: str = LOOPBACK) -> None:
        self._sockets: list[socket.socket] = []
        try:
            for _ in range(count):
                self._sockets.append(bound(host, 0))
        except OSError:
            self.release()
            raise
        self.ports: tuple[int, ...] = tuple(held.getsockname()[1] for held in self._sockets)

    def yield_to_nodes(self) -> None:
        """Let the nodes listen now."""
        if not SHARES_RESERVED:
            self.release()

    def release(self) -> None:
        """Give the ports back to the system."""
        while self._sockets:
            self._sockets.pop().close()

    def __enter__(self) -> Reservation:
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, _error: BaseException | None, _trace: TracebackType | None
    ) -> None:
        self.release()


@contextlib.contextmanager
def held_for_nodes(places: Iterable[tuple[str, int]]) -> Iterator[None]:
    """Reserve these ports again while their nodes start, which takes seconds: any connection of this machine could be
    given one meanwhile. What cannot be held is left: the node's start says who has it."""
    with contextlib.ExitStack() as stack:
        for host, port in places if SHARES_RESERVED else ():
            with contextlib.suppress(OSError):
                stack.enter_context(bound(host, port))
        yield


@contextlib.contextmanager
def chosen_and_held(host: str, wanted: int) -> Iterator[int]:
    """A port for a process that starts in the block, reserved at each of the host's addresses: the `wanted` one, or
    the system's choice where that is 0 or taken. 0 where none is found: the process then asks the system itself."""
    for asked in (wanted, *[0] * PORTS_TRIED_MAX):
        with contextlib.ExitStack() as stack:
            port = asked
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
    """A socket that holds a port without listening. Raises OSError where the port is taken."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    held = socket.socket(family, socket.SOCK_STREAM)
    try:
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        held.bind((host, port))
    except OSError:
        held.close()
        raise
    return held


def is_free(host: str, port: int) -> bool:
    """Whether a node could listen there now."""
    with contextlib.suppress(OSError):
        for _, address in addresses_of(host):
            try:
                bound(address, port).close()
            except OSError as error:
                if error.errno not in ABSENT:
                    raise
        return True
    return False


def is_here(host: str) -> bool:
    """Whether a configured host is this machine: one of its addresses, or a name of one."""
    with contextlib.suppress(OSError):
        for _, address in addresses_of(host):
            with contextlib.suppress(OSError):
                bound(address, 0).close()
                return True
    return False


def first_free(host: str, port: int, besides: Collection[int] = ()) -> int:
    """The first port from `port` on where a node could listen, and that none of `besides` is. `port` itself where there
    is none within reach: the node's start says who has it."""
    reach = range(port, port + TRIED_MAX)
    return next((one for one in reach if one not in besides and is_free(host, one)), port)
