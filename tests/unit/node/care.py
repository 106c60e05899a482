"""A ward in memory: institutions, a patient with sealed records, a custodian, and sessions that talk to a real node.

`DirectRpc` answers as the RPC client does, without a socket. One validator decides alone; time moves when told.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

from consilium.client import rpc
from consilium.client.crypto.envelope import HeaderFields, envelope_digest
from consilium.client.operations.records import records
from consilium.client.operations.records.records import Imported, Payload
from consilium.client.rpc.values import decode_json, encode_json, from_json_value
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.people.identity import Roles
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.node.custody.custodian import Custodian
from consilium.node.custody.ledger_reader import LedgerReader
from consilium.node.rpc.dispatch import Caller, Context
from consilium.node.rpc.methods import METHODS
from consilium.node.rpc.service import Service
from consilium.storage.kv import MemoryKV
from consilium.storage.releases import ReleaseJournal
from consilium.storage.shares import ShareVault
from consilium.storage.vault.disk import Vault
from tests.unit.node.harness import ORDINARY_ROLES, Harness, HostedNode, wallet_of
from tests.unit.node.hosting import running, service_of

HEADER = HeaderFields("Observation", "o", "application/fhir+json")
STALENESS_MS = 60_000
ASKED = (
    "acts.carry",
    "institutions.ask",
    "letters.fetch",
    "letters.leave",
    "rooms.hear",
    "rooms.relays",
    "rooms.say",
)
"""The methods that have no function of their own in `RpcClient`."""


class DirectRpc:
    """What `client.rpc.RpcClient` is to a session, answered by a service in this process."""

    def __init__(self, service: Service) -> None:
        self.service = service
        self.urls = ("direct",)
        self.tls = None
        self.calls: list[str] = []
        self.fail: dict[str, list[BaseException]] = {}
        """Raised instead of an answer, by method, one after the other."""

    def _called(self, method: str) -> None:
        self.calls.append(method)
        if self.fail.get(method):
            raise self.fail[method].pop(0)

    async def ask(
        self, method: str, params: dict[str, Any], kind: type[Any], *, privileged: bool = False
    ) -> Any:
        self._called(method)
        row = METHODS.get(method) if method in ASKED else None
        if row is None:
            raise Refused("rpc.unknown_method", method)
        given = from_json_value(json.loads(encode_json(params)), row.params)
        api: Any = self.service
        result = await row.handler(Context(api, Caller(privileged=False), {}), given)
        return decode_json(encode_json(result), kind)

    async def status(self) -> dict[str, Any]:
        self._called("status")
        return self.service.status()

    async def genesis(self) -> Genesis:
        return self.service.genesis

    async def submit(self, transactions: Sequence[bytes]) -> list[rpc.Submission]:
        self._called("submit")
        return await self.service.submit(transactions)

    async def wait(self, transaction: bytes, timeout_s: float = 20, certified: bool = False) -> rpc.Committed:
        self._called("wait")
        return await self.service.wait(transaction, timeout_s, certified)

    async def transaction(self, transaction: bytes) -> rpc.Committed:
        self._called("transaction")
        return await self.service.transaction(transaction)

    async def block(self, height: int) -> rpc.StoredBlock:
        self._called("block")
        return await self.service.block(height)

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        self._called("state")
        return await self.service.state(key)

    def note_write(self, committed: rpc.Committed) -> None:
        """The only node has every write."""

    async def certified_height(self, at_least: int = 0) -> int:
        async with asyncio.timeout(20):
            while True:
                next_block = self.service._waiters.next_block
                if (height := (await self.state(b"\0"))[1]) >= at_least:
                    return height
                await next_block.wait()

    async def states(self, keys: Sequence[bytes]) -> list[bytes | None]:
        self._called("states")
        return [(await self.service.state(key))[0] for key in keys]

    async def events(
        self,
        after: rpc.Cursor = rpc.BEFORE_ALL,
        limit: int = 100,
        kinds: Sequence[str] | None = None,
        subject: bytes | None = None,
    ) -> list[rpc.EventAt]:
        self._called("events")
        wanted = None if kinds is None else frozenset(kinds)
        return await self.service.events(after, limit, wanted, subject)

    async def put_envelopes(self, envelopes: Sequence[bytes]) -> list[bytes]:
        self._called("put_envelopes")
        return await self.service.put_envelopes(envelopes)

    async def get_envelope(self, digest: bytes) -> bytes:
        self._called("get_envelope")
        return await self.service.get_envelope(digest)

    async def deposit_share(self, parcel: bytes) -> None:
        self._called("deposit_share")
        await self.service.deposit_share(parcel)

    async def release(
        self, transaction: bytes, operation: int, signature: bytes, start: int = 0, **options: int
    ) -> rpc.Released:
        self._called("release")
        return await self.service.release(transaction, operation, signature, start, **options)

    async def state_receipt(self, key: bytes) -> bytes:
        return await self.service.state_receipt(key, None)

    async def verdict_receipt(self, transaction: bytes) -> bytes:
        return await self.service.verdict_receipt(transaction)

    async def accounting(
        self, transaction: bytes, operation: int, signature: bytes, after: rpc.Cursor, limit: int
    ) -> tuple[list[rpc.AccountingRow], rpc.Cursor, bool]:
        page = await self.service.accounting(transaction, operation, signature, after, limit)
        return list(page.rows), page.next, not page.is_last


@dataclass
class Ward:
    """`north` keeps the records of `petra` and is their custodian; `south` wants to read; `west` is a third."""

    harness: Harness
    node: HostedNode
    service: Service
    custodian: Custodian
    rpc: DirectRpc
    journal: ReleaseJournal
    petra: Wallet = field(default_factory=lambda: wallet_of("petra"))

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

    def session(self, who: Wallet) -> Session:
        return Session(self.rpc, self.harness.genesis, who, clock_ms=self.node.clock.now_ms)  # type: ignore[arg-type]

    async def admit_petra(self) -> None:
        """Enrol the patient and open the compartments."""
        await records.enrol(self.north, "patient", self.petra)
        self.petra = await records.open_compartments(
            self.patient, self.petra, self.harness.wallets[0].identity, lambda wallet: None
        )

    async def import_notes(self, count: int, label: str = "note") -> Imported:
        payloads = [Payload(note(label, index), HEADER) for index in range(count)]
        imported = await records.import_records(self.north, self.petra.identity, payloads)
        for transaction in imported.transactions:  # state is read as certified
            await self.service.wait(transaction, 20, certified=True)
        return imported

    async def pass_time(self, ms: int) -> None:
        """Let block time pass, in steps that no transaction outlives."""
        while ms > 0:
            step_ms = min(ms, 240_000)
            ms -= step_ms
            self.node.clock.wall_ms += step_ms
            await self.tick()

    async def tick(self) -> None:
        """A block, and the one that certifies it."""
        tip_ms = self.node.executor.store.tip.time_ms
        one = self.harness.transaction(self.harness.wallets[0], valid_until=tip_ms + 500_000)
        await self.service.submit([one.raw])
        await self.service.wait(one.id, 20, certified=True)


def note(label: str, index: int) -> bytes:
    """The bytes of a record."""
    return hashlib.sha256(f"{label}/{index}".encode()).hexdigest().encode() * (1 + index % 3)


@asynccontextmanager
async def ward(roles: Roles = ORDINARY_ROLES, *, by_first_release: bool = False) -> AsyncIterator[Ward]:
    """A running node with a custodian; its founders are institutions 0, 1 and 2, all with these roles."""
    harness = Harness(1, more=2, roles=roles, by_first_release=by_first_release)
    node = HostedNode(harness)
    vault = Vault(MemoryKV(), envelope_digest, create=True)
    store = MemoryKV()
    shares = ShareVault(store, create=True)
    journal = ReleaseJournal(store)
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
    keeper = service_of(node, vault, custodian)
    async with running(node):
        yield Ward(harness, node, keeper, custodian, DirectRpc(keeper), journal)
