"""A stand-in for `LocalCluster` on the in-memory network, for replaying cases."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Self

from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.config.simulated_clock import reach
from consilium.testkit.cluster.folder import CLOCK_TIMEOUT_S
from consilium.testkit.memory.network import EVERY_ROLE, empty_network


class MemoryCluster:
    """An in-memory network of three institutions, of which the second uses the node that lags behind.

    Of the `LocalCluster` arguments, only `begins_ms` affects the network.
    """

    def __init__(
        self,
        nodes: int,
        folder: Path | None = None,
        *,
        keep: bool = False,
        settings: object = None,
        begins_ms: int = 0,
    ) -> None:
        self._begins_ms = begins_ms

    async def __aenter__(self) -> Self:
        self._stack = AsyncExitStack()
        self._network = await self._stack.enter_async_context(empty_network(EVERY_ROLE))
        self.clients = [self.session(index).rpc for index in range(3)]
        self.genesis = self._network.harness.genesis
        await self._forward(self._begins_ms - self._network.node.clock.now_ms())
        return self

    async def __aexit__(self, *error: object) -> None:
        await self._stack.aclose()

    def institution(self, index: int) -> Wallet:
        """Return an institution's wallet."""
        return self._network.harness.wallets[index]

    def session(self, index: int, wallet: Wallet | None = None) -> Session:
        """Return a session at an institution's node, by default with that institution's wallet."""
        client = self._network.session(self.institution(index)).rpc
        return self._network.session(wallet or self.institution(index), client)

    async def pass_time(self, *, seconds: float) -> None:
        """Move block time forward, and wait until every node has a block of that time."""
        await self._forward(round(seconds * 1000))

    async def _forward(self, duration_ms: int) -> None:
        self._network.node.clock.wall_ms += max(0, duration_ms)
        async with asyncio.timeout(CLOCK_TIMEOUT_S):
            await reach([self.session(index) for index in range(3)], self._network.node.clock.now_ms())
