"""Fixtures and sample data that `test_review_service.py` shares with other test modules."""

from __future__ import annotations

import asyncio

import pytest

from consilium.client.operations.network.history import records_of
from consilium.config.sections.gateway import Hl7Sender
from consilium.database.managed_wallets import ManagedWallets
from consilium.gateway.protocols.audit.trail import AuditTrail
from consilium.gateway.protocols.mllp.frames import Frame
from consilium.gateway.protocols.mllp.handler import MessageHandler
from consilium.gateway.protocols.mllp.message_store import ActiveRecordStore
from consilium.gateway.protocols.mllp.record_ids import RecordIds
from consilium.gateway.workflows.review.replay import Replayer
from consilium.gateway.workflows.review.service import Reviewer, ReviewService
from consilium.ingest import backlog
from consilium.ingest.readers.hl7v2.profiles import NO_PROFILES, SenderProfiles
from consilium.ingest.review.store import ReviewQueue
from consilium.runtime.clock import wall_ms
from tests.unit.ingest.readers.hl7v2.messages import message

NORA = {3: "52247^^^ELM^MR", 5: "Gale^Nora", 7: "19810412", 8: "F"}
INES = {3: "52248^^^ELM^MR", 5: "Wardlow^Ines", 7: "19810412", 8: "F"}


class Office:
    """An institution with an MLLP handler and a reviewer."""

    def __init__(self, hospital) -> None:
        self.hospital, self.session, database = hospital, hospital.care.north, hospital.database
        self.queue = ReviewQueue(database)
        self.trail = AuditTrail(database, self.session.identity)
        self.service = ReviewService(self.queue, Reviewer("Ann", b"A" * 16), self.trail)
        self.replayer = Replayer(self.queue, hospital.road, self.session, NO_PROFILES)
        names, store = RecordIds(self.session.wallet.root), ActiveRecordStore(database)
        senders = SenderProfiles([Hl7Sender(unsupported_types="hold")])
        self.handler = MessageHandler(hospital.road, names, store, wall_ms, lambda claim: None, senders)
        self.wallets = ManagedWallets(database)

    async def send(self, text: str) -> str:
        answer = (await self.handler.answer(Frame(text.encode()))).decode()
        assert "MSA|AA|" in answer, answer
        async with asyncio.timeout(60):
            while backlog.backlog_in(self.hospital.database.backend).pending:
                await self.hospital.care.tick()
        return answer

    async def admit(self, person) -> bytes:
        before = set(self.wallets.accounts())
        await self.send(message("ADT^A28", person=person))
        (account,) = set(self.wallets.accounts()) - before
        return account

    async def count(self, *accounts: bytes) -> list[int]:
        await self.hospital.care.tick()
        return [len(await records_of(self.session.rpc, one)) for one in accounts]

    async def replay(self, number: int = 1):
        return await self.service.replay(number, "", self.replayer)


@pytest.fixture
async def office(opened):
    async with opened() as hospital:
        yield Office(hospital)
