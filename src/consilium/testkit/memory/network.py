"""A network in memory: three institutions, a patient and a custodian, served by the product's own node code.

One validator decides alone, and block time moves only when a test moves it.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator, Awaitable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

from consilium.client.crypto.envelope import HeaderFields, envelope_digest
from consilium.client.operations.records import records
from consilium.client.operations.records.records import Imported, Payload
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.people.identity import Roles
from consilium.ledger.errors import Refused
from consilium.node.custody.custodian import Custodian
from consilium.node.custody.ledger_reader import LedgerReader
from consilium.node.rpc.service import Service
from consilium.storage.kv import MemoryKV
from consilium.storage.releases import ReleaseJournal
from consilium.storage.shares import ShareVault
from consilium.storage.vault.disk import Vault
from consilium.testkit.memory.chain import ORDINARY_ROLES, ChainHarness, HostedNode, kv_of, until, wallet_of
from consilium.testkit.memory.rpc import LAG_S, LaggingRpcClient, MemoryRpcClient, NodeView
from consilium.testkit.memory.service import FakeDisclosureLog, running, service_of
from consilium.testkit.memory.threads import node_calls_on_the_loop
from consilium.testkit.virtual_time import VirtualTimeLoop

HEADER = HeaderFields("Observation", "o", "application/fhir+json")
STALENESS_MS = 60_000
EVERY_ROLE: Roles = ["author", "authority", "custodian", "issuer", "manager"]
DAY_MS = 86_400_000
HOUR_MS = 3_600_000
STEP_MS = 240_000
"""The longest step of block time that a pending transaction survives."""
STORE_NAMES = ("chain", "vault", "custodian", "private_data")


@dataclass
class MemoryNetwork:
    """A test network with three institutions and one patient, `petra`.

    `north` stores the patient's records and is their custodian, `south` requests them, and `west` is a third
    institution. The sessions of `south` use `lagging_rpc`, whose node trails by LAG_S. All other sessions share `rpc`.
    """

    harness: ChainHarness
    node: HostedNode
    service: Service
    custodian: Custodian
    rpc: MemoryRpcClient
    lagging_rpc: MemoryRpcClient
    journal: ReleaseJournal
    disclosures: FakeDisclosureLog
    petra: Wallet = field(default_factory=lambda: wallet_of("petra"))
    stores: Mapping[str, MemoryKV] = field(default_factory=dict)

    @property
    def north(self) -> Session:
        return self.session(self.harness.wallets[0])

    @property
    def south(self) -> Session:
        return self.session(self.harness.wallets[1])

    @property
    def west(self) -> Session:
        return self.session(self.harness.wallets[2])

    @property
    def patient(self) -> Session:
        return self.session(self.petra)

    def session(self, wallet: Wallet, client: Any = None) -> Session:
        client = client or (
            self.lagging_rpc if wallet.identity == self.harness.wallets[1].identity else self.rpc
        )
        return Session(client, self.harness.genesis, wallet, clock_ms=self.node.clock.now_ms)

    async def admit_petra(self) -> None:
        """Enrol the patient and open the compartments."""
        await records.enrol(self.north, "patient", self.petra)
        self.petra = await records.open_compartments(
            self.patient, self.petra, self.harness.wallets[0].identity, lambda wallet: None
        )

    async def import_notes(self, count: int, label: str = "note") -> Imported:
        payloads = [Payload(note(label, index), HEADER) for index in range(count)]
        imported = await records.import_records(self.north, self.petra.identity, payloads)
        await self.catch_up()
        return imported

    async def pass_time(self, ms: int) -> None:
        """Advance block time in steps that are shorter than a transaction's validity.

        For a day or more, pending transactions commit first, and then all but the last hour passes in one block.
        """
        if ms >= DAY_MS:
            await self.tick()
            await self._skip_time(ms - HOUR_MS)
            ms = HOUR_MS
        while ms > 0:
            step_ms = min(ms, STEP_MS)
            ms -= step_ms
            self.node.clock.wall_ms += step_ms
            await self.tick()

    async def _skip_time(self, ms: int) -> None:
        """Advance block time in one block. The transaction that triggers it has expired by then."""
        store = self.node.executor.store
        transaction = self.harness.transaction(
            self.harness.wallets[0], valid_until=store.tip.time_ms + 500_000
        )
        self.node.clock.wall_ms += ms
        await self.service.submit([transaction.raw])
        await until(lambda: store.tip.time_ms >= self.node.clock.wall_ms)

    async def tick(self) -> None:
        """Commit one block, and the block that certifies it."""
        tip_ms = self.node.executor.store.tip.time_ms
        transaction = self.harness.transaction(self.harness.wallets[0], valid_until=tip_ms + 500_000)
        await self.service.submit([transaction.raw])
        await self.service.wait(transaction.id, 20, certified=True)
        await self.catch_up()

    def share_writes(self) -> None:
        """Make both clients wait for each other's later writes, as a program does that acts for several parties."""
        self.lagging_rpc.share_writes(self.rpc)

    async def catch_up(self) -> None:
        """Wait until both nodes have certified every committed transaction."""
        tip_height = self.node.height
        target_height = tip_height + bool(self.node.executor.store.block(tip_height).batches)
        for client in (self.rpc, self.lagging_rpc):
            await client.view.reach(target_height)

    async def snapshot(self) -> Snapshot:
        """Wait until every committed transaction is certified, and return the state for `restored_network`."""
        await self.catch_up()
        stores = {name: dict(store.iterate(b"")) for name, store in self.stores.items()}
        return Snapshot(
            self.harness.chain_id, self.harness._counter, self.petra, self.node.clock.wall_ms, stores
        )


def note(label: str, index: int) -> bytes:
    """Return deterministic content for a test record."""
    return hashlib.sha256(f"{label}/{index}".encode()).hexdigest().encode() * (1 + index % 3)


@dataclass(frozen=True)
class Snapshot:
    """The state of an idle network, from which any number of independent networks can start."""

    chain_id: bytes
    nonce_count: int
    petra: Wallet
    wall_ms: int
    stores: Mapping[str, Mapping[bytes, bytes]]


_admission_snapshots: dict[bytes, Snapshot] = {}
"""By chain id, because a test may found its network with other rules."""


@asynccontextmanager
async def _running_network(
    harness: ChainHarness, snapshot: Snapshot | None = None
) -> AsyncIterator[MemoryNetwork]:
    stores = {name: MemoryKV(dict(snapshot.stores[name]) if snapshot else None) for name in STORE_NAMES}
    node = HostedNode(harness, kv=stores["chain"] if snapshot else None)
    stores["chain"] = kv_of(node.executor)
    vault = Vault(stores["vault"], envelope_digest, create=snapshot is None)
    shares = ShareVault(stores["custodian"], create=snapshot is None)
    journal = ReleaseJournal(stores["custodian"])
    custodian = Custodian(
        wallet=harness.wallets[0],
        chain_id=harness.chain_id,
        ledger=LedgerReader(node.executor.store),
        shares=shares,
        envelopes=vault,
        journal=journal,
        staleness_max_ms=STALENESS_MS,
        clock_ms=node.clock.now_ms,
    )
    disclosures = FakeDisclosureLog()
    service = service_of(node, vault, custodian, disclosures, stores["private_data"])
    client = MemoryRpcClient(service, NodeView(node))
    is_virtual = isinstance(asyncio.get_running_loop(), VirtualTimeLoop)
    lagging_client = LaggingRpcClient(client, NodeView(node, LAG_S)) if is_virtual else client
    memory_network = MemoryNetwork(
        harness, node, service, custodian, client, lagging_client, journal, disclosures, stores=stores
    )
    if snapshot is not None:
        memory_network.petra, node.clock.wall_ms = snapshot.petra, snapshot.wall_ms
        harness._counter = snapshot.nonce_count
    with node_calls_on_the_loop():
        async with running(node):
            yield memory_network


@asynccontextmanager
async def empty_network(
    roles: Roles = ORDINARY_ROLES, *, by_first_release: bool = False
) -> AsyncIterator[MemoryNetwork]:
    """Run a node with a custodian. Its founders are institutions 0, 1 and 2, all with these roles."""
    harness = ChainHarness(1, non_validators=2, roles=roles, by_first_release=by_first_release)
    async with _running_network(harness) as memory_network:
        yield memory_network


def restored_network(snapshot: Snapshot) -> AbstractAsyncContextManager[MemoryNetwork]:
    """Run a network that continues from a snapshot of `network()`, as a restarted node would.

    Its disclosure log is empty. Raises ValueError if the snapshot's network was founded with other rules.
    """
    harness = ChainHarness(1, non_validators=2, roles=EVERY_ROLE)
    if harness.chain_id != snapshot.chain_id:
        raise ValueError("only a network with the default founding rules can be restored from a snapshot")
    return _running_network(harness, snapshot)


@asynccontextmanager
async def network(*, by_first_release: bool = False) -> AsyncIterator[MemoryNetwork]:
    """Run a network in which `north` has enrolled the patient `petra` and opened her compartments."""
    harness = ChainHarness(1, non_validators=2, roles=EVERY_ROLE, by_first_release=by_first_release)
    snapshot = _admission_snapshots.get(harness.chain_id)
    async with _running_network(harness, snapshot) as memory_network:
        if snapshot is None:
            await memory_network.admit_petra()
            await memory_network.tick()
        yield memory_network


async def admit_petra_once() -> None:
    """Make `network` start from a snapshot, which is ten times faster. Call this before a test patches anything."""
    async with network() as memory_network:
        _admission_snapshots[memory_network.harness.chain_id] = await memory_network.snapshot()


async def staff(session: Session, name: str, kind: Any = "practitioner") -> Wallet:
    """Enrol a staff member at the session's institution, and return the new wallet."""
    wallet = Wallet.create(name, kind)
    await records.enrol(session, kind, wallet)
    return wallet


async def code_of(call: Awaitable[object]) -> str:
    """Await a call, and return its error code, or "ok" if it succeeds."""
    try:
        await call
    except Refused as refusal:
        return refusal.code
    return "ok"


def later(memory_network: MemoryNetwork, ms: int = DAY_MS) -> int:
    """Return the time `ms` milliseconds from now on the network's clock."""
    return int(memory_network.node.clock.wall_ms) + ms
