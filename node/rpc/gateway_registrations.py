"""The RPC methods that list the gateway's clients and staff."""

from __future__ import annotations

from typing import Any, Final

from consilium.node.rpc.dispatch import Context, Empty, Method


async def clients(context: Context, _: Empty) -> Any:
    return {"clients": await context.api.gateway_clients()}


async def staff(context: Context, _: Empty) -> Any:
    return {"staff": await context.api.gateway_staff()}


ROWS: Final = (
    Method("gateway.clients", "List the gateway's client applications.", Empty, clients, privileged=True),
    Method("gateway.staff", "List the gateway's staff logins.", Empty, staff, privileged=True),
)
"""Rows of `methods.METHODS`."""
