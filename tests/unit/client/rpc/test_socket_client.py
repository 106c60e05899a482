"""Calls that share a WebSocket, and go on without it where it is lost."""

from __future__ import annotations

import pytest

from consilium.client.rpc.socket_client import SocketClient
from consilium.ledger.errors import Refused
from tests.unit.node.fake_node import FakeNode, served

pytestmark = pytest.mark.integration


async def test_calls_go_over_one_socket_and_over_http_once_it_is_lost() -> None:
    async with served(FakeNode()) as running, SocketClient(running.url) as client:
        over_it = await client.status()
        assert client._websocket is not None
        await client._websocket.__aexit__()
        assert await client.status() == over_it
        with pytest.raises(Refused, match=r"rpc\.unknown_method"):
            await client.call("no.such")


async def test_a_batch_is_sent_as_one_websocket_message() -> None:
    keys = [bytes([number]) * 9 for number in range(70)]
    async with served(FakeNode()) as running, SocketClient(running.url) as client:
        assert client._websocket is not None
        over_it = await client._websocket.batch("node.status", [{}] * 3, dict, 5.0)
        assert len(over_it) == 3
        over_it = await client.states(keys)
        assert await client.states([]) == []
        await client._websocket.__aexit__()
        assert await client.states(keys) == over_it
        assert len(over_it) == len(keys)
