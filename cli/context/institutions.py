"""Other institutions, whose nodes are asked for a patient, and who agreed that they find one."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from enum import StrEnum
from typing import Final, NamedTuple

from consilium.cli.context.custodians import CALL_TIMEOUT_S, custodian_targets
from consilium.cli.context.nodes import Target, target
from consilium.client.operations.identity import patients
from consilium.client.operations.identity.patients import Member
from consilium.client.rpc import RpcClient
from consilium.ledger.errors import Refused

STATUS_TIMEOUT_S: Final = 3.0
"""Somebody waits at the desk: a node that is silent for so long is left out, and named."""


class Agreed(StrEnum):
    """Who agreed."""

    patient = "patient"
    representative = "representative"


class _Asked(NamedTuple):
    """The institutions whose nodes answer, and the addresses that do not, with the reason."""

    members: list[Member]
    silent: list[tuple[str, Refused]]


def institution_targets(given: Sequence[str] | None, chosen: Target) -> list[Target]:
    """The nodes that were named, else those of the configuration or of the cluster, and the one that is talked to."""
    if not given and chosen.config is not None and chosen.config.patients.institutions:
        return [chosen, *map(target, chosen.config.patients.institutions)]
    return custodian_targets(given, chosen) or [chosen]


@asynccontextmanager
async def asked_institutions(targets: Sequence[Target]) -> AsyncIterator[_Asked]:
    """Clients of these nodes, each with the institution that it is of."""
    async with AsyncExitStack() as stack:
        found = _Asked([], [])
        clients = [
            await stack.enter_async_context(RpcClient(one.url, timeout_s=CALL_TIMEOUT_S)) for one in targets
        ]
        for rpc, member in zip(clients, await asyncio.gather(*map(_member, clients)), strict=True):
            if isinstance(member, Refused):
                found.silent.append((rpc.urls[0], member))
            else:
                found.members.append(member)
        yield found


async def _member(rpc: RpcClient) -> Member | Refused:
    try:
        async with asyncio.timeout(STATUS_TIMEOUT_S):
            return await patients.member_of(rpc)
    except Refused as refusal:
        return refusal
    except TimeoutError:
        return Refused("rpc.unreachable", f"{rpc.urls[0]} within {STATUS_TIMEOUT_S:g} s")
