from __future__ import annotations

import asyncio
import contextlib
import json
import ssl
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from hypothesis import given, settings, strategies as st

from consilium.client.rpc import RpcClient
from consilium.config.sections.node import RpcSection
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.node.rpc import clients, server as rpc
from consilium.runtime.net import http_listener
from tests.support.servers.certificates import self_signed
from tests.unit.node.fake_node import TOKEN, FakeNode, Running, event_at, served, transaction_id

pytestmark = pytest.mark.integration

STATUS = {"jsonrpc": "2.0", "method": "node.status", "id": 1}
ID = transaction_id(b"x").hex()


@pytest.fixture
async def http() -> AsyncIterator[aiohttp.ClientSession]:
    async with aiohttp.ClientSession() as session:
        yield session


@pytest.fixture
async def running() -> AsyncIterator[Running]:
    async with served() as found:
        yield found


async def post(http: aiohttp.ClientSession, running: Running, body: Any, **headers: str) -> tuple[int, Any]:
    data = body if isinstance(body, bytes) else json.dumps(body).encode()
    given_headers = {
        "Content-Type": "application/json",
        **{k.replace("_", "-"): v for k, v in headers.items()},
    }
    async with http.post(running.url, data=data, headers=given_headers) as response:
        raw = await response.read()
        return response.status, json.loads(raw) if raw else None


async def test_the_server_handles_a_request_a_batch_and_notifications(
    http: aiohttp.ClientSession, running: Running
) -> None:
    status, answer = await post(http, running, STATUS)
    assert (status, answer["id"], answer["result"]["height"]) == (200, 1, 0)
    status, answers = await post(http, running, [STATUS, {**STATUS, "id": 2}])
    assert (status, [one["id"] for one in answers]) == (200, [1, 2])
    assert await post(http, running, {"jsonrpc": "2.0", "method": "node.status"}) == (204, None)
    status, answer = await post(http, running, b"{")
    assert (status, answer["error"]["code"]) == (200, -32700)


async def test_the_health_and_metrics_endpoints_respond(
    http: aiohttp.ClientSession, running: Running
) -> None:
    base = running.url.removesuffix("/rpc")
    async with http.get(f"{base}/healthz") as response:
        assert (response.status, await response.json()) == (200, {"healthy": True, "reason": ""})
    running.node.is_healthy = False
    async with http.get(f"{base}/healthz", headers={"Host": "any.name"}) as response:
        assert (response.status, (await response.json())["reason"]) == (503, "the disk is full")
    await post(http, running, STATUS)
    async with http.get(f"{base}/metrics") as response:
        assert response.status == 200
        assert 'consilium_rpc_seconds_count{method="node.status",outcome="ok"} 1.0' in await response.text()


@pytest.mark.parametrize(
    ("headers", "allowed"),
    [
        ({}, False),
        ({"Authorization": f"Bearer {TOKEN}"}, True),
        ({"Authorization": f"bearer {TOKEN}"}, True),
        ({"Authorization": f"Basic {TOKEN}"}, False),
        ({"Authorization": TOKEN}, False),
        ({"Authorization": "Bearer "}, False),
        ({"Authorization": f"Bearer {TOKEN}0"}, False),
        ({"Authorization": f"Bearer {TOKEN[:-1]}"}, False),
        ({"Authorization": "Bearer \u00e9"}, False),
    ],
)
async def test_privileged_methods_need_the_token_even_from_loopback(
    http: aiohttp.ClientSession, running: Running, headers: dict[str, str], allowed: bool
) -> None:
    body = {"jsonrpc": "2.0", "method": "vault.put", "params": {"envelopes": ["AAAA"]}, "id": 1}
    _, answer = await post(http, running, body, **headers)
    assert ("result" in answer) is allowed
    assert bool(running.node.envelopes) is allowed
    if not allowed:
        assert answer["error"]["data"]["code"] == "rpc.unauthorised"
    async with http.ws_connect(running.url, headers=headers) as socket:
        await socket.send_json(body)
        assert ("result" in await socket.receive_json()) is allowed


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 200),
        ({"Host": "localhost:1"}, 200),
        ({"Host": "[::1]:80"}, 200),
        ({"Host": "10.1.2.3"}, 200),
        ({"Host": "node.clinic.example:8000"}, 200),
        ({"Host": "attacker.example"}, 403),
        ({"Host": "127.0.0.1.attacker.example"}, 403),
        ({"Host": ""}, 403),
        ({"Origin": "https://portal.example"}, 200),
        ({"Origin": "https://attacker.example"}, 403),
        ({"Origin": "null"}, 403),
        ({"Content-Type": "text/plain"}, 415),
        ({"Content-Type": "application/x-www-form-urlencoded"}, 415),
        ({"Content-Type": "application/json; charset=utf-8"}, 200),
        ({"Content-Encoding": "gzip"}, 415),
    ],
)
async def test_requests_that_a_cross_origin_web_page_could_send_are_rejected(
    http: aiohttp.ClientSession, headers: dict[str, str], status: int
) -> None:
    async with served(hosts=["node.clinic.example"], cors_origins=["https://portal.example"]) as running:
        found, answer = await post(http, running, STATUS, **headers)
        assert found == status
        assert ("result" in answer) is (status == 200)
        if status in (200, 403) and "Content-Type" not in headers:
            socket = http.ws_connect(running.url, headers=headers)
            if status == 200:
                async with socket:
                    pass
            else:
                with pytest.raises(aiohttp.WSServerHandshakeError) as refused:
                    await socket
                assert refused.value.status == 403


async def test_the_nodes_own_pages_may_call_the_rpc(http: aiohttp.ClientSession) -> None:
    async with served(hosts=["node.clinic.example"]) as running:
        for host, origin, status in (
            ("localhost:7200", "http://localhost:7200", 200),
            ("node.clinic.example", "https://node.clinic.example", 200),  # behind a proxy that speaks TLS
            ("localhost:7200", "http://localhost:7201", 403),
            ("attacker.example", "http://attacker.example", 403),
        ):
            assert (await post(http, running, STATUS, Host=host, Origin=origin))[0] == status


async def test_an_allowlisted_origin_passes_its_preflight(http: aiohttp.ClientSession) -> None:
    origin = {"Origin": "https://portal.example"}
    async with served(cors_origins=["https://portal.example"]) as running:
        async with http.options(running.url, headers=origin) as response:
            assert response.status == 204
            assert response.headers["Access-Control-Allow-Origin"] == "https://portal.example"
            assert "content-type" in response.headers["Access-Control-Allow-Headers"]
            assert "consilium-signature" in response.headers["Access-Control-Allow-Headers"]
        async with http.post(running.url, json=STATUS, headers=origin) as response:
            assert response.headers["Access-Control-Allow-Origin"] == "https://portal.example"
            assert "Consilium-Partial" in response.headers["Access-Control-Expose-Headers"]
        async with http.post(running.url, json=STATUS) as response:
            assert "Access-Control-Allow-Origin" not in response.headers


async def test_a_get_request_without_a_websocket_upgrade_gets_status_426(
    http: aiohttp.ClientSession, running: Running
) -> None:
    async with http.get(running.url) as response:
        assert response.status == 426
        assert (await response.json())["error"]["data"]["code"] == "rpc.websocket_needed"


async def test_a_body_beyond_the_limit_is_refused(http: aiohttp.ClientSession) -> None:
    async with served(body_bytes_max=2_000) as running:
        status, answer = await post(http, running, b" " * 2_001)
        assert (status, answer["error"]["data"]["code"]) == (413, "rpc.request_too_large")
        status, _ = await post(http, running, json.dumps(STATUS).encode().ljust(2_000))
        assert status == 200
        async with http.ws_connect(running.url) as socket:
            await socket.send_str(" " * 2_001)
            assert (await socket.receive()).type is aiohttp.WSMsgType.CLOSE
            assert socket.close_code == aiohttp.WSCloseCode.MESSAGE_TOO_BIG


async def test_a_body_that_arrives_too_slowly_is_refused(
    running: Running, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rpc, "BODY_TIMEOUT_S", 0.05)
    reader, writer = await asyncio.open_connection("127.0.0.1", running.server.port)
    head = (
        "POST /rpc HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 9\r\n\r\n"
    )
    writer.write(head.encode())
    assert b" 408 " in await reader.readline()
    writer.close()
    await writer.wait_closed()


async def test_hanging_up_within_a_body_leaves_no_stack_trace(
    running: Running, caplog: pytest.LogCaptureFixture
) -> None:
    """Anybody can do it, as often as he likes: the log is for what the node did wrong."""
    runner = running.server._runner
    assert runner is not None
    server = runner.server
    assert server is not None
    _, writer = await asyncio.open_connection("127.0.0.1", running.server.port)
    writer.write(
        b"POST /rpc HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 9\r\n\r\n{"
    )
    await writer.drain()
    async with asyncio.timeout(10):
        # Once the headers are read, the handler waits for the rest of the body.
        while not server.connections or running.server._listener.silent:  # noqa: ASYNC110
            await asyncio.sleep(0.005)
        writer.transport.abort()
        while server.connections:  # noqa: ASYNC110
            await asyncio.sleep(0.005)
    assert caplog.records == []


async def test_a_connection_that_sends_nothing_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_listener, "OPENING_TIMEOUT_S", 0.05)
    async with served() as running:
        reader, writer = await asyncio.open_connection("127.0.0.1", running.server.port)
        writer.write(b"POST /rpc HTTP/1.1\r\nHost: loc")
        with contextlib.suppress(ConnectionError):
            assert await reader.read() == b""
        writer.close()


async def test_a_client_beyond_the_limit_is_rejected_but_probes_are_answered(
    http: aiohttp.ClientSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(clients, "HTTP_RESERVED_SLOTS", 0)
    monkeypatch.setattr(clients, "OWN_RESERVED_SLOTS", 0)
    node = FakeNode()
    subscribe = {"jsonrpc": "2.0", "method": "events.subscribe", "params": {"after": "now"}, "id": 1}
    async with served(node, connections_max=1) as running:
        base = running.url.removesuffix("/rpc")
        async with http.ws_connect(running.url) as socket:
            await socket.send_json(subscribe)
            await socket.receive()
            async with http.post(running.url, json=STATUS) as response:
                assert (response.status, response.headers["Retry-After"]) == (503, "1")
            for probe in ("livez", "healthz"):
                async with http.get(f"{base}/{probe}") as response:
                    assert response.status == 200
        async with asyncio.timeout(10):
            while True:
                # The place is free when the server has seen the close.
                async with http.post(running.url, json=STATUS) as response:
                    if response.status == 200:
                        return


async def test_event_subscribers_at_the_connection_limit_do_not_block_http_calls(
    http: aiohttp.ClientSession,
) -> None:
    subscribe = {"jsonrpc": "2.0", "method": "events.subscribe", "params": {"after": "now"}, "id": 1}
    async with served(connections_max=1) as running, http.ws_connect(running.url) as socket:
        await socket.send_json(subscribe)
        await socket.receive()
        status, answer = await post(http, running, STATUS)
        assert (status, "result" in answer) == (200, True)
        async with http.ws_connect(running.url):  # a program of this machine
            pass


async def test_an_idle_websocket_is_evicted_for_a_new_client(http: aiohttp.ClientSession) -> None:
    async with served(connections_max=2) as running:
        sockets = [await http.ws_connect(running.url) for _ in range(3)]
        assert (await sockets[0].receive()).type is aiohttp.WSMsgType.CLOSE
        assert sockets[0].close_code == aiohttp.WSCloseCode.TRY_AGAIN_LATER
        for socket in sockets[1:]:
            await socket.send_json(STATUS)
            assert "result" in await socket.receive_json()
            await socket.close()


@pytest.mark.parametrize("with_tls", [False, True])
async def test_silent_connections_do_not_lock_out_other_clients(with_tls: bool, tmp_path: Path) -> None:
    section: dict[str, Any] = {"connections_max": 4}
    context = None
    if with_tls:
        section["tls_certificate"], section["tls_key"] = self_signed(tmp_path)
        context = ssl.create_default_context(cafile=section["tls_certificate"])
    async with served(**section) as running:
        port = running.server.port
        silent = [
            await asyncio.open_connection("127.0.0.1", port) for _ in range(http_listener.OPENING_MAX + 10)
        ]
        url = f"https://localhost:{port}" if with_tls else running.url
        async with RpcClient(url, tls=context, timeout_s=10) as client:
            assert (await client.status())["height"] == 0
        for _, writer in silent:
            writer.close()


async def test_a_node_that_is_behind_passes_the_liveness_probe(
    http: aiohttp.ClientSession, running: Running
) -> None:
    running.node.is_healthy = False
    base = running.url.removesuffix("/rpc")
    async with http.get(f"{base}/livez", headers={"Host": "any.name"}) as response:
        assert (response.status, await response.json()) == (200, {"alive": True})
    async with http.get(f"{base}/healthz") as response:
        assert response.status == 503


async def test_long_polling_calls_leave_capacity_for_other_calls(http: aiohttp.ClientSession) -> None:
    node = FakeNode(hold=True)
    wait = {"jsonrpc": "2.0", "method": "transaction.wait", "params": {"id": ID}, "id": 1}
    async with served(node, in_flight_max=8) as running, http.ws_connect(running.url) as socket:
        for _ in range(8):
            await socket.send_json(wait)
            await node.waiting.acquire()
        await socket.send_json({**wait, "id": "too many"})
        assert (await socket.receive_json())["error"]["data"]["code"] == "rpc.busy"
        assert "result" in (await post(http, running, STATUS))[1]


@pytest.mark.parametrize("host", ["::", "localhost"])
async def test_ipv4_and_ipv6_are_served_on_one_port(http: aiohttp.ClientSession, host: str) -> None:
    async with served(host=host) as running:
        for address in ("127.0.0.1", "[::1]", "localhost"):
            async with http.post(f"http://{address}:{running.server.port}/rpc", json=STATUS) as response:
                assert response.status == 200


async def test_a_websocket_responds_out_of_order_and_limits_its_calls_in_flight(
    http: aiohttp.ClientSession,
) -> None:
    node = FakeNode(hold=True)
    wait = {"jsonrpc": "2.0", "method": "transaction.wait", "params": {"id": ID}}
    async with served(node, connection_in_flight_max=2) as running, http.ws_connect(running.url) as socket:
        await socket.send_json({**wait, "id": "slow"})
        await node.waiting.acquire()
        await socket.send_json({**STATUS, "id": "quick"})
        assert (await socket.receive_json())["id"] == "quick"
        await socket.send_json({**wait, "id": "slow too"})
        await node.waiting.acquire()
        await socket.send_json({**STATUS, "id": "too many"})
        answer = await socket.receive_json()
        assert (answer["id"], answer["error"]["data"]["code"]) == ("too many", "rpc.busy")
        assert answer["error"]["data"]["retry_after_ms"] > 0
        node.let_go.set()
        assert {(await socket.receive_json())["id"] for _ in range(2)} == {"slow", "slow too"}
        await socket.send_json(STATUS)
        assert "result" in await socket.receive_json()


async def test_the_total_number_of_running_calls_is_limited(http: aiohttp.ClientSession) -> None:
    node = FakeNode(hold=True)
    wait = {"jsonrpc": "2.0", "method": "transaction.wait", "params": {"id": ID}, "id": 1}
    async with served(node, in_flight_max=1) as running, http.ws_connect(running.url) as socket:
        await socket.send_json(wait)
        await node.waiting.acquire()
        _, answer = await post(http, running, STATUS)
        assert answer["error"]["data"]["code"] == "rpc.busy"
        node.let_go.set()
        await socket.receive()
        _, answer = await post(http, running, STATUS)
        assert "result" in answer


async def test_binary_websocket_frames_are_refused(http: aiohttp.ClientSession, running: Running) -> None:
    async with http.ws_connect(running.url) as socket:
        await socket.send_bytes(b"{}")
        assert (await socket.receive()).type is aiohttp.WSMsgType.CLOSE
        assert socket.close_code == aiohttp.WSCloseCode.UNSUPPORTED_DATA


async def test_a_call_that_runs_when_the_node_stops_is_answered(http: aiohttp.ClientSession) -> None:
    node = FakeNode(hold=True)
    async with served(node) as running:
        body = {"jsonrpc": "2.0", "method": "transaction.wait", "params": {"id": ID}, "id": 1}
        call = asyncio.create_task(post(http, running, body))
        await node.waiting.acquire()
        stop = asyncio.create_task(running.server.stop())
        await asyncio.sleep(0)
        node.let_go.set()
        assert (await call)[1]["result"]["height"] == 7
        await stop
        with pytest.raises(aiohttp.ClientConnectorError):
            await post(http, running, STATUS)


async def test_stopping_the_server_is_idempotent(running: Running) -> None:
    await running.server.stop()
    await running.server.stop()


async def test_a_broken_invariant_reaches_the_halt_callback(
    http: aiohttp.ClientSession, running: Running
) -> None:
    running.node.raises = InvariantBroken("two roots")
    _, answer = await post(http, running, STATUS)
    assert answer["error"]["code"] == -32603
    assert len(running.broken) == 1


async def test_the_server_uses_https_if_a_certificate_is_configured(tmp_path: Path) -> None:
    certificate, key = self_signed(tmp_path)
    node = FakeNode(events_log=[event_at(1, 0)])
    async with served(node, tls_certificate=certificate, tls_key=key) as running:
        url = f"https://localhost:{running.server.port}"
        async with RpcClient(url, tls=ssl.create_default_context(cafile=certificate)) as client:
            assert (await client.status())["height"] == 1
            async with aclosing(client.subscribe()) as stream:
                assert str((await anext(stream)).cursor) == "1.0"
        async with RpcClient(url, timeout_s=0.3) as client:
            with pytest.raises(Refused, match=r"rpc\.(unreachable|timeout)"):
                await client.status()
    with pytest.raises(Refused, match="tls_certificate"):
        async with served(tls_certificate=str(tmp_path / "no.pem"), tls_key=key):
            pass


async def test_a_running_server_reloads_its_certificate_and_limits(tmp_path: Path) -> None:
    pairs = []
    for name in ("first", "second"):
        (tmp_path / name).mkdir()
        pairs.append(self_signed(tmp_path / name))
    (first, first_key), (second, second_key) = pairs

    def of(certificate: str) -> ssl.SSLContext:
        return ssl.create_default_context(cafile=certificate)

    async with served(tls_certificate=first, tls_key=first_key) as running:
        url = f"https://localhost:{running.server.port}"

        async def answers(certificate: str, timeout_s: float = 60.0) -> bool:
            async with RpcClient(url, tls=of(certificate), timeout_s=timeout_s) as client:
                try:
                    await client.status()
                except Refused:
                    return False
                return True

        async with aiohttp.ClientSession() as http, http.ws_connect(f"{url}/rpc", ssl=of(first)) as socket:
            await running.server.take(RpcSection(tls_certificate=second, tls_key=first_key))
            assert running.server.status()["certificate"]
            assert await answers(first)
            fresh = RpcSection(tls_certificate=second, tls_key=second_key, hosts=["node.example"])
            await running.server.take(fresh)
            assert not running.server.status()["certificate"]
            assert await answers(second)
            assert not await answers(first, timeout_s=0.5)
            await socket.send_json(STATUS)
            assert (await socket.receive_json())["result"]["height"] == 0
            headers = {"Host": "node.example", "Content-Type": "application/json"}
            async with http.post(f"{url}/rpc", json=STATUS, headers=headers, ssl=of(second)) as response:
                assert response.status == 200


async def test_a_plain_http_server_switches_only_to_a_valid_certificate(tmp_path: Path) -> None:
    certificate, key = self_signed(tmp_path)
    async with served() as running:
        await running.server.take(RpcSection(tls_certificate=certificate, tls_key=certificate))
        async with RpcClient(running.url) as client:
            assert (await client.status())["height"] == 0
        await running.server.take(RpcSection(tls_certificate=certificate, tls_key=key))
        url = f"https://localhost:{running.server.port}"
        async with RpcClient(url, tls=ssl.create_default_context(cafile=certificate)) as client:
            assert (await client.status())["height"] == 0


@settings(max_examples=60)
@given(bodies=st.lists(st.binary(max_size=120), min_size=1, max_size=4))
def test_garbage_over_http_and_websockets_gets_errors_and_the_server_keeps_running(
    bodies: list[bytes],
) -> None:
    async def run() -> None:
        async with served() as running, aiohttp.ClientSession() as http:
            async with http.ws_connect(running.url) as socket:
                for body in bodies:
                    status, answer = await post(http, running, body)
                    assert status in (200, 204)
                    assert answer is None or "error" in answer or isinstance(answer, list)
                    await socket.send_str(body.decode("latin-1"))
                    assert "error" in await socket.receive_json()
            _, answer = await post(http, running, STATUS)
            assert "result" in answer

    asyncio.run(run())
