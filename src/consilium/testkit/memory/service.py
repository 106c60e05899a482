"""The RPC service of an in-memory node, with stand-ins for the parts that need peers or disks."""

from __future__ import annotations

import asyncio
import copy
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NoReturn

from consilium.client.crypto.envelope import envelope_digest
from consilium.client.rpc.disclosure_log import Disclosure
from consilium.client.wallet import Wallet
from consilium.config.sections.services import CarryingSection, RoomsSection
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.node.app.institution import letter_kinds
from consilium.node.custody.custodian import Custodian
from consilium.node.custody.ledger_reader import LedgerReader
from consilium.node.metrics.registry import Metrics
from consilium.node.rpc.accountant import Accountant
from consilium.node.rpc.institutions import EncryptedCallHandler
from consilium.node.rpc.methods import METHODS
from consilium.node.rpc.service import Service
from consilium.node.rpc.status import NodeIdentity, NodeStatus
from consilium.node.services.private_data.service import PrivateDataService
from consilium.node.services.relay.service import RelayService
from consilium.node.services.signaling.relays import RelayServers
from consilium.node.services.signaling.service import SignalingService
from consilium.runtime.clock import NodeClock
from consilium.storage.kv import MemoryKV
from consilium.storage.vault.disk import Vault
from consilium.storage.vault.port import EnvelopeStore
from consilium.storage.vault.private_data import PrivateDataIndex
from consilium.testkit.memory.chain import HostedNode


@asynccontextmanager
async def running(node: HostedNode) -> AsyncIterator[asyncio.Task[None]]:
    task = asyncio.create_task(node.driver.run())
    try:
        yield task
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError, InvariantBroken):
            await task


class FakeMesh:
    """A fake of the peer mesh methods that the RPC service calls."""

    def __init__(self, node: HostedNode) -> None:
        self._node = node
        self.about = self.others = "shared=2"

    def connected(self) -> frozenset[bytes]:
        return self._node.outlet.connected()

    def peers(self) -> list[Any]:
        return [
            SimpleNamespace(key=key, connected=True, about=self.others, away_s=0.0)
            for key in sorted(self.connected())
        ]


@dataclass
class FakeCustody:
    """A custodian's stores and rules, without its background tasks."""

    vault: EnvelopeStore
    custodian: Custodian | None
    single_share_count: int = 0
    unattested: int = 0
    outcomes: list[str] = field(default_factory=list)
    confirmations: int = 0

    async def confirm(self) -> None:
        self.confirmations += 1

    def released(self, outcome: str) -> None:
        self.outcomes.append(outcome)


@dataclass
class FakeDisclosureLog:
    """A disclosure log without signatures or a database."""

    by_patient: dict[bytes, list[Disclosure]] = field(default_factory=dict)

    def log(self, disclosure: Disclosure, patients: list[bytes], signed: object) -> int:
        new_patients = [patient for patient in patients if disclosure not in self.by_patient.get(patient, ())]
        for patient in new_patients:
            self.by_patient.setdefault(patient, []).append(disclosure)
        return len(new_patients)

    def page(self, *request: object) -> NoReturn:
        """Refuse a patient's request, as a node without an institution's database does."""
        raise Refused("readings.not_yours")

    call = deposit = deposited = secrets = page


def service_of(
    node: HostedNode,
    vault: Vault | None = None,
    custodian: Custodian | None = None,
    disclosures: FakeDisclosureLog | None = None,
    private_data: MemoryKV | None = None,
) -> Service:
    """Build the RPC service of an in-memory node."""
    custody: Any = FakeCustody(vault or Vault(MemoryKV(), envelope_digest, create=True), custodian)
    genesis, store = node.harness.genesis, node.executor.store
    calls = LocalCallRelay(node)
    service = Service(
        genesis=genesis,
        store=store,
        submissions=node.submissions,
        waiters=node.waiters,
        custody=custody,
        accountant=Accountant(store.chain_id, store, node.clock.now_ms),
        desk=SimpleNamespace(),
        patients=SimpleNamespace(),
        patient_data=disclosures,  # type: ignore[arg-type]
        letters=_letters(node, custody.vault, private_data or MemoryKV()),
        calls=calls,
        carrying=carrying_of(node, node.harness.wallets[0]),
        rooms=rooms_of(node, node.harness.wallets[0].identity),
        status=NodeStatus(
            node=NodeIdentity("test", "validator", node.key.public, genesis),
            executor=node.executor,
            replica=node.replica,
            mempool=node.mempool,
            mesh=FakeMesh(node),  # type: ignore[arg-type]
            synchroniser=node.synchroniser,
            custody=custody,
            sections={
                "rules": dict,
                "rpc": dict,
                "storage": dict,
                "sync": dict,
                "emergencies": dict,
                "ending": lambda: {"soon": [], "note": ""},
                "own_readings": dict,
                "letters": dict,
                "evidence": lambda: node.evidence.seen,
                "voting": lambda: {"silent": ""},
                "standing": lambda: {"removed": False, "doubled": False, "reason": ""},
                "clock": lambda: {"time_ms": node.clock.now_ms(), "confirmed_age_ms": 0, "note": ""},
            },
            clock_ms=node.clock.now_ms,
        ),
    )
    calls.service = service
    return service


def carrying_of(node: HostedNode, wallet: Wallet | None, **section: Any) -> RelayService:
    """Build the service that submits relayed operations as this wallet's institution."""
    return RelayService(
        CarryingSection(**section),
        wallet=wallet,
        executor=node.executor,
        rules=lambda: node.executor.contracts,  # type: ignore[arg-type, return-value]
        ledger=node.submissions,
        clock_ms=node.clock.now_ms,
    )


def rooms_of(node: HostedNode, institution: bytes | None, **section: Any) -> SignalingService:
    """Build an institution's signaling service."""
    executor: Any = node.executor
    return SignalingService(
        institution=institution,
        is_first=lambda: True,
        chain_id=node.harness.chain_id,
        state=lambda: node.executor.store.state,
        kinds=lambda: [kind for contract in executor.contracts.contracts for kind in contract.rooms],
        clock=NodeClock(node.clock.now_ms),
        relays=RelayServers(RoomsSection(**section), Path.cwd()),
        rooms_max=section.get("rooms_max", 10),
    )


class LocalCallRelay:
    """A fake relay in which this one node answers the encrypted calls to every institution."""

    def __init__(self, node: HostedNode) -> None:
        self.service: Service | None = None
        self._node = node
        self._handlers: dict[bytes, EncryptedCallHandler] = {}

    async def ask(self, institution: bytes, sealed: bytes) -> bytes:
        wallet = next(
            (member for member in self._node.harness.wallets if member.identity == institution), None
        )
        if wallet is None:
            raise Refused("institutions.unreached", institution.hex())
        if institution not in self._handlers:
            institution_service: Any = copy.copy(self.service)
            institution_service._carrying = carrying_of(self._node, wallet)
            if institution_service._rooms._institution != institution:
                institution_service._rooms = rooms_of(self._node, institution)
            self._handlers[institution] = EncryptedCallHandler(
                wallet, institution_service, METHODS, metrics=Metrics(), on_broken=_break
            )
        response = await self._handlers[institution].answer(sealed)
        if response is None:
            raise Refused("institutions.unreached", institution.hex())
        return response


def _break(error: InvariantBroken) -> None:
    raise error


def _letters(node: HostedNode, vault: EnvelopeStore, index: MemoryKV) -> PrivateDataService:
    async def confirm() -> None:
        """Return immediately, because a single validator is always up to date."""

    return PrivateDataService(
        chain_id=node.harness.chain_id,
        ledger=LedgerReader(node.executor.store),
        kinds=lambda: letter_kinds(node.executor.store),
        vault=vault,
        index=PrivateDataIndex(index),
        clock=NodeClock(node.clock.now_ms),
        confirm=confirm,
        next_block=lambda: node.waiters.next_block,
    )
