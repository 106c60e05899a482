"""The loopback client handles a node's responses as the aiohttp client does, and reuses only sound connections."""

from __future__ import annotations

import asyncio
import socket
from contextlib import asynccontextmanager

import pytest

from consilium.client.rpc import loopback, transport
from consilium.client.rpc.local_client import LocalClient
from consilium.client.rpc.transport import ConnectionLost
from consilium.ledger.errors import Refused
from tests.unit.node.fake_node import TOKEN, FakeNode, served

pytestmark = pytest.mark.integration

JSON = b"Content-Type: application/json; charset=utf-8\r\n"
KEPT = b"HTTP/1.0 200 OK\r\nConnection: keep-alive\r\n" + JSON + b"Content-Length: 2\r\n\r\n{}"


@asynccontextmanager
async def answering(response, *, requests_per_connection=1):
    """Serve a fixed response, unless it is None. Yield the URL and a queue with the connection of each request."""
    connections, handlers = asyncio.Queue(), []

    async def handle(reader, writer):
        handlers.append(asyncio.current_task())
        try:
            for _ in range(requests_per_connection):
                await reader.readuntil(b"REQUEST")
                connections.put_nowait(writer)
                if response is None:
                    await reader.read()
                else:
                    writer.write(response)
        except asyncio.IncompleteReadError, ConnectionError:
            pass
        finally:
            writer.close()

    async with await asyncio.start_server(handle, "127.0.0.1", 0) as server:
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/rpc", connections
        await asyncio.gather(*handlers)


async def outcome(pool, url):
    try:
        return await transport.post(pool, url, b"REQUEST", None)
    except ConnectionLost as lost:
        return "lost", lost.sent
    except Refused as refusal:
        return refusal.code


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        (KEPT, b"{}"),
        (b"HTTP/1.0 200 OK\r\n" + JSON + b"\r\n[1]", b"[1]"),
        (b"HTTP/1.1 400 Bad Request\r\n" + JSON + b"Content-Length: 2\r\n\r\n{}", b"{}"),
        (b"HTTP/1.0 503 Busy\r\nContent-Length: 0\r\n\r\n", ("lost", False)),
        (b"HTTP/1.0 302 Found\r\nLocation: /\r\nContent-Length: 0\r\n\r\n", "rpc.remote_error"),
        (b"HTTP/1.0 200 OK\r\n" + JSON + b"Content-Length: 9\r\n\r\n123456789", "rpc.remote_error"),
        (b"HTTP/1.0 200 OK\r\n" + JSON + b"\r\n123456789", "rpc.remote_error"),
        (b"HTTP/1.0 200 OK\r\n" + JSON + b"Content-Length: 5\r\n\r\n{}", ("lost", True)),
        (b"HTTP/1.0 200 OK\r\n" + JSON + b"Content-Length: -1\r\n\r\n{}", ("lost", True)),
        (b"HTTP/1.0 200 OK\r\nLong: " + b"x" * 70_000 + b"\r\n\r\n", ("lost", True)),
        (b"another protocol\r\n\r\n", ("lost", True)),
        (b"", ("lost", True)),
    ],
    ids=range(12),
)
async def test_the_loopback_and_aiohttp_clients_give_the_same_result(monkeypatch, response, expected):
    monkeypatch.setattr(transport, "ANSWER_BYTES_MAX", 8)
    async with answering(response) as (url, _), transport.open_session(None) as session:
        pool = loopback.LoopbackConnections(url, 1)
        assert (await outcome(pool, url), await outcome(session, url)) == (expected, expected)
        pool.close()


async def test_a_request_is_not_sent_if_nothing_listens():
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{reserved.getsockname()[1]}/rpc"
        assert await outcome(loopback.LoopbackConnections(url, 1), url) == ("lost", False)


async def test_concurrent_requests_share_a_bounded_pool():
    async with answering(KEPT, requests_per_connection=9) as (url, connections):
        pool = loopback.LoopbackConnections(url, 2)
        assert await asyncio.gather(*(outcome(pool, url) for _ in range(6))) == [b"{}"] * 6
        pool.close()
    assert len({connections.get_nowait() for _ in range(6)}) <= 2


async def test_a_request_that_outlives_its_pool_leaves_no_connection_open():
    async with answering(KEPT, requests_per_connection=2) as (url, _):
        pool = loopback.LoopbackConnections(url, 1)
        pool.close()
        assert (await outcome(pool, url), pool._idle_connections) == (b"{}", [])


async def test_a_cancelled_request_closes_its_connection():
    async with answering(None) as (url, connections):
        request = asyncio.create_task(outcome(loopback.LoopbackConnections(url, 1), url))
        writer = await connections.get()
        request.cancel()
        await writer.wait_closed()
        await asyncio.gather(request, return_exceptions=True)
    assert request.cancelled()


async def test_a_token_cannot_inject_an_http_header():
    url = "http://127.0.0.1:1/rpc"
    with pytest.raises(ValueError, match="control character"):
        await transport.post(loopback.LoopbackConnections(url, 1), url, b"", "a\r\nHost: b")


@pytest.mark.parametrize(
    "url", ["https://127.0.0.1:1", "http://127.0.0.1.example:1", "http://127.0.0.1:1/proxy", "http://[::1]:1"]
)
def test_other_addresses_are_not_treated_as_loopback(url):
    assert not loopback.is_loopback(url)


async def test_a_local_client_calls_a_node_and_opens_a_websocket_on_demand():
    async with served(FakeNode()) as running, LocalClient(running.url, TOKEN) as rpc:
        large = bytes(2 * 1024 * 1024)
        (digest,) = await rpc.put_envelopes([large])
        assert await rpc.get_envelope(digest) == large
        assert (len(rpc._loopback._idle_connections), rpc._session) == (1, None)
        async with rpc.socket() as websocket:
            assert await websocket.call("node.status", {}, dict, 30) == await rpc.status()
