"""A reserved port goes to nobody but the node it is for."""

from __future__ import annotations

import socket

import pytest

from consilium.runtime.net.ports import LOOPBACK, SHARES_RESERVED, Reservation, is_free, reserve_node_ports

pytestmark = pytest.mark.integration


def test_ports_are_different_and_free() -> None:
    with Reservation(5) as reserved:
        assert len(set(reserved.ports)) == 5
        reserved.yield_to_nodes()
        for port in reserved.ports:
            socket.create_server((LOOPBACK, port)).close()


@pytest.mark.skipif(
    not SHARES_RESERVED, reason="this system does not let a node listen on a port that is held"
)
def test_a_reserved_port_cannot_be_taken_by_an_outgoing_connection() -> None:
    with Reservation(1) as reserved, socket.create_server((LOOPBACK, 0)) as server:
        with socket.socket() as dialling, pytest.raises(OSError, match="in use"):
            dialling.bind((LOOPBACK, reserved.ports[0]))
        # A node that stopped listening for a while finds its port again, although somebody dialled it meanwhile.
        with socket.socket() as refused:
            assert refused.connect_ex((LOOPBACK, reserved.ports[0])) != 0
        with socket.create_server((LOOPBACK, reserved.ports[0])) as node:
            assert node.getsockname()[1] == reserved.ports[0]
        assert server.getsockname()[1] != reserved.ports[0]


def test_a_port_that_is_listened_on_is_not_free() -> None:
    with socket.create_server((LOOPBACK, 0)) as server:
        port = server.getsockname()[1]
        assert not is_free(LOOPBACK, port)
    assert is_free(LOOPBACK, port)


def test_releasing_a_reservation_twice_succeeds() -> None:
    reserved = Reservation(1)
    reserved.release()
    reserved.release()


@pytest.mark.skipif(not SHARES_RESERVED, reason="a node cannot listen where a port is held")
def test_node_ports_are_reserved_again_while_the_nodes_start() -> None:
    with Reservation(1) as reserved:
        place = LOOPBACK, reserved.ports[0]
    with socket.create_server((LOOPBACK, 0)) as other, reserve_node_ports([other.getsockname(), place]):
        with socket.socket() as stranger, pytest.raises(OSError, match="in use"):
            stranger.bind(place)
        socket.create_server(place).close()
    with socket.socket() as stranger:
        stranger.bind(place)
