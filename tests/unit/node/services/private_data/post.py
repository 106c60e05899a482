"""Nodes that keep the letters of a world's slips, for clients that speak to them as over the RPC."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

from consilium.client.crypto.envelope import envelope_digest
from consilium.client.rpc.private_data_calls import PrivateDataSigner
from consilium.client.rpc.values import decode_json, encode_json, from_json_value
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.private_data_kinds import LetterKind
from consilium.ledger.crypto import SigningKey
from consilium.ledger.state import StateReader
from consilium.node.rpc.dispatch import Caller, Context
from consilium.node.rpc.methods import METHODS
from consilium.node.services.private_data.service import PrivateDataService
from consilium.node.services.private_data.sweep import PrivateDataSweep
from consilium.runtime.clock import NodeClock
from consilium.storage.kv import MemoryKV
from consilium.storage.vault.disk import Vault
from consilium.storage.vault.private_data import PrivateDataIndex
from consilium.testkit.contracts import Actor, ContractHarness
from tests.unit.contracts.samples import slips
from tests.unit.contracts.samples.nodes import WorldNode


class PostNode(WorldNode):
    """What an `RpcClient` is to whoever leaves and fetches letters. `behind` is certified state, where the newest block
    is not certified yet, and `kinds` are the letters that are kept."""

    def __init__(self, world: ContractHarness, kinds: Sequence[LetterKind] = (slips.LETTER,)) -> None:
        super().__init__(world)
        self.behind: StateReader | None = None
        self.store = MemoryKV()
        self.vault = Vault(self.store, envelope_digest, create=True)
        self.index = PrivateDataIndex(self.store)
        self.block = asyncio.Event()
        self.looked = asyncio.Event()
        self.confirmations = 0
        self.is_current = True
        self.asked: list[tuple[str, dict[str, Any]]] = []
        self.desk = PrivateDataService(
            chain_id=world.chain_id,
            ledger=self,
            kinds=lambda: kinds,
            vault=self.vault,
            index=self.index,
            clock=NodeClock(lambda: world.time_ms),
            confirm=self._confirm,
            next_block=self._next_block,
        )
        self.sweep = PrivateDataSweep(
            chain=self,
            time_ms=lambda: world.time_ms,
            kinds=lambda: kinds,
            vault=self.vault,
            index=self.index,
            is_current=lambda: self.is_current,
        )

    # What the desk reads

    def tip(self) -> Any:
        return SimpleNamespace(time_ms=self.world.time_ms)

    def tip_state(self) -> StateReader:
        return self.world.state

    def certified(self, key: bytes) -> bytes | None:
        return (self.behind or self.world.state).get(key)

    def state_rows(self) -> Any:
        return iter([(b"", key, value) for key, value in self.world.state.values.items()])

    async def _confirm(self) -> None:
        self.confirmations += 1

    def _next_block(self) -> asyncio.Event:
        self.looked.set()
        return self.block

    # What clients call

    async def ask(self, method: str, params: dict[str, Any], kind: type[Any]) -> Any:
        self.asked.append((method, params))
        row = METHODS[method]
        given = from_json_value(json.loads(encode_json(params)), row.params)
        api: Any = SimpleNamespace(letters=self.desk)
        result = await row.handler(Context(api, Caller(privileged=False), METHODS), given)
        return decode_json(encode_json(result), kind)

    def session(self, who: Actor) -> Session:
        rpc: Any = self
        session = Session(
            rpc,
            self.world.genesis,
            Wallet.create(who.name),
            clock_ms=lambda: self.world.time_ms,
            sender=who.id,
        )
        session.wallet = SimpleNamespace(signing=who.key)  # type: ignore[assignment]
        return session

    def correspondent(self, who: Actor | SigningKey) -> PrivateDataSigner:
        if isinstance(who, SigningKey):
            return PrivateDataSigner(self.world.chain_id, None, who)
        return PrivateDataSigner(self.world.chain_id, who.id, who.key)
