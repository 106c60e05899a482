"""Nodes that join by a snapshot."""

from __future__ import annotations

import asyncio
from typing import Any

from consilium.client.rpc import RpcClient
from consilium.ledger.errors import Refused

WAIT_S = 180.0
POLL_S = 0.2


async def until_base(client: RpcClient) -> dict[str, Any]:
    """Wait until the node runs on a chain that came as a snapshot, and follows."""
    async with asyncio.timeout(WAIT_S):
        while True:
            try:
                status = await client.status()
                if status["sync"]["base_height"] and status["healthy"]:
                    return status
            except Refused:  # it starts again
                pass
            await asyncio.sleep(POLL_S)
