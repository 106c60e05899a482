"""A network in memory that runs the sample application `talks`, whose places people take from home."""

from __future__ import annotations

import copy
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from consilium.appkit import plugins
from consilium.client.operations.identity import carried
from consilium.client.operations.identity.carried import Carried
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.config.sections.node import RpcSection
from consilium.contracts.registry import CONTRACTS, Registry, operation
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import InvariantBroken
from consilium.node.consensus.executor import Executor
from consilium.node.metrics.registry import Metrics
from consilium.node.rpc.server import RpcServer
from consilium.storage.kv import MemoryKV
from consilium.testkit.memory.chain import ChainHarness, HostedNode, some
from consilium.testkit.memory.rpc import MemoryRpcClient, NodeView
from consilium.testkit.memory.service import running, service_of
from tests.unit.contracts.samples import talks

HOUR_MS = 3_600_000
DESK, HOME = SigningKey(some("desk", 32)), SigningKey(some("at home", 32))


class _Rules:
    """All that this program has, and the sample."""

    def __init__(self) -> None:
        self._all = Registry((*CONTRACTS, *plugins.contracts(), talks.CONTRACT))

    def at(self, state: Any, time_ms: int) -> Registry:
        return self._all


class TalkingHarness(ChainHarness):
    """A network of two institutions, whose rules include talks."""

    def __init__(self) -> None:
        super().__init__(1, non_validators=1)

    def executor(self, kv: MemoryKV | None = None) -> Executor:
        return Executor(self.store(kv), _Rules())


class Network:
    """One node that decides alone. The first of its two institutions is the clinic."""

    def __init__(self) -> None:
        self.harness = TalkingHarness()
        self.node = HostedNode(self.harness)
        self.service = service_of(self.node)
        self.rpc: Any = MemoryRpcClient(self.service, NodeView(self.node))
        self.clinic, self.other = self.harness.wallets

    @property
    def now_ms(self) -> int:
        return int(self.node.clock.wall_ms)

    def session(self, who: Wallet) -> Session:
        return Session(self.rpc, self.harness.genesis, who, clock_ms=self.node.clock.now_ms, certified=True)

    async def opened(self, label: str = "talk", hours: int = 1) -> bytes:
        """A talk of the clinic that is open now."""
        talk = some(label)
        body = talks.Open(talk, DESK.public, self.now_ms - 1, self.now_ms + hours * HOUR_MS)
        await self.session(self.clinic).submit([operation("talks.open", body)])
        return talk

    def taking(self, talk: bytes, key: SigningKey = HOME, **signed: Any) -> Carried[talks.Take]:
        """That somebody at home takes a talk."""
        signed = {"chain_id": self.harness.chain_id, "not_after_ms": self.now_ms + HOUR_MS, **signed}
        return carried.sign(
            key, operation="talks.take", body=talks.Take(talk, key.public, carried.UNSIGNED), **signed
        )

    def talk(self, talk: bytes) -> talks.Talk | None:
        return talks.TALKS.get(self.node.executor.store.state, talk)


@asynccontextmanager
async def talking() -> AsyncIterator[Network]:
    network = Network()
    async with running(network.node):
        yield network


@asynccontextmanager
async def served(network: Network, of: Wallet | None = None) -> AsyncIterator[int]:
    """The port of the network's node, for programs; it says that it is another institution's, where `of` is given."""
    api: Any = copy.copy(network.service)
    if of is not None:
        api.status = lambda: {**network.service.status(), "institution": of.identity.hex()}
    server = RpcServer(api, RpcSection(), "0" * 64, metrics=Metrics(), on_broken=_break)
    await server.start()
    try:
        yield server.port
    finally:
        await server.stop()


def _break(broken: InvariantBroken) -> None:
    raise broken
