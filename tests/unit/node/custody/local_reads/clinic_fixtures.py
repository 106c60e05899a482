"""A clinic whose node serves local reads."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from consilium.client.crypto import boxes
from consilium.client.rpc.local_access_log import LocalAccessRequest
from consilium.client.rpc.readings import concerns_one_record
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.access import readings
from consilium.ledger.errors import Refused
from consilium.node.custody.local_reads.log import OwnReadingLog
from consilium.node.custody.local_reads.service import LocalReadService
from consilium.runtime.clock import NodeClock
from consilium.storage.kv import MemoryKV
from consilium.testkit.memory import rpc as memory_rpc
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import MemoryNetwork


class Clinic:
    """North's desk, and Lee, who works there."""

    def __init__(self, care: MemoryNetwork, record: bytes) -> None:
        self.care, self.record, self.lee = care, record, wallet_of("lee")
        self.store, self.ephemeral = MemoryKV(), boxes.new_box_key()
        self.start()

    def start(self) -> None:
        wallet = self.care.harness.wallets[0]
        state = self.care.node.executor.store.state
        log = OwnReadingLog(self.store, wallet.identity, readings.log_of(state, wallet.identity))
        self.desk = LocalReadService(
            log=log,
            wallet=wallet,
            chain_id=self.care.harness.chain_id,
            state=lambda: self.care.node.executor.store.state,
            vault=self.care.service._custody.vault,
            clock=NodeClock(self.care.node.clock.now_ms),
        )

    def asked(self, who: Wallet | None = None, **changes: Any) -> LocalAccessRequest:
        reader = who or self.lee
        request = LocalAccessRequest(
            patient=self.care.petra.identity,
            reader=reader.identity,
            reader_key=reader.signing.public,
            purpose="TREAT",
            records=(self.record,),
            read_ms=self.care.node.clock.now_ms(),
            ephemeral=self.ephemeral.public,
            signature=b"",
        )
        request = replace(request, **changes)
        digest = request.digest(self.care.harness.chain_id, self.desk.institution)
        return replace(request, signature=reader.signing.sign(digest))

    def refused(self, request: LocalAccessRequest) -> str:
        count = self.desk.log.count
        with pytest.raises(Refused) as refusal:
            self.desk.open(request)
        if concerns_one_record(refusal.value):
            page = self.desk.page(request)
            assert (page.keys, page.records, page.withheld[0].code) == (None, [], refusal.value.code)
        else:
            with pytest.raises(Refused, match=refusal.value.code):
                self.desk.page(request)
        assert self.desk.log.count == count
        return refusal.value.code

    def serve(self, monkeypatch: pytest.MonkeyPatch, *methods: str) -> Session:
        """Let the node answer these RPC methods, and return Lee's session."""
        monkeypatch.setattr(self.care.service, "_own_records", self.desk)
        monkeypatch.setattr(memory_rpc, "GENERIC_METHODS", methods)
        self.care.rpc.calls.clear()
        return self.care.session(self.lee)

    def logged_records(self) -> list[list[bytes]]:
        return [entry.entry.records for entry in self.desk.log.entries_about(self.care.petra.identity, 0, 64)]
