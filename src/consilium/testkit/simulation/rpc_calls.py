"""Delay the calls to nodes, databases and threads.

JSON-RPC calls go straight to a node's dispatcher, because HTTP costs more than most calls do.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextvars import Context, copy_context
from http import HTTPStatus
from itertools import count
from typing import Any, Final

from consilium.client.rpc import transport
from consilium.client.rpc.loopback import Response
from consilium.database import Database
from consilium.node.rpc.dispatch import Caller
from consilium.node.rpc.server import RpcServer
from consilium.runtime.threads import Bulkhead
from consilium.testkit.simulation.loop import Pause, SimulatedLoop, is_killed
from consilium.testkit.simulation.randomness import Replacement
from consilium.testkit.simulation.transport import HOST

_start_server: Final = RpcServer.start
_post_over_http: Final = transport._post_with_aiohttp


def rpc_calls(loop: SimulatedLoop, *, uses_http: bool) -> list[Replacement]:
    """Return the replacements that trace and delay each call. An unusual call uses HTTP in any case."""
    servers: dict[str, tuple[RpcServer, Context]] = {}

    async def start(server: RpcServer) -> int:
        port = await _start_server(server)
        if not uses_http:
            servers[transport.rpc_url(f"{HOST}:{port}")] = server, copy_context()
        return port

    def is_ordinary(body: bytes, server: RpcServer, context: Context) -> bool:
        is_listening = server.port in loop.ports and not context.run(is_killed)
        return is_listening and not is_killed() and len(body) < server._section.body_bytes_max

    async def post(
        session: Any, url: str, body: bytes, headers: dict[str, str], on_data: Callable[[], None]
    ) -> Response:
        await loop.hesitate("request")
        loop.trace(url, body)
        if url in servers and is_ordinary(body, *servers[url]):
            response = await _dispatch(url, body, headers, *servers[url])
            on_data()
        else:
            response = await _post_over_http(session, url, body, headers, on_data)
        await loop.hesitate("response")
        return response

    return [
        (RpcServer, "start", start),
        (transport, "_post_with_aiohttp", post),
        (transport, "_request_ids", count(1)),
        (Database, "run", _delayed(loop, Database.run, "database write")),
        (Bulkhead, "run", _delayed(loop, Bulkhead.run, "thread")),
        (asyncio, "to_thread", _delayed(loop, asyncio.to_thread, "computation")),
    ]


def _delayed(
    loop: SimulatedLoop, function: Callable[..., Awaitable[Any]], pause: Pause
) -> Callable[..., Awaitable[Any]]:
    """Let other tasks run before a thread begins its work, and before the caller gets the result."""

    async def call(*args: Any, **kwargs: Any) -> Any:
        await loop.hesitate(pause)
        result = await function(*args, **kwargs)
        await loop.hesitate("thread")
        return result

    return call


async def _dispatch(
    url: str, body: bytes, headers: dict[str, str], server: RpcServer, context: Context
) -> Response:
    """Answer in a task of the server's process, which outlives an impatient caller and ends with a crash."""
    caller = Caller(headers.get("Authorization") == f"Bearer {server._token.decode()}")
    call = asyncio.create_task(server._dispatcher.answer(body, caller), context=context.copy())
    await asyncio.sleep(0)  # Most calls need no more than this.
    if not call.done():
        await asyncio.wait({call})
    if call.cancelled() or context.run(is_killed):
        raise transport.ConnectionLost(url, "Server disconnected", sent=True)
    return Response(HTTPStatus.OK, "application/json", call.result())
