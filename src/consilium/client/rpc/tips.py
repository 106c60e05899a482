"""Ask any client for its node's newest block, in the cheapest way that the client has."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from consilium.client.rpc.client import RpcClient


async def tip_of(rpc: RpcClient) -> dict[str, Any]:
    """Return `RpcClient.tip_status`, or the whole status of a stand-in for a client that has only `status`."""
    return await (rpc.tip_status() if hasattr(rpc, "tip_status") else rpc.status())
