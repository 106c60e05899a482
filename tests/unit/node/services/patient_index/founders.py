"""Three institutions, each with a desk behind a real RPC server, on the chain of a ward: two of three make a tag."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from consilium.client.operations.identity import patients
from consilium.client.operations.identity.patients import Member
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.database.lazy import LazyDatabase
from consilium.node.services.patient_index.service import PatientIndexService
from consilium.runtime.clock import NodeClock
from consilium.testkit.memory.network import MemoryNetwork
from consilium.testkit.memory.rpc import MemoryRpcClient
from tests.support.databases import institution_config
from tests.unit.node.fake_node import TOKEN, FakeNode, served

QUESTIONS_PER_DAY = 20


class OwnNode(MemoryRpcClient):
    """The ward's node to a session, and the desk of the session's institution."""

    def __init__(self, ward: MemoryNetwork, desk: RpcClient, validators: list[bytes]) -> None:
        super().__init__(ward.service, ward.rpc.view)
        self.ask = desk.ask
        self._validators = validators

    async def status(self) -> dict[str, Any]:
        validators = [{"institution": one.hex()} for one in self._validators]
        return {**await super().status(), "institution": None, "validators": validators}


@dataclass
class Founders:
    """`desks`, `members` and `sessions` of north, south and west, in this order."""

    ward: MemoryNetwork
    folder: Path
    desks: list[PatientIndexService]
    members: list[Member]
    sessions: list[Session]
    validators: list[bytes]
    """The institutions that the sessions' nodes report as validators."""

    def desk(self, index: int) -> PatientIndexService:
        """The desk of an institution, as after a start."""
        return desk_of(self.ward, self.folder, index)

    def by(self, wallet: Wallet, at: int = 0, sender: bytes | None = None) -> Session:
        """A session of somebody else at an institution's node."""
        rpc: Any = self.sessions[at].rpc
        return Session(
            rpc, self.ward.harness.genesis, wallet, clock_ms=self.ward.node.clock.now_ms, sender=sender
        )

    async def found_key(self, threshold: int = 2) -> None:
        """Deal a key among all three, and install it everywhere."""
        names = [one.institution for one in self.members]
        deals = [await patients.deal(session, names, threshold) for session in self.sessions]
        for session in self.sessions:
            await patients.install(session, deals)


def desk_of(ward: MemoryNetwork, folder: Path, index: int) -> PatientIndexService:
    return PatientIndexService(
        folder=folder / str(index),
        wallet=ward.harness.wallets[index],
        database=LazyDatabase(institution_config(folder / str(index)), ward.harness.wallets[index]),
        chain_id=ward.harness.chain_id,
        state=lambda: ward.node.executor.store.state,
        clock=NodeClock(ward.node.clock.now_ms),
        questions_per_day=QUESTIONS_PER_DAY,
    )


@asynccontextmanager
async def founders(ward: MemoryNetwork, folder: Path) -> AsyncIterator[Founders]:
    async with AsyncExitStack() as stack:
        found = Founders(ward, folder, [], [], [], [one.identity for one in ward.harness.wallets[:3]])
        for index, wallet in enumerate(ward.harness.wallets[:3]):
            desk = desk_of(ward, folder, index)
            stack.callback(desk._database.close)
            node = FakeNode(patients=desk)
            node.status = lambda: {"height": ward.node.height}
            running = await stack.enter_async_context(served(node))
            client = await stack.enter_async_context(RpcClient(running.url, TOKEN, timeout_s=5))
            rpc: Any = OwnNode(ward, client, found.validators)
            clock = ward.node.clock.now_ms
            found.desks.append(desk)
            found.members.append(Member(wallet.identity, client))
            found.sessions.append(Session(rpc, ward.harness.genesis, wallet, clock_ms=clock))
        yield found
