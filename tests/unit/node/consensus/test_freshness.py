"""Asking a quorum for the newest block and the time: nodes on one table, whose clocks and blocks a test moves."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress

import pytest

from consilium.consensus.freshness import NEWEST_BYTES_MAX, NewestRequest, is_signed, sign_newest
from consilium.consensus.io import Advanced
from consilium.consensus.restart import Status, StatusRequest
from consilium.ledger import codec
from consilium.ledger.errors import PeerFault, Refused
from consilium.node.consensus import freshness as freshnesses
from consilium.node.consensus.freshness import ASKABLE, KINDS, Freshness
from consilium.node.peers.messages import LIMITS, Kind
from consilium.p2p.frame import Lane
from consilium.testkit.memory.chain import START_MS, ChainHarness, HostedNode, until

HOUR_MS = 3_600_000


class Table:
    """`n` validators and `observers` that sit beside them; `links` (None: all) are pairs that hear each other.

    `dead` ones neither ask nor answer. Those in `old` are of the first release: they answer what a restart asks, and
    take a question that they do not know for a fault.
    """

    def __init__(self, n: int = 4, observers: int = 0) -> None:
        self.harness = ChainHarness(n)
        self.nodes = [HostedNode(self.harness, index) for index in range(n)]
        self.nodes += [HostedNode(self.harness, None) for _ in range(observers)]
        self.dead: set[int] = set()
        self.old: set[int] = set()
        self.links: set[frozenset[int]] | None = None
        self.clocks_ms = [START_MS] * len(self.nodes)
        self.questions = 0
        self.faults: list[PeerFault] = []
        self._handling: set[asyncio.Task[None]] = set()
        self.grow(3)
        self.asking = [
            Freshness(
                key=node.key,
                is_validator=index < n,
                executor=node.executor,
                replica=node.replica,
                outlet=Seat(self, index),
                peer_capabilities=lambda peer: "" if self.at(peer) in self.old else f"shared=2 {ASKABLE}",
                has_vote_log=lambda: True,
                clock_ms=lambda index=index: self.clocks_ms[index],  # type: ignore[misc]
            )
            for index, node in enumerate(self.nodes)
        ]

    def grow(self, blocks: int, indexes: Iterable[int] | None = None) -> None:
        for index in range(len(self.nodes)) if indexes is None else indexes:
            node = self.nodes[index]
            for _ in range(blocks):
                self.harness.commit(node.executor)
            node.replica.step(Advanced(node.executor.context, False), node.clock())

    def at(self, key: bytes) -> int:
        return next(index for index, node in enumerate(self.nodes) if node.key.public == key)

    def hears(self, one: int, other: int) -> bool:
        return one != other and (self.links is None or frozenset((one, other)) in self.links)

    def hand_over(self, source: int, peer: bytes, kind: int, body: bytes) -> bool:
        assert len(body) <= LIMITS[kind]
        target = self.at(peer)
        if not self.hears(source, target) or {source, target} & self.dead:
            return False
        self.questions += kind == Kind.NEWEST_REQUEST
        self._handling.add(asyncio.get_running_loop().create_task(self._handle(source, target, kind, body)))
        return True

    async def _handle(self, source: int, target: int, kind: int, body: bytes) -> None:
        asker, asked = self.nodes[source].key.public, self.asking[target]
        if kind in KINDS:
            assert target not in self.old, "a node of the first release takes this for a fault"
            try:
                await asked.handle(asker, kind, body)
            except PeerFault as fault:
                self.faults.append(fault)
        elif kind == Kind.STATUS_REQUEST:
            store = self.nodes[target].executor.store
            nonce = codec.decode(body, StatusRequest, LIMITS[kind]).nonce
            height = store.tip.height
            status = Status(nonce, store.header(height), store.certificate(height), True, [])
            self.hand_over(target, asker, Kind.STATUS, codec.encode(status))
        else:
            assert asked.take_status(asker, body)

    async def settle(self) -> None:
        while self._handling:
            done, self._handling = self._handling, set()
            await asyncio.gather(*done)


class Seat:
    """The mesh of one node."""

    def __init__(self, table: Table, index: int) -> None:
        self.table, self.index = table, index

    def send(self, peer_key: bytes, kind: int, body: bytes, lane: Lane) -> bool:
        return self.table.hand_over(self.index, peer_key, kind, body)

    def broadcast(self, kind: int, body: bytes, lane: Lane) -> int:
        raise AssertionError("each is asked by itself")

    def connected(self) -> frozenset[bytes]:
        return frozenset(
            node.key.public
            for index, node in enumerate(self.table.nodes)
            if self.table.hears(self.index, index)
        )


@asynccontextmanager
async def running(table: Table, *indexes: int) -> AsyncIterator[None]:
    tasks = [asyncio.create_task(table.asking[index].run()) for index in indexes]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
            with suppress(asyncio.CancelledError):
                await task
        await table.settle()


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(freshnesses, "TIMEOUT_S", 0.15)
    monkeypatch.setattr(freshnesses, "ASK_AGAIN_S", 0.02)
    monkeypatch.setattr(freshnesses, "LATE_S", 0.02)
    monkeypatch.setattr(freshnesses, "CLOCK_CHECK_S", 0.02)


async def refusal(asked: Freshness) -> str:
    with pytest.raises(Refused) as refused:
        await asked.confirm()
    assert refused.value.code == "custodian.stale"
    return refused.value.detail


async def test_a_current_node_is_confirmed_with_one_validator_down() -> None:
    table = Table()
    table.dead = {3}
    await table.asking[0].confirm()
    table.asking[0].require(3)


async def test_a_node_that_lacks_a_block_is_stale_until_it_gets_it() -> None:
    table = Table()
    table.grow(1, (1, 2, 3))
    assert "up to 3, but a quorum of validators has reached 4" in await refusal(table.asking[0])
    asked = asyncio.create_task(table.asking[0].confirm())
    await until(lambda: table.asking[0]._pending_by_nonce)
    table.grow(1, (0,))
    table.asking[0].committed()
    await asked


async def test_a_node_is_stale_if_it_lacks_a_block_that_a_quorum_signed_but_has_not_committed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The patient may have been told by the one node that has it."""
    table = Table()
    sealed = {table.nodes[index].replica: 4 for index in (1, 2, 3)}
    own = type(table.nodes[0].replica).sealed_height.fget  # type: ignore[attr-defined]
    monkeypatch.setattr(
        type(table.nodes[0].replica),
        "sealed_height",
        property(lambda replica: sealed.get(replica) or own(replica)),
    )
    assert "a quorum of validators has reached 4" in await refusal(table.asking[0])


async def test_a_partitioned_node_is_stale_at_once_even_if_it_still_receives_blocks() -> None:
    table = Table()
    await table.asking[0].confirm()
    table.dead = {2, 3}
    assert "2 of 4 validators answered, but 3 are required" in await refusal(table.asking[0])
    table.grow(2, (0,))
    assert "2 of 4 validators answered" in await refusal(table.asking[0])


async def test_one_lying_validator_cannot_make_a_node_fresh_or_stale() -> None:
    table = Table()
    table.grow(5, (3,))  # nobody else has heard of these
    await table.asking[0].confirm()
    table = Table()
    table.grow(1, (1, 2))  # 0 lacks a block, and 3 says that there is none
    await refusal(table.asking[0])


async def test_concurrent_freshness_checks_share_one_request() -> None:
    table = Table()
    await asyncio.gather(*(table.asking[0].confirm() for _ in range(1_000)))
    assert table.questions == 3


async def test_a_reply_to_an_earlier_request_does_not_confirm_freshness() -> None:
    """What was decided between the question and the call would be missing."""
    table = Table()
    first = asyncio.create_task(table.asking[0].confirm())
    await until(lambda: table.asking[0]._pending_by_nonce)
    table.grow(1, (1, 2, 3))
    second = asyncio.create_task(table.asking[0].confirm())
    await until(lambda: len(table.asking[0]._pending_by_nonce) == 2 or second.done())
    with suppress(Refused):
        await first
    with pytest.raises(Refused):
        await second


async def test_freshness_works_with_validators_of_the_first_release() -> None:
    for old in ({1}, {1, 2}, {1, 2, 3}):
        table = Table()
        table.old = old
        await table.asking[0].confirm()
        table.grow(1, (1, 2, 3))
        assert "a quorum of validators has reached 4" in await refusal(table.asking[0])


async def test_an_observer_reaches_a_quorum_through_a_single_node() -> None:
    table = Table(observers=1)
    table.links = {frozenset((one, other)) for one in range(4) for other in range(4) if one != other}
    table.links.add(frozenset((0, 4)))
    await table.asking[4].confirm()
    table.grow(1, (0, 1, 2, 3))
    assert "a quorum of validators has reached 4" in await refusal(table.asking[4])


async def test_a_clock_jump_is_compensated_and_reported_until_it_is_undone() -> None:
    table = Table()
    asked = table.asking[0]
    async with running(table, 0):
        await until(lambda: asked.status()["quorum"])
        assert asked.status()["note"] == ""
        table.clocks_ms[0] += 8 * HOUR_MS
        assert abs(asked.time.now_ms() - START_MS) < 5_000
        await until(lambda: asked.time.skew is not None)
        assert str(asked.time.skew) == "this clock is 28800 s ahead of 3 of 4 validators"
        assert asked.status()["ahead_ms"] == pytest.approx(8 * HOUR_MS, abs=5_000)
        await asked.confirm()
        table.clocks_ms[0] -= 8 * HOUR_MS
        await until(lambda: asked.time.skew is None)
        assert abs(asked.time.now_ms() - START_MS) < 5_000


async def test_all_clocks_may_jump_forward_and_back_together() -> None:
    table = Table()
    async with running(table, 0, 1, 2, 3):
        await until(lambda: all(one.status()["quorum"] for one in table.asking))
        for step_ms in (8 * HOUR_MS, -8 * HOUR_MS):
            table.clocks_ms = [one + step_ms for one in table.clocks_ms]
            await until(
                lambda: all(abs(table.clocks_ms[0] - one.time.now_ms()) < 5_000 for one in table.asking)
            )
            await asyncio.gather(*(one.confirm() for one in table.asking))
    assert all(one.time.skew is None for one in table.asking)


async def test_a_freshness_error_mentions_a_wrong_local_clock() -> None:
    table = Table()
    table.clocks_ms[0] -= 600_000
    async with running(table, 0):
        await until(lambda: table.asking[0].time.skew is not None)
    table.dead = {1, 2}
    assert "this clock is 600 s behind 3 of 4 validators" in await refusal(table.asking[0])


async def test_an_unsigned_answer_is_a_fault_of_the_sending_peer() -> None:
    table = Table()
    table.dead = {1, 2, 3}
    asked = table.asking[0]
    waiting = asyncio.create_task(asked.confirm())
    await until(lambda: asked._pending_by_nonce)
    (nonce,) = asked._pending_by_nonce
    forged = sign_newest(table.nodes[1].key, bytes(32), nonce, 3, START_MS)
    assert len(codec.encode(forged)) <= NEWEST_BYTES_MAX
    with pytest.raises(PeerFault):
        await asked.handle(table.nodes[1].key.public, Kind.NEWEST, codec.encode(forged))
    await asked.handle(table.nodes[2].key.public, Kind.NEWEST, codec.encode(forged))  # it only passed it on
    assert not asked._pending_by_nonce[nonce].heights
    with pytest.raises(Refused):
        await waiting


async def test_freshness_messages_fit_their_size_limits() -> None:
    request = codec.encode(NewestRequest(bytes(16), 3))
    assert len(request) <= LIMITS[Kind.NEWEST_REQUEST]
    biggest = sign_newest(Table(1).nodes[0].key, bytes(32), bytes(16), codec.UINT_MAX, codec.UINT_MAX)
    assert len(codec.encode(biggest)) <= LIMITS[Kind.NEWEST]


async def test_a_custodian_without_a_node_reaches_validators_through_any_node() -> None:
    table = Table()
    table.dead = {3}
    answers = await table.asking[0].witnesses(bytes(16))
    assert len({one.validator for one in answers}) == 3
    assert all(is_signed(one, table.harness.chain_id) and one.height == 3 for one in answers)


async def test_a_node_forwards_each_genuine_response_once_per_request_along_the_first_route(
    monkeypatch,
) -> None:
    table, nonce, recipients = Table(), bytes(16), []
    forwarder, (_, first, second, validator) = table.asking[0], [node.key for node in table.nodes]
    response = codec.encode(
        sign_newest(validator, table.nodes[0].executor.context.chain_id, nonce, 3, START_MS)
    )
    forgery = codec.encode(sign_newest(validator, b"x" * 32, nonce, 3, START_MS))
    monkeypatch.setattr(table, "hand_over", lambda source, peer, kind, body: recipients.append((peer, body)))

    async def ask(peer) -> None:
        await asyncio.sleep(2 * freshnesses.FORWARD_EVERY_S)
        await forwarder.handle(peer.public, Kind.NEWEST_REQUEST, codec.encode(NewestRequest(nonce, 2)))

    async def forwarded() -> list[tuple[bytes, bytes]]:
        recipients.clear()
        for body in (forgery, response, response):
            await forwarder.handle(second.public, Kind.NEWEST, body)
        return recipients

    for _ in range(2):
        await ask(first)
        await ask(second)
        assert await forwarded() == [(first.public, response)]
    await ask(first)
    await asyncio.sleep(freshnesses.ROUTE_S)
    assert await forwarded() == []
