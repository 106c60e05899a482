"""A node that answers from a world's state, for clients and commands of the small applications: it submits nothing."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.ledger.genesis import Genesis
from consilium.testkit.contracts import Actor, ContractHarness


class WorldNode:
    """What an `RpcClient` and a `terminal.nodes.Node` are to whoever only looks."""

    def __init__(self, world: ContractHarness) -> None:
        self.world = world

    def find(self, text: str) -> WorldNode:
        return self

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[tuple[Any, Genesis]]:
        yield self, self.world.genesis

    def institution(self) -> Wallet:
        return Wallet.create("institution")

    async def status(self) -> dict[str, Any]:
        return {"tip_time_ms": self.world.time_ms}

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        return self.world.state.get(key), self.world.height

    def session(self, who: Actor) -> Session:
        rpc: Any = self
        return Session(rpc, self.world.genesis, Wallet.create(who.name), sender=who.id)
