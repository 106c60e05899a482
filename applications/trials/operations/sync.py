"""For who plays several institutions at once: what one has done, the nodes of the others know before they go on."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from consilium.client.rpc import RpcClient
from consilium.ledger.errors import Refused

PAUSE_S: Final = 0.05
TRIES_MAX: Final = 1_200


async def abreast(clients: Sequence[RpcClient]) -> None:
    """Wait until all nodes have the newest block that one of them has now. Raises Refused `rpc.behind`."""
    wanted = max(await asyncio.gather(*map(_height, clients)))
    await asyncio.gather(*(_reach(one, wanted) for one in clients))


async def _reach(client: RpcClient, wanted: int) -> None:
    for _ in range(TRIES_MAX):
        if await _height(client) >= wanted:
            return
        await asyncio.sleep(PAUSE_S)
    raise Refused("rpc.behind", f"block {wanted} did not arrive")


async def _height(client: RpcClient) -> int:
    return int((await client.status())["height"])
