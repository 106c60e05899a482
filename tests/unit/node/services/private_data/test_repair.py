"""A node replaces the lost second copy of its private data."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest import mock

import pytest

from consilium.client.private_data import fetch, leave
from consilium.client.rpc.private_data_calls import LETTER_BYTES_MAX, TRIES_MAX, letter_digest
from consilium.contracts.people import guests
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.state import STATE_KEY_BYTES_MAX
from consilium.node.peers.messages import Kind
from consilium.node.services.private_data import repair, service
from consilium.node.services.private_data.peer_messages import DIGESTS_MAX, LIMITS, Copy, CopyAsk
from consilium.runtime.jobs import JobRunner
from consilium.storage.kv import MemoryKV
from consilium.storage.vault import private_data
from consilium.storage.vault.private_data import PrivateDataEntry, PrivateDataIndex
from consilium.testkit.contracts import NORTH, PETRA, ContractHarness
from tests.unit.contracts import care
from tests.unit.contracts.golden_erasure_cases import erasing
from tests.unit.contracts.samples import slips
from tests.unit.contracts.samples.samples_fixtures import REGISTRY, SLIP, TEXT, issuing
from tests.unit.node.services.private_data import share_link
from tests.unit.node.services.private_data.post import PostNode

OLD_DIGEST = b"o" * 32


class Network:
    """Four validators, whose keys and institutions are made of their numbers."""

    def __init__(self, world, kind):
        self.nodes = [PostNode(world, (kind,)) for _ in range(4)]
        self.validators = {bytes([number]) * 32: bytes([number + 1]) * 16 for number in range(4)}
        self.online = set(self.validators)
        self.repairs = [self._repair(bytes([number]) * 32, node) for number, node in enumerate(self.nodes)]

    def _repair(self, key, node):
        def send(peer, kind, body):
            assert len(body) <= LIMITS[kind]
            asyncio.get_running_loop().call_soon(self.repairs[peer[0]].handle, key, kind, body)
            return True

        return repair.PrivateDataRepair(
            node_key=key,
            service=node.desk,
            sweep=node.sweep,
            index=node.index,
            peers=SimpleNamespace(connected=lambda: frozenset(self.online - {key}), send=send),
            capabilities_of=lambda peer: repair.CAPABILITY,
            validators=lambda: dict(self.validators),
            is_current=lambda: False,  # The tests start each check themselves.
        )

    def holders(self):
        return [number for number, node in enumerate(self.nodes) if node.index.totals.letters]

    @asynccontextmanager
    async def running(self):
        tasks = [asyncio.create_task(JobRunner(node_repair.jobs()).run()) for node_repair in self.repairs]
        try:
            yield self
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)


@pytest.fixture
async def network():
    """Nodes 0 and 1 hold a slip's text."""
    world = ContractHarness(registry=REGISTRY)
    world.ok(NORTH, issuing())
    async with Network(world, slips.LETTER).running() as network:
        for node in network.nodes[:2]:
            await leave(node.session(NORTH), [], slips.LETTER, SLIP, TEXT)
        yield network


@pytest.fixture
async def link_network(monkeypatch):
    """Only node 0 holds the data of Petra's share link."""
    monkeypatch.setattr(service, "REFERENCE_WAIT_S", 0.01)
    world = ContractHarness().populate()
    world.ok(PETRA, care.inviting(world, letter=share_link.LETTER))
    async with Network(world, guests.LETTER).running() as network:
        await share_link.leave(network.nodes[0])
        yield network


async def test_two_copies_are_left_alone(network):
    assert await network.repairs[0].check()
    assert network.holders() == [0, 1]


async def test_a_copy_that_a_restore_lost_is_replaced(network):
    network.nodes[1].index.remove([letter_digest(TEXT)])
    assert await network.repairs[0].check()
    first_holder, second_holder = network.holders()
    node = network.nodes[second_holder]
    assert first_holder == 0
    assert await fetch(node.session(NORTH), [], slips.LETTER, SLIP) == TEXT
    assert node.index.find(letter_digest(TEXT)).institution == network.validators[bytes(32)]


async def test_a_removed_validators_copy_is_replaced_without_a_wait(network):
    removed_key = bytes([1]) * 32
    network.online.remove(removed_key)
    del network.validators[removed_key]
    assert await network.repairs[0].check()
    assert len(network.holders()) == 3


async def test_an_offline_validators_copy_is_replaced_only_after_the_wait(network, monkeypatch):
    network.online.remove(bytes([1]) * 32)
    assert not await network.repairs[0].check()
    assert network.holders() == [0, 1]
    monkeypatch.setattr(repair, "SILENT_WAIT_S", 0)
    assert await network.repairs[0].check()
    assert len(network.holders()) == 3


async def test_repair_is_pending_from_a_peers_restart_until_the_copies_are_checked(network, monkeypatch):
    holder, restored = network.repairs[:2]
    for node_repair in (holder, restored):
        monkeypatch.setattr(node_repair, "_is_current", lambda: True)
    await holder._check_if_due()
    assert (holder.is_pending, restored.is_pending) == (False, True)
    network.nodes[1].index.remove([letter_digest(TEXT)])
    await restored._check_if_due()
    assert (holder.is_pending, restored.is_pending) == (True, False)
    network.online.remove(bytes([3]) * 32)
    await holder._check_if_due()
    assert (holder.is_pending, network.holders()) == (False, [0])  # A stopped validator blocks no operator.
    network.online.add(bytes([3]) * 32)
    assert holder.is_pending
    await holder._check_if_due()
    assert (holder.is_pending, len(network.holders())) == (False, 2)


async def test_a_copy_is_in_doubt_while_its_holder_is_silent(network, monkeypatch):
    holder, second_holder_key = network.repairs[0], bytes([1]) * 32
    monkeypatch.setattr(holder, "_is_current", lambda: True)
    await holder._check_if_due()
    assert not holder.may_lack_copies
    network.online.remove(second_holder_key)
    assert holder.may_lack_copies
    await holder._check_if_due()
    assert (holder.is_pending, holder.may_lack_copies) == (False, True)
    network.online.add(second_holder_key)
    await holder._check_if_due()
    assert not holder.may_lack_copies


@pytest.fixture
async def checked_network(monkeypatch):
    """Nodes 0 and 1 hold an old item, which node 0 has checked. A slip on the ledger still lacks its text."""
    world = ContractHarness(registry=REGISTRY)
    world.ok(NORTH, issuing())
    async with Network(world, slips.LETTER).running() as network:
        holder = network.repairs[0]
        for node in network.nodes[:2]:
            entry = PrivateDataEntry(b"e" * 32, bytes(16), 1)
            node.index.add(OLD_DIGEST, entry)
            has_envelope = node.desk._vault.has
            monkeypatch.setattr(
                node.desk._vault, "has", lambda digest, has=has_envelope: digest == b"e" * 32 or has(digest)
            )
        monkeypatch.setattr(holder, "_is_current", lambda: True)
        await holder._check_if_due()
        assert not holder.may_lack_copies
        monkeypatch.setattr(holder, "check", mock.AsyncMock(wraps=holder.check))
        yield network


async def leave_text(node):
    await leave(node.session(NORTH), [], slips.LETTER, SLIP, TEXT)


async def wait_for_new_items(node_repair):
    added_count = node_repair.status()["letters_added"]
    async with asyncio.timeout(30):
        while (status := node_repair.status())["letters_checked"] < added_count:  # noqa: ASYNC110
            await asyncio.sleep(0.5)
    return status


def text_holders(network):
    return [number for number, node in enumerate(network.nodes) if node.index.find(letter_digest(TEXT))]


async def test_a_new_item_that_no_peer_stored_is_copied_without_a_full_check(checked_network):
    holder = checked_network.repairs[0]
    await leave_text(checked_network.nodes[0])
    status = await wait_for_new_items(holder)
    assert (len(text_holders(checked_network)), status["letters_at_risk"]) == (2, False)
    holder.check.assert_not_called()


async def test_a_requested_check_notices_that_a_running_peer_lost_its_copy(checked_network, monkeypatch):
    holder = checked_network.repairs[0]
    checked_network.online.remove(bytes([3]) * 32)
    await holder._check_if_due()
    monkeypatch.setattr(checked_network.nodes[1].desk._vault, "has", lambda digest: False)
    await holder._check_if_due()
    assert not holder.may_lack_copies
    holder.request_check()
    assert holder.is_pending
    await holder._check_if_due()
    assert (holder.is_pending, holder.may_lack_copies) == (False, True)


async def test_a_new_item_gets_no_third_copy_while_it_is_being_forwarded(checked_network):
    await leave_text(checked_network.nodes[0])
    await asyncio.sleep(2)
    await leave_text(checked_network.nodes[1])
    await wait_for_new_items(checked_network.repairs[0])
    assert text_holders(checked_network) == [0, 1]


async def test_a_stopped_validator_puts_a_new_item_at_risk_but_blocks_no_operator(checked_network):
    holder = checked_network.repairs[0]
    checked_network.online.remove(bytes([3]) * 32)
    await holder._check_if_due()
    assert not holder.may_lack_copies
    await leave_text(checked_network.nodes[0])
    status = await wait_for_new_items(holder)
    assert (status["checking_letters"], status["letters_at_risk"]) == (False, True)


async def test_a_node_that_cannot_check_a_new_item_reports_the_risk_at_once(checked_network, monkeypatch):
    holder = checked_network.repairs[0]
    monkeypatch.setattr(holder, "_is_current", lambda: False)
    await leave_text(checked_network.nodes[0])
    status = holder.status()
    assert (status["letters_checked"], status["letters_at_risk"]) == (status["letters_added"], True)


def test_the_index_returns_all_digests_once_it_has_dropped_a_new_one(monkeypatch):
    monkeypatch.setattr(private_data, "RECENT_DIGESTS_MAX", 3)
    index, digests = PrivateDataIndex(MemoryKV()), [bytes([number]) * 32 for number in range(5)]
    for digest in digests:
        index.add(digest, PrivateDataEntry(digest, bytes(16), 1))
    assert index.digests_added(2, 4) == set(digests[2:4])
    assert index.digests_added(1, 4) == set(digests)
    index.remove([digests[3]])
    assert index.digests_added(3, 5) == {digests[4]}


async def test_a_new_copy_keeps_the_lockout_and_the_binding(link_network):
    for number in range(TRIES_MAX):
        with pytest.raises(Refused):
            await share_link.fetch(link_network.nodes[0], share_link.wrong(number))
    assert await link_network.repairs[0].check()
    node = link_network.nodes[link_network.holders()[1]]
    with pytest.raises(Refused, match=r"letters\.locked"):
        await share_link.fetch(node, share_link.RIGHT)
    assert await share_link.fetch(node, None, PETRA) == share_link.LETTER
    assert node.index.find(letter_digest(share_link.LETTER)).state_key == share_link.THING


async def test_a_peer_cannot_lock_a_copy_that_the_node_already_holds(link_network):
    holder = link_network.nodes[0]
    invented_attempts = [bytes([number]) * 16 for number in range(TRIES_MAX)]
    await holder.desk.keep_copy(Copy(share_link.THING, share_link.LETTER, True, invented_attempts), NORTH.id)
    assert await share_link.fetch(holder, share_link.RIGHT)


async def test_a_node_without_a_recipient_does_not_scan_its_state(link_network):
    own_key = bytes(32)
    link_network.online, link_network.validators = {own_key}, {own_key: NORTH.id}
    with mock.patch.object(link_network.nodes[0].sweep, "find_referenced") as find_referenced:
        assert not await link_network.repairs[0].check()
    find_referenced.assert_not_called()


async def test_an_erased_patients_data_is_neither_offered_nor_accepted(link_network):
    holder, other_node = link_network.nodes[:2]
    copy = await holder.desk.read_copy(letter_digest(share_link.LETTER), share_link.THING)
    holder.world.ok(PETRA, erasing("everything"))
    assert await link_network.repairs[0].check()
    with pytest.raises(Refused, match=r"letters\.not_named"):
        await other_node.desk.keep_copy(copy, NORTH.id)
    assert link_network.holders() == [0]


async def test_data_that_the_ledger_does_not_reference_is_refused(link_network):
    with pytest.raises(Refused, match=r"letters\.not_named"):
        await link_network.nodes[1].desk.keep_copy(Copy(share_link.THING, b"other data", False, []), NORTH.id)
    assert link_network.holders() == [0]


def test_the_largest_request_fits_in_its_message():
    copy = Copy(bytes(STATE_KEY_BYTES_MAX), bytes(LETTER_BYTES_MAX), True, [bytes(16)] * TRIES_MAX)
    assert len(codec.encode(CopyAsk(bytes(16), [bytes(32)] * DIGESTS_MAX, copy))) <= LIMITS[Kind.COPY_ASK]
