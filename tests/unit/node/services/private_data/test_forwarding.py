"""A letter that was left at one node is had from any other, and outlives the first."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from consilium.client.crypto.hybrid import OVERHEAD_BYTES
from consilium.client.private_data import fetch, leave
from consilium.client.rpc.private_data_calls import LETTER_BYTES_MAX, TRIES_MAX, check_of
from consilium.contracts.people import guests
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.node.peers.messages import Kind
from consilium.node.services.private_data import forwarding
from consilium.node.services.private_data.forwarding import CAPABILITY, PrivateDataForwarder
from consilium.node.services.private_data.peer_messages import LIMITS, LetterAnswer, LetterAsk, LetterRequest
from consilium.node.services.proxy.classical_calls import HYBRID, ClassicalCalls
from consilium.runtime.clock import NodeClock
from consilium.storage.schema import ENVELOPE
from consilium.testkit.contracts import NORTH, PETRA, SOUTH, ContractHarness, actor
from tests.support.quantum_traffic import watch_x25519_keys
from tests.unit.contracts import care
from tests.unit.contracts.samples import slips
from tests.unit.contracts.samples.samples_fixtures import REGISTRY, SLIP, TEXT, issuing
from tests.unit.node.services.private_data.post import PostNode


class Net:
    """Nodes that know some of the others; the first ones are validators."""

    def __init__(
        self, links: dict[int, set[int]], validators: int, world: ContractHarness | None = None
    ) -> None:
        kinds = (slips.LETTER,) if world is None else (guests.LETTER,)
        if world is None:
            world = ContractHarness(registry=REGISTRY)
            world.ok(NORTH, issuing())
        self.keys = [bytes([number]) * 32 for number in range(len(links))]
        self.nodes: list[Any] = [PostNode(world, kinds) for _ in links]
        self.links = links
        self.old: set[int] = set()
        self.classical: set[int] = set()
        self.responses: list[bytes] = []
        self.silent: set[int] = set()
        for number, node in enumerate(self.nodes):
            own: Any = node.desk
            peers: Any = SimpleNamespace(
                connected=lambda number=number: frozenset(self.keys[one] for one in links[number]),
                send=lambda peer, kind, body, number=number: self.send(number, peer, kind, body),
            )
            node.desk = PrivateDataForwarder(own, peers, self.about, lambda: self.keys[:validators])

    def about(self, peer: bytes) -> str:
        if self.keys.index(peer) in self.classical:
            return f"shared=4 {CAPABILITY}"
        return "shared=4" if self.keys.index(peer) in self.old else f"shared=4 {CAPABILITY} {HYBRID}"

    def send(self, sender: int, peer: bytes, kind: int, body: bytes) -> bool:
        target = self.keys.index(peer)
        assert target not in self.old
        assert len(body) <= LIMITS[kind]
        if kind == Kind.LETTER_ANSWER:
            self.responses.append(codec.decode(body, LetterAnswer, len(body)).sealed or b"")
        elif target in self.classical:
            assert len(codec.decode(body, LetterAsk, len(body)).reply_to or b"") <= 32
        if target not in self.silent:
            asyncio.get_running_loop().call_soon(
                self.nodes[target].desk.handle, self.keys[sender], kind, body
            )
        return True

    def having(self) -> list[int]:
        return [number for number, node in enumerate(self.nodes) if node.index.totals.letters]


@pytest.fixture
async def nets() -> AsyncIterator[Any]:
    """Makes nets whose nodes run."""
    running: list[asyncio.Task[None]] = []

    def make(links: dict[int, set[int]], validators: int, world: ContractHarness | None = None) -> Net:
        net = Net(links, validators, world)
        running.extend(asyncio.create_task(node.desk.run()) for node in net.nodes)
        return net

    yield make
    for task in running:
        task.cancel()
    await asyncio.gather(*running, return_exceptions=True)


MESH = {0: {1, 2, 3}, 1: {0, 2, 3}, 2: {0, 1, 3}, 3: {0, 1, 2}}


async def test_private_data_is_copied_to_one_peer_and_served_by_every_node(nets: Any) -> None:
    net = nets(MESH, 4)
    await leave(net.nodes[0].session(NORTH), [], slips.LETTER, SLIP, TEXT)
    assert len(net.having()) == 2
    for node in net.nodes:
        assert await fetch(node.session(NORTH), [], slips.LETTER, SLIP) == TEXT
        with pytest.raises(Refused, match=r"letters\.not_yours"):
            await fetch(node.session(SOUTH), [], slips.LETTER, SLIP)
    net.nodes[0].store.write([(ENVELOPE + net.nodes[0].vault.digests()[0][0], b"damaged")], sync=True)
    assert await fetch(net.nodes[0].session(NORTH), [], slips.LETTER, SLIP) == TEXT
    net.silent = {0}
    assert await fetch(net.nodes[1].session(NORTH), [], slips.LETTER, SLIP) == TEXT


async def test_an_observer_fetches_private_data_stored_at_another_observer(nets: Any) -> None:
    """Neither knows the other; the validator that took a copy has lost it."""
    net = nets({0: {1, 2}, 1: {0, 3}, 2: {0}, 3: {1}}, 2)
    await leave(net.nodes[2].session(NORTH), [], slips.LETTER, SLIP, TEXT)
    assert net.having() == [0, 2]
    assert await fetch(net.nodes[3].session(NORTH), [], slips.LETTER, SLIP) == TEXT
    net.nodes[2].index.remove([*net.nodes[2].index.digests()])
    net.nodes[0].index.remove([*net.nodes[0].index.digests()])
    with pytest.raises(Refused, match=r"letters\.not_here"):
        await fetch(net.nodes[3].session(NORTH), [], slips.LETTER, SLIP)


async def test_a_node_relays_wrong_passcode_responses_from_its_peers(nets: Any) -> None:
    world = ContractHarness().populate()
    right, door = bytes(32), actor("door").key
    letter, place = check_of(right) + b"for the guest", guests.share_link_id(door.public)
    world.ok(PETRA, care.inviting(world, letter=letter))
    net = nets({0: {1, 2}, 1: {0, 3}, 2: {0}, 3: {1}}, 2, world)
    await leave(net.nodes[2].session(PETRA), [], guests.LETTER, place, letter)
    asker = net.nodes[3].session(PETRA)

    async def opened(answer: bytes) -> bytes:
        return await fetch(asker, [], guests.LETTER, place, door, answer=answer)

    for left in range(TRIES_MAX - 1, 0, -1):
        with pytest.raises(Refused, match=r"letters\.wrong_answer") as refusal:
            await opened(bytes([left]) * 32)
        assert refusal.value.detail.endswith("one more try" if left == 1 else f"{left} more tries")
    assert await opened(right) == letter
    with pytest.raises(Refused, match=r"letters\.locked"):
        await opened(b"x" * 32)


async def test_unresponsive_and_older_peers_are_skipped(nets: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forwarding, "HEAD_START_S", 0.01)
    monkeypatch.setattr(forwarding, "ANSWER_S", 0.1)
    net = nets(MESH, 4)
    net.old, net.silent = {1}, {2}
    await leave(net.nodes[0].session(NORTH), [], slips.LETTER, SLIP, TEXT)
    assert net.having() == [0, 3]
    net.silent = {0, 2, 3}
    with pytest.raises(Refused, match=r"letters\.not_here"):
        await fetch(net.nodes[1].session(NORTH), [], slips.LETTER, SLIP)
    net.silent = {1, 2, 3}  # then the own node is enough
    await leave(net.nodes[0].session(NORTH), [], slips.LETTER, SLIP, TEXT)


def test_the_largest_private_data_fits_in_the_peer_messages() -> None:
    request = LetterRequest(bytes(64), bytes(32), bytes(32), codec.UINT_MAX, bytes(64), bytes(16), bytes(32))
    ask = LetterAsk(bytes(16), request, bytes(LETTER_BYTES_MAX), bytes(32), far=True)
    answer = LetterAnswer(bytes(16), bytes(LETTER_BYTES_MAX + OVERHEAD_BYTES))
    for kind, message in ((Kind.LETTER_ASK, ask), (Kind.LETTER_ANSWER, answer)):
        assert codec.decode(codec.encode(message), type(message), LIMITS[kind]) == message


@pytest.mark.parametrize("older_nodes", [set(), {0, 2}, {0, 1, 2}])
async def test_a_quantum_computer_opens_private_data_only_after_a_reported_fallback(
    nets, caplog, older_nodes
):
    net = nets({0: {1, 2}, 1: {0, 3}, 2: {0}, 3: {1}}, 2)
    net.classical = older_nodes
    await leave(net.nodes[2].session(NORTH), [], slips.LETTER, SLIP, TEXT)
    with watch_x25519_keys() as adversary:
        assert await fetch(net.nodes[3].session(NORTH), [], slips.LETTER, SLIP) == TEXT
    assert (TEXT in map(adversary.open_private_data, net.responses)) == bool(older_nodes)
    assert ("only X25519" in caplog.text) == bool(older_nodes)


async def test_a_holder_that_requires_hybrid_calls_sends_nothing_after_a_downgrade(nets):
    net = nets({0: {1, 2}, 1: {0}, 2: {0}}, 2)
    await leave(net.nodes[0].session(NORTH), [], slips.LETTER, SLIP, TEXT)
    net.nodes[0].desk._classical_calls = ClassicalCalls(True)
    assert await fetch(net.nodes[2].session(NORTH), [], slips.LETTER, SLIP) == TEXT
    net.classical, net.responses = {0}, []  # The relay pretends that the holder runs an older version.
    with pytest.raises(Refused, match=r"letters\.not_here"):
        await fetch(net.nodes[2].session(NORTH), [], slips.LETTER, SLIP)
    assert not any(net.responses)


async def test_a_node_that_requires_hybrid_calls_reports_missing_data_despite_an_older_peer(nets, caplog):
    net = nets({0: {1}, 1: {0}}, 2)
    net.classical, net.nodes[0].desk._classical_calls = {1}, ClassicalCalls(True)
    with pytest.raises(Refused, match=r"letters\.not_here.*were not asked"):
        await fetch(net.nodes[0].session(NORTH), [], slips.LETTER, SLIP)
    assert "only X25519" not in caplog.text


@pytest.mark.parametrize("error_ms", [-600_000, 600_000])
async def test_a_machine_with_a_wrong_clock_fetches_what_only_its_peers_have(
    nets: Any, monkeypatch: pytest.MonkeyPatch, error_ms: int
) -> None:
    net = nets(MESH, 4)
    await leave(net.nodes[0].session(NORTH), [], slips.LETTER, SLIP, TEXT)
    node = net.nodes[min(MESH.keys() - net.having())]
    session, true_ms = node.session(NORTH), node.world.time_ms
    # The node accepts its own host's time and uses the corrected time, but its peers accept only the latter.
    node_clock = NodeClock(lambda: true_ms + error_ms)
    node_clock.follow(lambda: true_ms)
    monkeypatch.setattr(node.desk._local_service, "_clock", node_clock)
    monkeypatch.setattr(session, "_clock_ms", node_clock.host_ms)
    with pytest.raises(Refused, match=r"letters\.not_here"):  # This node does not report its time yet.
        await fetch(session, [], slips.LETTER, SLIP)
    status = await node.status() | {"clock": {"time_ms": true_ms}}
    monkeypatch.setattr(node, "status", AsyncMock(return_value=status))
    assert await fetch(session, [], slips.LETTER, SLIP) == TEXT
