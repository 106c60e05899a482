"""The browser's client of the RPC with nodes that refuse, are silent, talk nonsense or hang up."""

from __future__ import annotations

import asyncio
import json
import socket
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from aiohttp import web

from tests.web.nodes import node, served

Client = Callable[..., Any]
BUSY = {"code": -32000, "message": "busy", "data": {"code": "rpc.busy", "retry_after_ms": 20}}


async def by_name(call: dict[str, Any]) -> Any:
    return f"{call['method']}!"


@pytest.fixture
def gone() -> Iterator[str]:
    """An address that refuses every connection: the test holds its port, and does not listen."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{held.getsockname()[1]}"


async def test_the_client_fails_over_from_an_unreachable_busy_or_silent_node(
    client: Client, gone: str
) -> None:
    async def busy(call: dict[str, Any]) -> Any:
        return {"error": BUSY}

    async def silent(call: dict[str, Any]) -> Any:
        await asyncio.Event().wait()

    async with served(node(busy)) as first, served(node(silent)) as second, served(node(by_name)) as third:
        for bad in (gone, first, second):
            nodes = [bad, third]
            assert await asyncio.to_thread(client, "calls", nodes=nodes, methods=["a", "b"]) == ["a!", "b!"]


async def test_rpc_errors_carry_the_nodes_error_code_or_a_generic_one(client: Client, gone: str) -> None:
    async def refuse(call: dict[str, Any]) -> Any:
        data = {"known": {"code": "consent.unknown", "detail": "x"}, "odd": {"code": 7}}.get(call["method"])
        return {"error": {"code": -32000, "message": "no", "data": data}}

    async def nonsense(request: web.Request) -> web.StreamResponse:
        return web.Response(text="<html>")

    async def another(request: web.Request) -> web.StreamResponse:
        return web.json_response({"jsonrpc": "2.0", "id": 999, "result": 1})

    async with served(node(refuse)) as refusing, served(nonsense) as page, served(another) as wrong:
        methods = ["known", "odd", "none"]
        assert await asyncio.to_thread(client, "calls", nodes=[refusing], methods=methods) == [
            "consent.unknown",
            "rpc.remote_error",
            "rpc.remote_error",
        ]
        for url in (page, wrong):
            assert await asyncio.to_thread(client, "calls", nodes=[url], methods=["a"]) == [
                "rpc.remote_error"
            ]
    assert await asyncio.to_thread(client, "calls", nodes=[gone], methods=["a"]) == ["rpc.unreachable"]
    assert client("calls", nodes=["ftp://x"], methods=["a"]) == {"refused": "rpc.unreachable"}


async def test_a_call_to_a_silent_node_times_out(client: Client) -> None:
    async def silent(call: dict[str, Any]) -> Any:
        await asyncio.Event().wait()

    async with served(node(silent)) as url:
        found = await asyncio.to_thread(client, "calls", nodes=[url], methods=["a"], timeout_ms=300)
    assert found == ["rpc.timeout"]


async def test_concurrent_calls_are_sent_in_batches(client: Client) -> None:
    sizes: list[int] = []

    async def count(request: web.Request) -> web.StreamResponse:
        sizes.append(len(json.loads(await request.read())))
        return await node(some)(request)

    async def some(call: dict[str, Any]) -> Any:
        return {"error": BUSY} if call["method"] == "m7" else await by_name(call)

    methods = [f"m{number}" for number in range(60)]
    async with served(count) as url:
        found = await asyncio.to_thread(client, "gathered", nodes=[url], methods=methods)
    assert found == ["rpc.busy" if name == "m7" else f"{name}!" for name in methods]
    assert sorted(sizes) == [10, 50]


async def test_equal_calls_at_the_same_time_share_one_request(client: Client) -> None:
    methods: list[str] = []

    async def count(call: dict[str, Any]) -> int:
        methods.append(call["method"])
        return methods.count(call["method"])

    async with served(node(count)) as url:
        assert await asyncio.to_thread(client, "gathered", nodes=[url], methods=["a", "b", "a"]) == [1, 1, 1]
        assert await asyncio.to_thread(client, "statuses", nodes=[url]) == [1, 1, 2]
    assert sorted(methods) == ["a", "b", "node.status", "node.status"]


async def test_an_event_subscription_resumes_after_a_lost_connection(client: Client) -> None:
    begun: list[str | None] = []

    async def subscribe(request: web.Request) -> web.StreamResponse:
        ws = web.WebSocketResponse()
        await ws.prepare(request)
        asked = json.loads((await ws.receive()).data)
        after = asked["params"].get("after")
        begun.append(after)
        first = 0 if after is None else int(after.partition(".")[0]) + 1
        result = {"subscription": "1", "after": after or "0.0"}
        await ws.send_json({"jsonrpc": "2.0", "id": asked["id"], "result": result})
        for height in (first, first + 1):
            event = {
                "kind": "some.thing",
                "subjects": [],
                "transaction": "00" * 32,
                "operation": 0,
                "time_ms": 1,
                "data": "kQE=",
            }
            params = {"subscription": "1", "cursor": f"{height}.0", "event": event}
            await ws.send_json({"jsonrpc": "2.0", "method": "events.event", "params": params})
        await ws.close()
        return ws

    async with served(subscribe) as url:
        found = await asyncio.to_thread(client, "follow", nodes=[url], count=5)
    assert found == [f"{height}.0" for height in range(5)]
    assert begun == [None, "1.0", "3.0"]
