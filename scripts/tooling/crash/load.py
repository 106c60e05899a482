"""Submit transactions, envelopes and key shares while nodes are killed, and record what the nodes acknowledge."""

from __future__ import annotations

import asyncio
import contextlib
import random
from dataclasses import dataclass, field
from typing import Final

import aiohttp

from consilium.client.crypto.envelope import Context, HeaderFields
from consilium.client.crypto.records import seal
from consilium.client.crypto.sharing import make_compartment
from consilium.client.operations.records import records
from consilium.client.operations.records.records import enrolment
from consilium.client.session import Session, new_id
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from scripts.tooling.crash.fleet import Fleet

WORKERS: Final = 3
PAUSE_S: Final = 0.1
COMMIT_TIMEOUT_S: Final = 10.0
ENVELOPE_EVERY: Final = 6
SHARES_EVERY: Final = 20
PAYLOAD_BYTES: Final = 2_000
EXPECTED_ERRORS: Final = (Refused, TimeoutError, aiohttp.ClientError, OSError)
"""A node may be killed during a call, or the quorum may be lost."""


@dataclass
class Acknowledged:
    """Everything that nodes acknowledged as durable, and that must therefore survive."""

    commits: dict[bytes, int] = field(default_factory=dict)
    """The block height of each acknowledged transaction, by transaction id."""
    envelopes: list[tuple[int, bytes]] = field(default_factory=list)
    """The node index and the digest of each acknowledged envelope."""


class Load:
    """An async context manager whose workers submit work to the running nodes."""

    def __init__(self, fleet: Fleet, seed: int) -> None:
        self.acknowledged = Acknowledged()
        self._fleet = fleet
        self._rng = random.Random(seed)
        self._sessions = [fleet.cluster.session(index) for index in range(fleet.cluster.size)]
        self._patients: dict[int, Wallet] = {}
        self._ending = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []
        self._compartment_public_key = make_compartment(threshold=1, custodian_count=1).commitments[0]

    async def __aenter__(self) -> Load:
        for index in range(len(self._sessions)):
            self._patients[index] = await self._add_patient(index)
        self._tasks = [asyncio.create_task(self._work()) for _ in range(WORKERS)]
        return self

    async def __aexit__(self, *_: object) -> None:
        self._ending.set()
        for task in self._tasks:
            task.cancel()
        for outcome in await asyncio.gather(*self._tasks, return_exceptions=True):
            if isinstance(outcome, Exception):
                raise outcome

    async def commit(self, index: int) -> None:
        """Commit one transaction through a node, and record the acknowledgement."""
        session = self._sessions[index]
        operation = enrolment(session, "application", Wallet.create("application", "application"))
        async with asyncio.timeout(COMMIT_TIMEOUT_S):
            committed = await session.submit([operation])
        self.acknowledged.commits[committed.id] = committed.height

    async def provoke(self, index: int, disk_operation: str) -> None:
        """Make a node write to its vault or to its key shares until cancelled. Other operations need no help.

        The workers rarely write to one node's vault, and a node does not store their repeated key shares again.
        """
        write = {"vault.write": self._store_envelope, "shares.write": self._add_patient}.get(disk_operation)
        while write is not None:
            await asyncio.sleep(PAUSE_S)
            with contextlib.suppress(*EXPECTED_ERRORS):
                await write(index)

    def raise_if_failed(self) -> None:
        """Re-raise the exception of a failed worker, if there is one."""
        for task in self._tasks:
            if task.done():
                task.result()

    async def _work(self) -> None:
        turn = 0
        while not self._ending.is_set():
            turn += 1
            running_nodes = self._fleet.up()
            if running_nodes:
                index = self._rng.choice(running_nodes)
                with contextlib.suppress(*EXPECTED_ERRORS):
                    await self.commit(index)
                    if turn % ENVELOPE_EVERY == 0:
                        await self._store_envelope(index)
                    if turn % SHARES_EVERY == 0:
                        await self._open_compartments(index, self._patients[index])
            await asyncio.sleep(PAUSE_S)

    async def _store_envelope(self, node_index: int) -> None:
        session = self._sessions[node_index]
        context = Context(session.chain_id, new_id(), new_id(), 0, session.identity)
        encrypted_record = seal(
            self._rng.randbytes(PAYLOAD_BYTES),
            context,
            self._compartment_public_key,
            session.wallet.author_keys,
            [session.wallet.encryption_public],
            HeaderFields("Binary", "crash", "application/octet-stream"),
        )
        async with asyncio.timeout(COMMIT_TIMEOUT_S):
            await session.rpc.put_envelopes([encrypted_record.envelope])
        self.acknowledged.envelopes.append((node_index, encrypted_record.digest))

    async def _add_patient(self, node_index: int) -> Wallet:
        patient = Wallet.create(f"patient {node_index}")
        await records.enrol(self._sessions[node_index], "patient", patient)
        return await self._open_compartments(node_index, patient)

    async def _open_compartments(self, node_index: int, patient: Wallet) -> Wallet:
        cluster, session = self._fleet.cluster, self._sessions[node_index]
        owner = Session(cluster.clients[node_index], cluster.genesis, patient)
        async with asyncio.timeout(COMMIT_TIMEOUT_S):
            return await records.open_compartments(owner, patient, session.identity, lambda wallet: None)
