"""Serving several nodes of which some are frozen, dead, or refuse."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any, cast

import pytest

from consilium.client.custody import fanout
from consilium.client.custody.fanout import Vaults, send_to_all
from consilium.client.rpc import RpcClient
from consilium.ledger.errors import Refused

FROZEN = "frozen"


async def served(nodes: Mapping[bytes, str], enough: int) -> tuple[bytes, ...]:
    """Hand something to nodes that answer with a code, with nothing, or not at all."""

    async def hand(whom: bytes, _: RpcClient) -> None:
        if nodes[whom] == FROZEN:
            await asyncio.Event().wait()
        if nodes[whom]:
            raise Refused(nodes[whom])

    to = {whom: cast(RpcClient, None) for whom in nodes}
    async with asyncio.timeout(5):
        return await send_to_all(to, hand, lambda found: len(found) >= enough)


async def test_unresponsive_nodes_are_returned_once_enough_have_confirmed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(fanout, "LATE_S", 0.01)
    assert await served({b"a": "", b"b": ""}, 2) == ()
    assert await served({b"a": FROZEN, b"b": "", b"c": ""}, 2) == (b"a",)
    assert await served({b"a": "rpc.unreachable", b"b": "", b"c": FROZEN, b"d": ""}, 2) == (b"a", b"c")


async def test_too_few_confirmations_raise_the_nodes_error() -> None:
    with pytest.raises(Refused, match=r"rpc\.unreachable"):
        await served({b"a": "rpc.unreachable", b"b": ""}, 2)
    with pytest.raises(Refused, match=r"custodian\.disabled"):
        await served({b"a": "custodian.disabled", b"b": "", b"c": ""}, 2)


async def test_an_unresponsive_vault_is_dropped_after_one_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fanout, "LATE_S", 0.01)

    class Vault:
        def __init__(self, *, is_frozen: bool) -> None:
            self.is_frozen, self.calls = is_frozen, 0

        async def put_envelopes(self, envelopes: Any) -> None:
            self.calls += 1
            if self.is_frozen:
                await asyncio.Event().wait()

    nodes = [Vault(is_frozen=True), Vault(is_frozen=False)]
    vaults = Vaults(cast(list[RpcClient], nodes))
    for _ in range(3):
        await vaults.put([b"envelope"])
    assert [one.calls for one in nodes] == [1, 3]
