"""Fixtures and sample data that `test_state_sync.py` shares with other test modules."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from consilium.appkit import plugins
from consilium.contracts.registry import operation
from consilium.ledger.batch import verify_batch
from consilium.ledger.errors import InvariantBroken, PeerFault
from consilium.ledger.execution import execute_genesis
from consilium.ledger.genesis import genesis_block
from consilium.ledger.state import MemoryState
from consilium.node.consensus.executor import Commit, Executor
from consilium.node.peers.messages import LIMITS, Send
from consilium.node.stores.verify import check_chain
from consilium.node.sync import requests
from consilium.node.sync.read_throttle import ReadThrottle
from consilium.node.sync.requests import Requests
from consilium.node.sync.snapshot_server import SnapshotServer
from consilium.node.sync.state_sync import StateSync
from consilium.storage.kv import MemoryKV
from consilium.storage.staging import Staging
from consilium.testkit.memory.chain import ChainHarness, FakePeers, enrolment, wallet_of

Treatment = Callable[[int, bytes], list[bytes]]
"""What a peer makes of an answer (kind, body) before it is sent: nothing, itself, another, or several."""
BLOCKS = 12
EVERY_MS = 4_000
"""Blocks are a second apart."""


def honest(kind: int, body: bytes) -> list[bytes]:
    return [body]


class World:
    """A network with a history, peers with snapshots of it, and a newcomer."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, peers: int = 3) -> None:
        # Small parts: a branch at the root, as a large state has.
        monkeypatch.setattr("consilium.storage.snapshot.PART_ROWS_MAX", 25)
        self.harness = ChainHarness(4, non_validators=20)
        self.enrolled = 0
        self.source = self.harness.executor()
        self.faults: list[tuple[bytes, PeerFault]] = []
        self.asked: list[tuple[bytes, int]] = []
        self.treatments: dict[bytes, Treatment] = {}
        self.servers: dict[bytes, SnapshotServer] = {}
        for index in range(peers):
            key = self.harness.keys[index].public
            self.treatments[key] = honest
            self.servers[key] = SnapshotServer(
                self.source.store, self._back(key), EVERY_MS, self._broken, ReadThrottle(rest_share=0.0)
            )
        for _ in range(BLOCKS):
            self.commit()
        self.kv = MemoryKV()
        self.requests = Requests(self._send)
        self.sync = self.newcomer()
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def peers(self) -> list[bytes]:
        return list(self.servers)

    def _broken(self, broken: InvariantBroken) -> None:
        raise broken

    def commit(self) -> Commit:
        self.enrolled += 1
        sponsor, newcomer = self.harness.wallets[0], wallet_of(f"application {self.enrolled}")
        body = enrolment(self.harness, sponsor, "application", newcomer)
        enrol = self.harness.transaction(sponsor, operation("identity.enrol", body))
        batch = self.harness.batch([enrol, self.harness.transaction(sponsor)])
        done = self.harness.commit(self.source, [batch])
        for one in self.servers.values():
            one.committed(done)
        return done

    def staging(self) -> Staging:
        genesis = self.harness.genesis
        return Staging(
            self.kv, genesis_block(genesis), execute_genesis(genesis, MemoryState(), plugins.registry())
        )

    def newcomer(
        self,
        trusted: bytes | None = None,
        *,
        needed: Callable[[], bool] = lambda: True,
        chosen: Callable[[], None] = lambda: None,
        lost: Callable[[], None] = lambda: None,
    ) -> StateSync:
        return StateSync(
            genesis=self.harness.genesis,
            staging=self.staging(),
            requests=self.requests,
            peers=FakePeers(self._send, lambda: frozenset(self.treatments), self.faults),
            is_needed=needed,
            on_chosen=chosen,
            on_lost=lost,
            trusted_hash=trusted,
        )

    def _send(self, peer: bytes, kind: int, body: bytes) -> bool:
        if peer not in self.treatments:
            return False
        self.asked.append((peer, kind))
        task = asyncio.get_running_loop().create_task(self.servers[peer].handle(peer, kind, body))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return True

    def _back(self, sender: bytes) -> Send:
        def send(peer: bytes, kind: int, body: bytes) -> bool:
            for made in self.treatments.get(sender, lambda kind, body: [])(kind, body):
                if len(made) > LIMITS[kind]:
                    continue  # the mesh cuts such a message off
                task = asyncio.get_running_loop().create_task(self._arrive(sender, kind, made))
                self._tasks.add(task)
                task.add_done_callback(self._tasks.discard)
            return True

        return send

    async def _arrive(self, peer: bytes, kind: int, body: bytes) -> None:
        try:
            await self.requests.take(peer, kind, body)
        except PeerFault as fault:
            self.faults.append((peer, fault))

    def made(self) -> Executor:
        """A node on what was fetched; everything in it is checked."""
        executor = self.harness.executor(self.kv)
        check_chain(executor.store, self.source.store.header(0))
        return executor

    def follow(self, executor: Executor) -> None:
        """Execute what the source has beyond."""
        store = self.source.store
        for height in range(executor.store.tip.height + 1, store.tip.height + 1):
            certificate = store.certificate(height)
            assert certificate is not None
            batches = [verify_batch(raw, self.harness.chain_id) for raw in store.batches(height)]
            executor.commit(store.block(height), certificate, batches)

    def faulty(self) -> set[bytes]:
        return {peer for peer, fault in self.faults if fault.weight > requests.UNASKED_WEIGHT}
