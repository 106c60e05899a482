from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from consilium.node.rpc.clients import HTTP_RESERVED_SLOTS, OWN_RESERVED_SLOTS, Client, Clients


@dataclass(eq=False)
class Line:
    """A connection."""

    transport: object | None = field(default_factory=object)

    def close(self) -> None:
        self.transport = None


def enter(clients: Clients, line: Line, *, is_own: bool = False, is_socket: bool = False) -> Client | None:
    return clients.enter(line, line.close, is_own=is_own, is_socket=is_socket)


def busy(clients: Clients, line: Line, **kind: bool) -> bool:
    client = enter(clients, line, **kind)
    if client is not None:
        client.running += 1
    return client is not None


def test_the_longest_idle_client_is_evicted_first_and_the_institutions_own_last() -> None:
    clients = Clients(3)
    own, first, second = Line(), Line(), Line()
    assert enter(clients, own, is_own=True)
    assert enter(clients, first)
    assert enter(clients, second)
    with enter(clients, first) or clients_full():
        pass
    assert enter(clients, Line())
    assert [line.transport is None for line in (own, first, second)] == [False, False, True]
    assert enter(clients, Line())
    assert enter(clients, Line())
    assert own.transport is not None


def clients_full() -> Client:
    raise AssertionError("no place")


def test_busy_clients_are_never_evicted_and_slots_are_reserved_by_kind() -> None:
    clients = Clients(2)
    lines = [Line(), Line()]
    assert all(busy(clients, line, is_socket=True) for line in lines)
    assert not busy(clients, Line(), is_socket=True)
    assert all(busy(clients, Line()) for _ in range(HTTP_RESERVED_SLOTS))
    assert not busy(clients, Line())
    assert all(busy(clients, Line(), is_own=True) for _ in range(OWN_RESERVED_SLOTS))
    assert not busy(clients, Line(), is_own=True)
    assert all(line.transport is not None for line in lines)


def test_a_disconnected_client_frees_its_slot() -> None:
    clients = Clients(1)
    line = Line()
    assert busy(clients, line, is_socket=True)
    line.transport = None
    assert busy(clients, Line(), is_socket=True)


def test_a_websocket_reports_its_own_idle_time() -> None:
    clients = Clients(1)
    line = Line()
    quiet: list[float | None] = [None]
    since: Callable[[], float | None] = lambda: quiet[0]  # noqa: E731
    assert busy(clients, line, is_socket=True)
    clients.follow(line, since, line.close)
    assert not busy(clients, Line(), is_socket=True)
    quiet[0] = 1.0
    assert busy(clients, Line(), is_socket=True)
    assert line.transport is None
