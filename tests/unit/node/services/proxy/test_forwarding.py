"""A call reaches the institution that it is for, from any node, and comes to no harm on the way."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from types import SimpleNamespace
from typing import Any

import pytest

from consilium.client.rpc.encrypted_calls import ANSWER_BYTES_MAX, CALL_BYTES_MAX
from consilium.client.rpc.hybrid_calls import FROM_PORTAL, KEY_CALL_BYTES, PREFIX
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.validators import Validator
from consilium.node.peers.messages import Kind
from consilium.node.services.proxy import forwarding
from consilium.node.services.proxy.classical_calls import ClassicalCalls
from consilium.node.services.proxy.forwarding import CAPABILITY, InstitutionCalls
from consilium.node.services.proxy.peer_messages import LIMITS, CallAnswer, CallAsk


def key(number: int) -> bytes:
    return bytes([number]) * 32


def institution(number: int) -> bytes:
    return bytes([number]) * 16


class Net:
    """Nodes that know some of the others; the first ones are validators. Each answers with its number."""

    def __init__(
        self, links: dict[int, set[int]], validators: int, of: Callable[[int], bytes] = institution
    ) -> None:
        self.old: set[int] = set()
        self.silent: set[int] = set()
        self.sent = 0
        self.answering = 0
        self.most = 0
        self.nodes: list[InstitutionCalls] = []
        known = [Validator(key(one), of(one)) for one in range(validators)]
        for number in links:
            peers: Any = SimpleNamespace(
                connected=lambda number=number: frozenset(key(one) for one in links[number]),
                send=lambda peer, kind, body, number=number: self.send(number, peer, kind, body),
            )
            answer = lambda sealed, number=number: self.answer(number, sealed)  # noqa: E731
            self.nodes.append(
                InstitutionCalls(key(number), of(number), answer, peers, self.about, lambda: known)
            )

    async def answer(self, number: int, sealed: bytes) -> bytes | None:
        self.answering += 1
        self.most = max(self.most, self.answering)
        await asyncio.sleep(0)
        self.answering -= 1
        if sealed == b"another's":
            raise Refused("sealing.wrong_key", "")
        return None if sealed == b"a notification" else sealed + bytes([number])

    def about(self, peer: bytes) -> str:
        return "shared=4 letters" if peer[0] in self.old else f"shared=4 {CAPABILITY}"

    def send(self, sender: int, peer: bytes, kind: int, body: bytes) -> bool:
        assert peer[0] not in self.old
        assert len(body) <= LIMITS[kind]
        self.sent += 1
        if peer[0] not in self.silent:
            asyncio.get_running_loop().call_soon(self.nodes[peer[0]].handle, key(sender), kind, body)
        return True

    async def ask(self, number: int, of: int, sealed: bytes = b"call") -> bytes:
        return await self.nodes[number].ask(institution(of), sealed)


@pytest.fixture
async def nets() -> AsyncIterator[Any]:
    """Makes nets whose nodes run."""
    running: list[asyncio.Task[None]] = []

    def make(*network: Any) -> Net:
        net = Net(*network)
        running.extend(asyncio.create_task(node.run()) for node in net.nodes)
        return net

    yield make
    for task in running:
        task.cancel()
    await asyncio.gather(*running, return_exceptions=True)


MESH = {0: {1, 2, 3}, 1: {0, 2, 3}, 2: {0, 1, 3}, 3: {0, 1, 2}}
OBSERVED = {0: {1, 2}, 1: {0}, 2: {0}}
"""The last one is an observer, and knows one validator."""


async def test_every_institution_is_reachable_through_every_node(nets: Any) -> None:
    net = nets(MESH, 4)
    for number in MESH:
        for of in MESH:
            assert await net.ask(number, of) == b"call" + bytes([of])
    assert net.sent == 4 * 3 * 2


async def test_an_observer_forwards_a_call_through_a_validator(nets: Any) -> None:
    net = nets(OBSERVED, 2)
    assert await net.ask(2, 1) == b"call\x01"
    assert await net.ask(2, 2) == b"call\x02"


async def test_a_call_reaches_an_observer_through_the_validator_that_it_follows(nets: Any) -> None:
    net = nets(OBSERVED, 2)
    assert [await net.ask(number, 2) for number in (0, 1)] == [b"call\x02"] * 2


async def test_a_call_reaches_a_remote_member_at_whichever_validator_it_waits(nets: Any) -> None:
    net, member = nets(MESH, 4), institution(9)
    mailbox = net.nodes[3].mailbox
    fetching = asyncio.create_task(mailbox.fetch(member))
    asking = asyncio.create_task(net.ask(0, 9))
    ((call_id, sealed),) = (await fetching).items()
    mailbox.answer(institution(8), call_id, b"from another member")
    mailbox.answer(member, call_id, sealed + b" answered")
    assert await asking == b"call answered"
    with pytest.raises(Refused, match=r"institutions\.unreached"):
        await net.ask(0, 9)  # The member has stopped fetching its calls.


async def test_a_hanging_peer_hides_a_member_without_a_validator_only_once(nets):
    net = nets({0: {1, 2}, 1: {0}, 2: {0, 3}, 3: {2}}, 3)
    net.silent.add(1)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(net.ask(0, 3), 5)
    assert await asyncio.wait_for(net.ask(0, 3), 5) == b"call\x03"


async def test_the_same_node_of_an_institution_answers_calls_from_every_node(nets: Any) -> None:
    # The institution of the second node runs the third too, and an observer.
    net = nets({**MESH, 4: {1, 2}}, 4, lambda number: institution(1 if number in (2, 4) else number))
    assert {await net.ask(number, 1) for number in range(5)} == {b"call\x01"}
    assert [node.is_first for node in net.nodes] == [True, True, False, True, False]
    net.old = {1}  # it answers no calls: the next one does
    assert {await net.ask(number, 1) for number in (0, 2, 3, 4)} == {b"call\x02"}


async def test_a_call_to_an_unreachable_institution_fails(nets: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    net = nets(MESH, 4)
    net.old, net.silent = {1}, {2}
    with monkeypatch.context() as impatient:
        impatient.setattr(forwarding, "ANSWER_S", 0.05)
        impatient.setattr(forwarding, "FAR_S", 0.1)
        for of in (1, 2, 9):
            with pytest.raises(Refused, match=r"institutions\.unreached"):
                await net.ask(0, of)
        for sealed in (b"another's", b"a notification"):
            with pytest.raises(Refused, match=r"institutions\.unreached"):
                await net.ask(0, 3, sealed)
    assert await net.ask(0, 3) == b"call\x03"


async def test_concurrent_calls_are_queued_up_to_a_limit(nets: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    net = nets(MESH, 4)
    assert await asyncio.gather(*(net.ask(0, 1) for _ in range(50))) == [b"call\x01"] * 50
    assert net.most <= forwarding.ASKED_AT_ONCE
    monkeypatch.setattr(forwarding, "WAITING_MAX", 2)
    found = await asyncio.gather(*(net.ask(0, 1) for _ in range(3)), return_exceptions=True)
    assert [getattr(one, "code", "") for one in found] == ["", "", "rpc.busy"]


async def test_one_busy_institution_does_not_block_calls_to_the_others(
    nets: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    net = nets(MESH, 4)
    monkeypatch.setattr(forwarding, "WAITING_PER_INSTITUTION_MAX", 2)
    found = await asyncio.gather(*(net.ask(0, to) for to in (1, 1, 1, 2)), return_exceptions=True)
    assert [getattr(one, "code", "") for one in found] == ["", "", "rpc.busy", ""]


def test_the_largest_call_fits_in_the_peer_messages() -> None:
    ask = CallAsk(bytes(16), bytes(16), bytes(CALL_BYTES_MAX), far=True)
    answer = CallAnswer(bytes(16), bytes(ANSWER_BYTES_MAX))
    for kind, message in ((Kind.CALL_ASK, ask), (Kind.CALL_ANSWER, answer)):
        assert codec.decode(codec.encode(message), type(message), LIMITS[kind]) == message


async def test_an_older_peer_never_receives_a_call_above_its_limit(nets: Any) -> None:
    net = nets({0: {1}, 1: {0}}, 2)
    with pytest.raises(Refused, match=r"codec\.oversized"):
        await net.ask(0, 1, bytes(16 * 1024 + 1))
    assert net.sent == 0
    assert await net.ask(0, 1, bytes(16 * 1024))


@pytest.mark.parametrize("origin", [b"", FROM_PORTAL])
async def test_a_node_that_requires_hybrid_calls_forwards_no_classical_call(nets: Any, origin: bytes) -> None:
    net = nets({0: {1}, 1: {0}}, 2)
    net.nodes[0]._classical_calls = ClassicalCalls(True)
    with pytest.raises(Refused, match=r"sealing\.hybrid_required"):
        await net.ask(0, 1, origin + bytes(200))
    assert net.sent == 0
    assert await net.ask(0, 1, origin + bytes(KEY_CALL_BYTES))
    assert await net.ask(0, 1, origin + PREFIX + bytes(2_000))
