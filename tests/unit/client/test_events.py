"""`EventCursor` and `wait_until_visible`, with nodes that lag and a client that fails over between them."""

import asyncio
import dataclasses
from contextlib import aclosing
from unittest import mock

import pytest

from consilium.client import events
from consilium.client.events import Bookmark, EventCursor, first_position, wait_until_visible
from consilium.client.operations.network import history
from consilium.client.rpc import BEFORE_ALL, Cursor, RpcClient, failover, own_writes
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import code_of
from tests.unit.node.fake_node import FakeNode, event_at, served

pytestmark = pytest.mark.integration

KINDS = ["records.anchored"]
CHAIN = [event_at(3, 0), event_at(3, 1), event_at(5, 0), event_at(8, 0)]
"""All other blocks are empty."""


class Replica(FakeNode):
    """A node that has CHAIN up to a height. Its state has a value under each certified height."""

    def __init__(self, tip):
        super().__init__()
        self.polled = asyncio.Event()
        self.base = 0
        self.lost_after = []
        self.move(tip)

    def move(self, tip):
        self.tip = tip
        for item in CHAIN[len(self.events_log) :]:
            if item.cursor.height <= tip:
                self.commit(item)

    def status(self):
        self.polled.set()
        return {
            "height": self.tip,
            "sync": {"base_height": self.base},
            "recovery": {"lost_after": self.lost_after},
        }

    async def state(self, key):
        return (b"found" if key[0] < self.tip else None), self.tip - 1

    async def block(self, height):
        transactions = tuple(item.event.transaction for item in CHAIN if item.cursor.height == height)
        return dataclasses.replace(await super().block(1), transactions=transactions)


@pytest.fixture(autouse=True)
def impatient(monkeypatch):
    monkeypatch.setattr(own_writes, "CATCH_UP_MS", 1)
    monkeypatch.setattr(own_writes, "POLL_INTERVAL_S", 0.001)
    monkeypatch.setattr(failover, "RETRY_MIN_S", 0.001)
    monkeypatch.setattr(failover, "ATTEMPTS_MAX", 2)


async def positions(items):
    return [str(item.cursor) async for item in items]


async def named_by(rpc, item):
    value, _ = await rpc.state(bytes([item.cursor.height]))
    return value


async def test_an_event_is_read_once_it_is_certified():
    node = Replica(5)
    async with served(node) as running, RpcClient(running.url) as rpc:
        cursor = EventCursor(rpc, KINDS)
        assert await positions(cursor.read()) == ["3.0", "3.1"]
        assert await positions(history.certified_events_of(rpc, KINDS, None)) == ["3.0", "3.1"]
        assert await positions(cursor.read()) == []
        node.move(6)
        assert await positions(cursor.read()) == ["5.0"]
        assert cursor.position == Cursor(5, 0)


async def test_a_position_passes_many_blocks_without_a_match_but_no_uncertified_event(monkeypatch):
    monkeypatch.setattr(events, "IDLE_BLOCKS_MAX", 1)
    node = Replica(8)
    async with served(node) as running, RpcClient(running.url) as rpc:
        cursor = EventCursor(rpc, KINDS)
        assert await positions(cursor.read()) == ["3.0", "3.1", "5.0"]
        assert cursor.position == Cursor(8, -1)
        node.move(9)
        assert await positions(cursor.read()) == ["8.0"]


async def test_a_stored_position_resumes_with_the_event_that_was_not_handled(tmp_path):
    stored = tmp_path / "position"

    async def save(position):
        stored.write_text(position)

    async with served(Replica(9)) as running, RpcClient(running.url) as rpc:
        async with aclosing(EventCursor(rpc, KINDS, save=save).read()) as items:
            async for item in items:
                if item.cursor == Cursor(3, 1):
                    break
        assert stored.read_text() == "3.0"
        resumed = EventCursor(rpc, KINDS, after=stored.read_text(), save=save)
        assert await positions(resumed.read()) == ["3.1", "5.0", "8.0"]
        assert stored.read_text() == "8.0"
        with pytest.raises(ValueError, match="Expected a cursor"):
            EventCursor(rpc, KINDS, after="three")


@pytest.mark.parametrize("lagging_tip", [3, 5])
async def test_a_failover_between_an_event_and_its_lookup_skips_nothing(lagging_tip):
    lagging = Replica(lagging_tip)
    async with (
        served(Replica(6)) as first,
        served(lagging) as second,
        RpcClient([first.url, second.url]) as rpc,
    ):
        *_, item = [item async for item in EventCursor(rpc, KINDS).read()]
        await first.server.stop()
        assert await code_of(named_by(rpc, item)) == "rpc.behind"
        lagging.move(6)
        assert await named_by(rpc, item) == b"found"


async def test_a_failover_between_two_pages_does_not_end_the_read_early(monkeypatch):
    monkeypatch.setattr(events, "EVENTS_PER_CALL", 1)
    lagging = Replica(3)
    async with (
        served(Replica(9)) as first,
        served(lagging) as second,
        RpcClient([first.url, second.url]) as rpc,
    ):
        cursor = EventCursor(rpc, KINDS)
        items = cursor.read()
        await anext(items)
        await first.server.stop()
        assert await code_of(anext(items)) == "rpc.behind"
        lagging.move(9)
        assert await positions(cursor.read()) == ["3.1", "5.0", "8.0"]


async def test_a_new_client_does_not_read_from_a_node_behind_the_stored_position():
    async with served(Replica(4)) as lagging, served(Replica(9)) as current:
        async with RpcClient(lagging.url) as rpc:
            assert await code_of(positions(EventCursor(rpc, KINDS, after="5.0").read())) == "rpc.behind"
        async with RpcClient([lagging.url, current.url]) as rpc:
            assert await positions(EventCursor(rpc, KINDS, after="5.0").read()) == ["8.0"]


async def test_following_waits_for_certification_and_survives_a_failover():
    node, lagging = Replica(5), Replica(3)
    async with served(node) as first, served(lagging) as second, RpcClient([first.url, second.url]) as rpc:
        cursor = await EventCursor.from_now(rpc, KINDS)
        async with aclosing(cursor.follow()) as items:
            coming = asyncio.ensure_future(anext(items))
            await (
                lagging.polled.wait()
            )  # The first node has not certified block 5, so the client tried this one.
            assert not coming.done()
            node.move(6)
            assert await named_by(rpc, await coming) == b"found"
            await first.server.stop()
            lagging.move(9)
            assert (await anext(items)).cursor == Cursor(8, 0)
            assert cursor.position == Cursor(5, 0)


async def test_wait_until_visible_waits_until_every_client_has_the_newest_transaction():
    ahead, lagging = Replica(9), Replica(8)
    async with (
        served(ahead) as first,
        served(lagging) as second,
        RpcClient(first.url) as one,
        RpcClient(second.url) as other,
    ):
        with pytest.raises(Refused, match=r"rpc\.behind.*block 8"):
            await wait_until_visible(one, other, timeout_s=0.05)
        lagging.polled.clear()
        waiting = asyncio.create_task(wait_until_visible(one, other, height=8))
        await lagging.polled.wait()
        lagging.move(9)
        await waiting
        assert await named_by(other, CHAIN[-1]) == b"found"


async def test_wait_until_visible_does_not_wait_for_an_empty_block():
    async with served(Replica(7)) as running, RpcClient(running.url) as rpc:
        assert await code_of(wait_until_visible(rpc)) == "ok"


async def test_events_begin_after_the_snapshot_from_which_a_node_started():
    node = Replica(9)
    async with served(node) as running, RpcClient(running.url) as rpc:
        assert await first_position(rpc) == BEFORE_ALL
        node.base = 4
        assert await first_position(rpc) == Cursor(5, -1)


async def test_a_bookmark_is_rewound_once_after_a_recovery_that_lost_blocks():
    node = Replica(9)
    async with served(node) as running, RpcClient(running.url) as rpc:

        async def resumed(stored):
            return str(await Bookmark.resume(rpc, stored))

        assert [await resumed(one) for one in (None, "20.4")] == ["-1.-1", "20.4"]
        node.lost_after = [{"generation": 100, "height": 3}]
        assert [await resumed(one) for one in (None, "3.1", "20.4")] == ["-1.-1@100", "3.1@100", "4.-1@100"]
        bookmark = await Bookmark.resume(rpc, "20.4")
        cursor = EventCursor(rpc, KINDS, after=bookmark.position)
        assert await positions(cursor.read()) == ["5.0", "8.0"]
        assert await resumed(str(bookmark.at(cursor.position))) == "8.0@100"
        node.lost_after.append({"generation": 200, "height": 6})
        assert [await resumed(one) for one in ("20.4", "8.0@100")] == ["4.-1@200", "7.-1@200"]


async def test_a_clients_followers_share_their_wait_for_a_block():
    async with served(Replica(6)) as running, RpcClient(running.url) as rpc:
        await asyncio.gather(*(events._wait_together(rpc, 5) for _ in range(7)))
        assert running.metrics.value("consilium_rpc_seconds_count", method="state.get", outcome="ok") == 1
    assert not events._block_waits


@pytest.mark.parametrize("code", ["rpc.unknown_method", "rpc.unauthorised"])
async def test_a_node_without_the_tip_method_is_asked_for_its_status(code):
    node = Replica(6)
    node.tip_status = mock.Mock(side_effect=Refused(code))
    async with served(node) as running, RpcClient(running.url) as rpc:
        assert [(await rpc.tip_status())["height"] for _ in range(3)] == [6] * 3
        assert await rpc.certified_height(5) == 5
    assert node.tip_status.call_count == 2  # The client and its wait for a height have each tried once.
