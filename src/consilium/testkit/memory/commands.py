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


async def as_it_is(care: MemoryNetwork) -> None:
    """Leave the network unchanged. This is the default `prepare` function."""


class MemoryNode:
    """Implements `appkit.cli.nodes.Node`. Each command finds the network as `prepare` leaves it."""

    def __init__(self, prepare: Callable[[MemoryNetwork], Awaitable[object]] = as_it_is) -> None:
        self.prepare = prepare
        self.asked: list[str] = []

    def find(self, text: str) -> MemoryNode:
        self.asked.append(text)
        return self

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[tuple[Any, Genesis]]:
        async with network() as care:
            care.share_writes()
            await self.prepare(care)
            await care.catch_up()
            yield care.rpc, care.harness.genesis

    def run(self, app: Typer, *arguments: str, status: int = 0) -> Any:
        """Run a command with `--json` as this node's institution, and return the parsed output."""
        asked_before = len(self.asked)
        done = CliRunner().invoke(app, [*arguments, "--node", "there", "--json"], obj=self.find)
        if done.exit_code != status:
            raise AssertionError(f"the command exited with {done.exit_code}, not {status}: {done.output}")
        # A command may reject its arguments before it looks for the node.
        if self.asked[asked_before:][-1:] not in ([], ["there"]):
            raise AssertionError(f"the command ignored --node and asked for {self.asked[-1]}")
        return json.loads(done.stdout)

    def institution(self) -> Wallet:
        return wallet_of("institution 0")
