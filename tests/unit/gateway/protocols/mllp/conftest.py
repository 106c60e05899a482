"""What takes messages in, with a road in memory."""

from __future__ import annotations

import itertools

import pytest

from consilium.gateway.protocols.mllp.frames import Frame
from consilium.gateway.protocols.mllp.handler import MessageHandler
from consilium.gateway.protocols.mllp.message_store import ActiveRecordStore
from consilium.gateway.protocols.mllp.record_ids import RecordIds
from consilium.ingest.review.store import ReviewQueue
from tests.unit.gateway.protocols.mllp.road import FakeRoad


class Desk:
    """Hands messages over, and reads the answers."""

    def __init__(self, database, **options) -> None:
        self.road = FakeRoad()
        self.standing = ActiveRecordStore(database)
        self.claims = []
        self.review = ReviewQueue(database)
        clock = itertools.count(1_750_000_000_000, 1_000)
        self.taking = MessageHandler(
            self.road, RecordIds(bytes(32)), self.standing, lambda: next(clock), self.claims.append, **options
        )

    async def answer(self, text: str | bytes) -> str:
        content = text.encode() if isinstance(text, str) else text
        return (await self.taking.answer(Frame(content))).decode()

    async def send(self, *texts: str | bytes) -> None:
        for text in texts:
            said = await self.answer(text)
            assert "MSA|AA|" in said, said


@pytest.fixture
def desk(database):
    return Desk(database)
