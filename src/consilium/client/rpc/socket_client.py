"""An `RpcClient` for one node that sends calls over a shared WebSocket, for programs that make thousands of them.

HTTP overhead exceeds the cost of most calls. A call falls back to HTTP if the socket is lost, or if it must first
wait for the node to catch up with this client's writes.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from consilium.client.rpc.client import RpcClient
from consilium.client.rpc.transport import ConnectionLost, RpcSocket


class SocketClient(RpcClient):
    """An `RpcClient` that sends calls over one WebSocket and falls back to HTTP."""

    _websocket: RpcSocket | None = None

    async def __aenter__(self) -> SocketClient:
        await super().__aenter__()
        with suppress(ConnectionLost):
            self._websocket = await self.socket().__aenter__()
        return self

    async def __aexit__(self, *error: object) -> None:
        websocket, self._websocket = self._websocket, None
        if websocket is not None:
            await websocket.__aexit__()
        await super().__aexit__(*error)

    async def _call[T](
        self,
        method: str,
        params: dict[str, Any],
        result_type: type[T],
        *,
        timeout_s: float | None = None,
        privileged: bool = False,
    ) -> T:
        url, height = self.urls[0], self._own_writes.height
        if self._websocket is not None and self._own_writes.has_reached(url, method, height):
            limit_s = self._timeout_s if timeout_s is None else timeout_s
            with suppress(ConnectionLost):
                response = await self._websocket.call(method, params, result_type, limit_s)
                self._own_writes.observe(url, response, height)
                return response
        return await super()._call(method, params, result_type, timeout_s=timeout_s, privileged=privileged)

    async def _batch[T](self, method: str, params: Sequence[dict[str, Any]], result_type: type[T]) -> list[T]:
        url, height = self.urls[0], self._own_writes.height
        if self._websocket is not None and params and self._own_writes.has_reached(url, method, height):
            with suppress(ConnectionLost):
                responses = await self._websocket.batch(method, params, result_type, self._timeout_s)
                self._own_writes.observe(url, responses, height)
                return responses
        return await super()._batch(method, params, result_type)
