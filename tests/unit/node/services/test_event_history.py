"""A node that started from a snapshot gets exactly its peers' events, whatever one of them says."""

import asyncio
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock

import msgspec
import pytest

from consilium.client.events import first_position
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.validators import ValidatorSet
from consilium.node.services import event_history
from consilium.node.services.event_history import EventHistory
from consilium.node.stores import event_pages
from consilium.node.stores.event_indexing import catch_up_writes
from consilium.node.stores.event_pages import EventPage
from consilium.node.stores.event_search import Query, find_events
from consilium.storage.chain import ChainStore, Place
from consilium.testkit.memory.chain import FakePeers
from tests.unit.node.sync.state_sync_fixtures import World

START = Place(-1, -1)
NEWCOMER = bytes(32)


class Forger(EventHistory):
    """A peer that omits an event from each page. With `has_true_digest`, it still reports the honest digest."""

    has_true_digest = False

    def _read(self, request):
        if request.is_digest and self.has_true_digest:
            return super()._read(request)
        raw = super()._read(msgspec.structs.replace(request, is_digest=False))
        page = codec.decode(raw, EventPage, len(raw))
        forged_page = codec.encode(EventPage(page.events[1:], page.resume_at))
        return event_history._PAGE_TAG.digest(forged_page) if request.is_digest else forged_page


class Network:
    def __init__(self, world):
        self.world, self.source = world, world.source.store
        self.validator_keys = sorted(world.source.context.validators.keys)
        self.nodes = {}
        self.restart_newcomer()

    def restart_newcomer(self, is_wanted=True):
        self.chain = ChainStore(self.world.kv, self.source.chain_id)
        self.newcomer = self.add(NEWCOMER, chain=self.chain, is_wanted=is_wanted)

    def add(self, key, node_type=EventHistory, chain=None, is_wanted=True):
        def send(recipient, kind, body):
            assert len(body) <= event_history.LIMITS[kind]
            self.nodes[recipient].handle(key, kind, body)
            return True

        self.nodes[key] = node_type(
            chain or self.source,
            FakePeers(send, lambda: frozenset(self.nodes) - {key}),
            lambda peer: event_history.CAPABILITY,
            lambda: self.world.source.context.validators,
            is_wanted=is_wanted,
        )
        return self.nodes[key]

    @asynccontextmanager
    async def serving(self, silent_key=None):
        tasks = [
            asyncio.create_task(node._requests.run()) for key, node in self.nodes.items() if key != silent_key
        ]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()

    async def fetch(self, pages=100, silent_key=None):
        async with self.serving(silent_key):
            for _ in range(pages):
                await self.newcomer.fetch_page()

    def check_complete(self):
        assert self.newcomer.status() == {
            "events_base_height": 0,
            "events_missing_blocks": 0,
            "is_fetching_events": False,
        }
        expected = [entry for entry in self.source.events(START, 1_000) if entry[0].height <= self.chain.base]
        assert len(expected) > self.chain.base > 0
        assert self.chain.events(START, 1_000) == expected
        event = expected[-1][1]
        assert self.chain.events_of(event.subjects[0], START, 1_000) == [
            entry for entry in expected if event.subjects[0] in entry[1].subjects
        ]
        assert find_events(self.chain, Query([event.kind]), START, 1_000).events == [
            entry for entry in expected if entry[1].kind == event.kind
        ]

    def check_incomplete(self):
        with pytest.raises(Refused, match=r"chain\.before_snapshot"):
            self.chain.events(START, 1)


@pytest.fixture
async def network(monkeypatch):
    monkeypatch.setattr(event_pages, "PAGE_BYTES", 500)
    world = World(monkeypatch)
    await world.sync.run()
    return Network(world)


@pytest.mark.parametrize("page_bytes", [1, 500, 100_000])
async def test_a_node_fetches_and_indexes_all_events_before_its_snapshot(network, monkeypatch, page_bytes):
    monkeypatch.setattr(event_pages, "PAGE_BYTES", page_bytes)
    while network.chain.index_kinds(catch_up_writes):
        pass
    for key in network.validator_keys[:2]:
        network.add(key)
    network.check_incomplete()
    await network.fetch()
    network.check_complete()


async def test_a_restarted_node_continues_and_shows_no_partial_history(network):
    for key in network.validator_keys[:2]:
        network.add(key)
    await network.fetch(pages=1)
    fetched_height = network.chain.events_fetched
    network.restart_newcomer()
    assert 0 < network.chain.events_fetched == fetched_height < network.chain.base
    network.check_incomplete()
    await network.fetch()
    network.restart_newcomer()
    network.check_complete()


@pytest.mark.parametrize("has_true_digest", [False, True])
async def test_one_lying_validator_cannot_change_the_history(network, has_true_digest):
    liar, *honest_keys = network.validator_keys
    network.add(liar, Forger).has_true_digest = has_true_digest
    for key in honest_keys[:2]:
        network.add(key)
    await network.fetch()
    network.check_complete()


async def test_a_liar_and_its_observers_are_not_believed_while_honest_validators_are_away(network):
    liar, first_key, second_key, _ = network.validator_keys
    for key in (liar, b"1" * 32, b"2" * 32):
        network.add(key, Forger)
    network.add(first_key)
    await network.fetch(pages=3)
    assert network.chain.events_fetched == 0
    assert network.newcomer.jobs()[1].problem() == "snapshot.events_unconfirmed"
    network.add(second_key)
    await network.fetch()
    network.check_complete()
    assert network.newcomer.jobs()[1].problem() == ""


async def test_a_silent_validator_does_not_delay_the_others(network):
    for key in network.validator_keys[:3]:
        network.add(key)
    async with asyncio.timeout(event_history.RESPONSE_TIMEOUT_S / 2):
        await network.fetch(silent_key=network.validator_keys[0])
    network.check_complete()


async def test_validators_that_lack_the_events_do_not_confirm_an_empty_history(network):
    for key in network.validator_keys:
        network.add(key, chain=ChainStore(network.world.kv, network.source.chain_id))
    await network.fetch(pages=3)
    assert network.chain.events_fetched == 0


async def test_an_observer_that_does_not_want_old_events_fetches_none(network):
    network.restart_newcomer(is_wanted=False)
    for key in network.validator_keys:
        network.add(key)
    await network.fetch(pages=1)
    assert network.newcomer.status() == {
        "events_base_height": network.chain.base,
        "events_missing_blocks": None,
        "is_fetching_events": False,
    }


async def test_one_of_three_validators_is_not_believed_alone(network):
    validators = ValidatorSet(network.world.source.context.validators.validators[:3])
    network.newcomer._validators = lambda: validators
    network.add(validators.keys[0], Forger)
    network.add(validators.keys[1])
    await network.fetch(pages=3)
    assert network.chain.events_fetched == 0


async def test_a_slow_validator_serves_only_one_page(network):
    slow_node, other_node = (network.add(key) for key in network.validator_keys[:2])
    answer, downloads = slow_node._answer, []

    async def answer_slowly(peer, request):
        if not request.is_digest:
            downloads.append(request)
            await asyncio.sleep(9)
        return await answer(peer, request)

    async def answer_second(peer, request):
        await asyncio.sleep(0.1)  # The newcomer first downloads from the validator whose digest came first.
        return await other_node._answer(peer, request)

    slow_node._requests._handler, other_node._requests._handler = answer_slowly, answer_second
    await network.fetch()
    network.check_complete()
    assert len(downloads) == 1


async def test_lists_wait_for_the_events_unless_nobody_sends_them(network):
    rpc = AsyncMock(status=AsyncMock(side_effect=lambda: {"sync": network.newcomer.status()}))
    with pytest.raises(Refused, match=r"rpc\.behind"):
        await first_position(rpc)
    await asyncio.sleep(event_history.STALLED_S + 1)
    assert (await first_position(rpc)).height == network.chain.base + 1
