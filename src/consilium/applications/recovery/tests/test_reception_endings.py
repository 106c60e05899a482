"""The list of requests to end a guardianship reads each event once."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

from consilium.applications.recovery.routes import endings
from consilium.client import Cursor
from consilium.contracts.api import guardianship
from consilium.ledger.api import codec

ADA, BEN, GUARDIAN, NORTH = (bytes([number]) * 16 for number in range(1, 5))


async def test_a_request_is_read_once_and_listed_until_it_lapses():
    chain, read_heights = [], []

    def request_ending(patient, lapse_ms):
        data = codec.encode(guardianship.EndRequest(GUARDIAN, NORTH, lapse_ms))
        event = SimpleNamespace(subjects=[patient, NORTH], data=data)
        chain.append(SimpleNamespace(cursor=Cursor(len(chain) + 1, 0), event=event))

    async def events(after, limit, kinds, subject):
        page = [entry for entry in chain if entry.cursor > after]
        read_heights.extend(entry.cursor.height for entry in page)
        return page

    rpc = SimpleNamespace(events=events, status=AsyncMock(return_value={}))
    context = SimpleNamespace(state={}, session=SimpleNamespace(rpc=rpc, tip_ms=AsyncMock(return_value=50)))
    request_ending(ADA, 100)
    assert await endings._requested_endings(context) == [(ADA, GUARDIAN)]
    request_ending(BEN, 200)
    assert await endings._requested_endings(context) == [(ADA, GUARDIAN), (BEN, GUARDIAN)]
    context.session.tip_ms.return_value = 100
    assert await endings._requested_endings(context) == [(BEN, GUARDIAN)]
    assert read_heights == [1, 2]
