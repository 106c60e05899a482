"""Runs commands against the in-memory network: `MemoryNode().run(app, "list")`."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

from typer import Typer
from typer.testing import CliRunner

from consilium.client.wallet import Wallet
from consilium.ledger.genesis import Genesis
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import MemoryNetwork, network


async def leave_unchanged(memory_network: MemoryNetwork) -> None:
    """Leave the network unchanged. This is the default `prepare` function."""


class MemoryNode:
    """Implements `appkit.cli.nodes.Node`. Each command gets a new in-memory network, which `prepare` sets up first."""

    def __init__(self, prepare: Callable[[MemoryNetwork], Awaitable[object]] = leave_unchanged) -> None:
        self.prepare = prepare
        self.asked: list[str] = []

    def find(self, text: str) -> MemoryNode:
        self.asked.append(text)
        return self

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[tuple[Any, Genesis]]:
        async with self._prepared_network() as memory_network:
            yield memory_network.rpc, memory_network.harness.genesis

    @asynccontextmanager
    async def _prepared_network(self) -> AsyncIterator[MemoryNetwork]:
        async with network() as memory_network:
            memory_network.share_writes()
            await self.prepare(memory_network)
            await memory_network.catch_up()
            yield memory_network

    def run(self, app: Typer, *arguments: str, status: int = 0) -> Any:
        """Run a command with `--json` as this node's institution, and return the parsed output."""
        earlier_lookups = len(self.asked)
        invocation = CliRunner().invoke(app, [*arguments, "--node", "there", "--json"], obj=self.find)
        if invocation.exit_code != status:
            raise AssertionError(
                f"the command exited with {invocation.exit_code}, not {status}: {invocation.output}"
            )
        # A command may reject its arguments before it looks for the node.
        if self.asked[earlier_lookups:][-1:] not in ([], ["there"]):
            raise AssertionError(f"the command ignored --node and asked for {self.asked[-1]}")
        return json.loads(invocation.stdout)

    def institution(self) -> Wallet:
        return wallet_of("institution 0")
