"""Fuzz every method that `rpc.discover` lists, over HTTP and WebSocket, and the node's other HTTP routes."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Final

import aiohttp

from consilium.node.portal import pages
from consilium.node.rpc import documents, released_files, server, streams
from tests.fuzzing import values
from tests.fuzzing.client import TIMEOUT_S, Client
from tests.fuzzing.gateway import HEADERS
from tests.fuzzing.hospital import Request

WAIT_MS: Final = 1


def fuzz(client: Client, count: int) -> None:
    """Call each method about `2 * count` times: with named or positional parameters, alone or in a batch."""
    rng, mutator = client.rng, client.mutator
    methods = _post(client, "rpc.discover", _call("rpc.discover", {}))["result"]["methods"]
    _post(client, "events.list", _call("events.list", {"limit": 300}))
    _post(client, "block.get", [_call("block.get", {"height": height}) for height in range(1, 20)])
    frames = []
    for method in methods:
        name, schema = method["name"], method["params"]
        for params in values.examples(values.from_schema(schema, schema.get("$defs", {})), count, rng):
            params = client.plausible(params)
            for message in (_call(name, params), _call(name, mutator.document(params))):
                _shorten_waits(message["params"], str(schema))
                chance = rng.random()
                if chance < 0.1 and isinstance(message["params"], dict) and "_ms" not in str(schema):
                    message["params"] = list(message["params"].values())
                elif chance < 0.15:
                    message[rng.choice(("id", "jsonrpc", "method", "other"))] = mutator.value()
                if method["websocket"] or chance > 0.9:
                    frames.append(values.encode(message))
                else:
                    _post(client, name, [message, message] if chance > 0.8 else message)
    asyncio.run(_send_frames(client, frames))
    _fuzz_http(client, 3 * count)


def _call(method: str, params: Any) -> dict[str, Any]:
    return {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}


def _shorten_waits(params: Any, schema_text: str) -> None:
    for name in ("timeout_ms", "wait_ms"):
        if isinstance(params, dict) and f"'{name}'" in schema_text:
            params[name] = WAIT_MS


def _authorization(client: Client) -> dict[str, str]:
    return {"Authorization": f"Bearer {client.hospital.rpc_token}"}


def _post(client: Client, method: str, message: Any) -> Any:
    request = Request("POST", server.PATH, body=message, headers=_authorization(client))
    return client.send(f"RPC {method}", request, client.hospital.rpc_port)[1]


async def _send_frames(client: Client, frames: Sequence[bytes]) -> None:
    """Send each frame on a connection of its own, so that no subscription's events delay a response."""
    async with aiohttp.ClientSession(headers=_authorization(client)) as session:
        for frame in frames:
            async with session.ws_connect(client.portal + server.PATH.lstrip("/")) as socket:
                await socket.send_str(frame.decode())
                response = await socket.receive(TIMEOUT_S)
            is_failure = response.type is not aiohttp.WSMsgType.TEXT or '"rpc.internal"' in response.data
            client.report.add(
                "WebSocket", response.type.name, f"{response} for {frame[:3_000]}" if is_failure else ""
            )


def _fuzz_http(client: Client, count: int) -> None:
    rng, mutator = client.rng, client.mutator
    templates = [
        path
        for module in (documents, pages, released_files, server, streams)
        for name, path in vars(module).items()
        if name.endswith("PATH") and path != streams.BACKUP_PATH
    ]
    for template in templates:
        for _ in range(count):
            name = rng.choice([*HEADERS, *["Range", "Content-Range", "Authorization", "Host"] * 3])
            header = rng.choice(
                (mutator.text(), mutator.content(HEADERS.get(name, "a").encode()).decode("latin-1"))
            )
            query = [(rng.choice(("start", "offset", "size", "from")), mutator.text("1"))]
            request = Request(
                "GET", client.path(template), query, headers=_authorization(client) | {name: header}
            )
            if rng.random() < 0.4:
                request = replace(
                    request, method=rng.choice(("PUT", "POST")), body=mutator.content(bytes(40))
                )
            client.send(f"node {template}", request, client.hospital.rpc_port)
