"""An `RpcClient` for a node on this computer, which imports aiohttp only if it needs a WebSocket."""

from __future__ import annotations

from typing import TYPE_CHECKING

from consilium.client.rpc.client import RpcClient
from consilium.client.rpc.loopback import LoopbackConnections
from consilium.client.rpc.transport import CONNECTIONS_MAX, Connections, open_session

if TYPE_CHECKING:
    import aiohttp


class LocalClient(RpcClient):
    """A client for one URL that `loopback.is_loopback` accepts."""

    _loopback: LoopbackConnections | None = None

    async def __aenter__(self) -> LocalClient:
        self._loopback = LoopbackConnections(self.urls[0], CONNECTIONS_MAX)
        return self

    async def __aexit__(self, *exception: object) -> None:
        loopback, self._loopback = self._loopback, None
        if loopback is not None:
            loopback.close()
        await super().__aexit__(*exception)

    def _connections(self) -> Connections:
        return self._loopback or super()._connections()

    def _open(self) -> aiohttp.ClientSession:
        if self._session is None and self._loopback is not None:
            self._session = open_session(None)
        return super()._open()
