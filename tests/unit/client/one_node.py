"""Three institutions on one node in memory, in the place of a cluster: cases are replayed on it within seconds."""

from __future__ import annotations

from contextlib import AsyncExitStack

from consilium.config.simulated_clock import reach
from tests.unit.client.acting import EVERY_ROLE
from tests.unit.node.care import ward


class OneNode:
    """What `LocalCluster` is to an adapter. It begins where the tests' clock begins, and goes on from there."""

    def __init__(self, nodes, folder=None, *, keep=False, settings=None, begins_ms=0):
        self._begins_ms = begins_ms

    async def __aenter__(self):
        self._stack = AsyncExitStack()
        self._care = await self._stack.enter_async_context(ward(EVERY_ROLE))
        self.clients = [self.session(index).rpc for index in range(3)]
        self.genesis = self._care.harness.genesis
        await self._forward(self._begins_ms - self._care.node.clock.now_ms())
        return self

    async def __aexit__(self, *error):
        await self._stack.aclose()

    def institution(self, index):
        return self._care.harness.wallets[index]

    def session(self, index, wallet=None):
        client = self._care.session(self.institution(index)).rpc
        return self._care.session(wallet or self.institution(index), client)

    async def pass_time(self, *, seconds):
        await self._forward(round(seconds * 1000))

    async def _forward(self, ms):
        self._care.node.clock.wall_ms += max(0, ms)
        await reach([self.session(index) for index in range(3)], self._care.node.clock.now_ms())
