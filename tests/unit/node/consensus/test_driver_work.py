"""The host loop between two blocks: what was admitted is sealed, again and again, and others are told."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from typing import Any

import pytest

from consilium.consensus.io import (
    Advanced,
    BatchesHeld,
    Broadcast,
    HoldBatches,
    ProposalBuilt,
    SendDecided,
    SetTimer,
    Started,
    TimerKind,
    WorkPending,
)
from consilium.consensus.messages import sign_prepare
from consilium.node.consensus import driver as drivers
from consilium.node.peers.messages import Kind
from consilium.testkit.memory.chain import START_MS, VALID_MS, ChainHarness, HostedNode, until
from consilium.testkit.memory.service import running
from tests.unit.node.consensus.decision_fixtures import verify_decided
from tests.unit.node.hosting import scripted

MOMENT_S = 0.000_1
"""A sleep that lets the driver handle its inputs, but is too short for any of its delays to end."""


def submit(node: HostedNode) -> None:
    """Admit a new transaction, and notify the driver."""
    node.mempool.admit(node.harness.transaction(node.harness.wallets[0]), START_MS)
    node.driver.work_arrived()


async def deliver_blocks(node: HostedNode, *transaction_counts: int) -> None:
    """Deliver a chain's first blocks together. Each has the given number of transactions."""
    harness, decisions = node.harness, []
    peer_executor = harness.executor()
    for count in transaction_counts:
        batch = harness.batch([harness.transaction(harness.wallets[0]) for _ in range(count)], author=1)
        decisions.append(
            verify_decided(harness.decide(peer_executor.context, [batch]), peer_executor.context)
        )
        harness.commit(peer_executor, [batch])
    await node.inbox.deliver(decisions)


def slowed(function: Callable[..., Any], duration_s: float) -> Callable[..., Any]:
    """Wrap a function so that each call advances the loop's virtual clock."""
    loop = asyncio.get_running_loop()

    def call(*arguments: Any) -> Any:
        loop._now_s += duration_s
        return function(*arguments)

    return call


async def test_a_transaction_that_arrives_after_a_proposal_is_batched_too(four: ChainHarness) -> None:
    """Building seals ahead of the delay; the delay must begin anew for whatever comes next."""
    node, _ = scripted(four)
    node.mempool.admit(four.transaction(four.wallets[0]), START_MS)
    async with running(node):
        node.driver.work_arrived()
        node.driver._build(1, 0)
        assert len(node.outlet.sent(Kind.BATCH)) == 1
        later = four.transaction(four.wallets[0], valid_until=START_MS + VALID_MS)
        node.mempool.admit(later, START_MS)
        node.driver.work_arrived()
        await until(lambda: len(node.outlet.sent(Kind.BATCH)) == 2)


async def test_the_first_transaction_is_batched_immediately_and_the_next_one_waits(
    four: ChainHarness,
) -> None:
    node, _ = scripted(four)
    node.driver._seal_delay_s = 60.0
    async with running(node):
        node.mempool.admit(four.transaction(four.wallets[0]), START_MS)
        node.driver.work_arrived()
        await until(lambda: len(node.outlet.sent(Kind.BATCH)) == 1)
        node.mempool.admit(four.transaction(four.wallets[0]), START_MS)
        began_s = asyncio.get_running_loop().time()
        node.driver.work_arrived()
        assert node.driver._batch_timer is not None
        assert node.driver._batch_timer.when() > began_s + 1


async def test_a_proposal_is_delayed_after_a_commit_but_not_after_a_view_change(four: ChainHarness) -> None:
    node, machine = scripted(four)
    async with running(node):
        node.driver._proposal_delay.record_commit(asyncio.get_running_loop().time() + 1_000)
        node.driver._build(1, 0)
        waiting = node.driver._build_timer
        assert waiting is not None
        node.driver._build(1, 1)  # a view that was demanded waits for nobody
        await until(lambda: machine.of(ProposalBuilt))
    assert waiting.cancelled()
    assert machine.of(ProposalBuilt) == [ProposalBuilt(1, 1, ())]


@pytest.mark.parametrize("is_announced", [True, False])
async def test_a_batch_that_arrives_before_the_driver_starts_is_not_lost(
    four: ChainHarness, is_announced: bool
) -> None:
    node, machine = scripted(four)
    node.mempool.add_batch(four.batch([four.transaction(four.wallets[0])], author=1), 1)
    if is_announced:
        node.driver.batch_arrived()
    async with running(node):
        await until(lambda: machine.of(WorkPending))
    assert machine.of(WorkPending)[0] == WorkPending(True)


async def test_the_replica_is_notified_immediately_when_a_batch_arrives(four: ChainHarness) -> None:
    """Not with the next tick: a primary would propose it a second late."""
    node, machine = scripted(four)
    async with running(node):
        await until(lambda: machine.of(Started))
        assert machine.of(WorkPending) == []
        node.mempool.add_batch(four.batch([four.transaction(four.wallets[0])], author=1), 1)
        node.driver.batch_arrived()
        await until(lambda: machine.of(WorkPending))
    assert machine.of(WorkPending) == [WorkPending(True)]


async def test_a_timer_fires_at_its_time_or_immediately_if_it_is_overdue(
    four: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, _ = scripted(four)
    loop = asyncio.get_running_loop()
    began = loop.time()
    with monkeypatch.context() as still:
        still.setattr(loop, "time", lambda: began)
        now_ms = node.clock().monotonic_ms
        node.driver._set_timer(TimerKind.VIEW, now_ms + 1_000_000)
        node.driver._set_timer(TimerKind.RESEND, now_ms - 1)
    due = {kind: handle.when() - began for kind, handle in node.driver._timers.items()}
    for handle in node.driver._timers.values():
        handle.cancel()
    assert due == {
        TimerKind.VIEW: pytest.approx(1_000.0, abs=1e-6),
        TimerKind.RESEND: pytest.approx(0, abs=1e-6),
    }


@pytest.mark.integration
async def test_stopping_the_driver_cancels_all_pending_work(
    four: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nothing of a driver that has ended may run later: what it works on is closed next."""
    batch = four.batch([four.transaction(four.wallets[0])], author=1)
    missing = four.decide(four.executor().context, [batch]).block
    node, _ = scripted(
        four,
        Started=[
            HoldBatches(missing, ()),
            SendDecided(four.keys[1].public, 1),
            SetTimer(TimerKind.VIEW, 10**9),
        ],
    )
    go = threading.Event()
    four.commit(node.executor)
    monkeypatch.setattr(node.executor, "decided", lambda height: go.wait(10) and None)
    node.driver._seal_delay_s = 60.0
    node.driver._last_batch_s = asyncio.get_running_loop().time()
    async with running(node):
        node.driver.work_arrived()
        await until(lambda: node.driver._lagging_peers.tasks and node.driver._timers)
        serving, sealing = list(node.driver._lagging_peers.tasks), node.driver._batch_timer
    assert sealing is not None
    assert sealing.cancelled()
    assert node.driver._timers == {}
    assert node.driver._batch_fetcher._retry is None
    go.set()
    await asyncio.gather(*serving, return_exceptions=True)
    assert all(task.cancelled() for task in serving)


async def test_a_vote_is_not_counted_as_a_view_change(four: ChainHarness) -> None:
    vote = Broadcast(sign_prepare(four.keys[0], four.chain_id, 1, 0, bytes(32)))
    node, _ = scripted(four, Started=[vote])
    async with running(node):
        await until(lambda: node.outlet.sent(Kind.CONSENSUS))
        assert node.driver.view_changes == 0


async def test_the_replica_is_notified_of_remaining_work_after_a_commit(four: ChainHarness) -> None:
    """Were it still told of what has just been committed, every backup's view timer would run on an idle chain."""
    node, machine = scripted(four)
    other = four.executor()
    batch = four.batch([four.transaction(four.wallets[0])], author=1)
    decision = verify_decided(four.decide(other.context, [batch]), other.context)
    node.mempool.add_batch(batch, 1)
    async with running(node):
        node.driver.batch_arrived()
        await until(lambda: machine.of(WorkPending))
        await asyncio.wait_for(node.inbox.deliver([decision]), 20)
    (advanced,) = machine.of(Advanced)
    assert isinstance(advanced, Advanced)
    assert not advanced.work_pending


@pytest.mark.parametrize("is_local", [True, False])
async def test_a_delayed_proposal_is_built_once_the_last_blocks_clients_have_returned(
    four: ChainHarness, is_local: bool
) -> None:
    node, machine = scripted(four)
    transaction = four.transaction(four.wallets[0])
    async with running(node):
        node.driver._proposal_delay.record_commit(asyncio.get_running_loop().time() + 1_000, included_count=1)
        node.driver._build(1, 0)
        assert node.driver._build_timer is not None
        if is_local:
            node.mempool.admit(transaction, START_MS)
            node.driver.work_arrived()
        else:
            node.mempool.add_batch(four.batch([transaction], author=1), 1)
            node.driver.batch_arrived()
        await until(lambda: machine.of(ProposalBuilt))
    assert [len(proposal.batches) for proposal in machine.of(ProposalBuilt)] == [1]


@pytest.mark.parametrize(("batched_count", "is_immediate"), [(255, True), (256, False)])
async def test_the_first_batch_waits_once_256_batched_transactions_await_a_block(
    four: ChainHarness, batched_count: int, is_immediate: bool
) -> None:
    node, _ = scripted(four)
    node.driver._seal_delay_s = 60.0
    backlog = [four.transaction(four.wallets[0]) for _ in range(batched_count)]
    node.mempool.add_batch(four.batch(backlog, author=1), 1)
    async with running(node):
        submit(node)
        await asyncio.sleep(1)
    assert bool(node.outlet.sent(Kind.BATCH)) == is_immediate


async def test_batching_continues_in_the_next_loop_iteration_without_a_commit(
    four: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(drivers, "SEALS_AT_ONCE_MAX", 1)
    monkeypatch.setattr("consilium.node.mempool.pool.BATCH_TRANSACTIONS_MAX", 1)
    node, _ = scripted(four)
    async with running(node):
        for _ in range(3):
            submit(node)
        await until(lambda: len(node.outlet.sent(Kind.BATCH)) == 3)


async def test_a_proposal_restarts_the_batching_interval(four: ChainHarness) -> None:
    node, _ = scripted(four)
    node.driver._seal_delay_s = 60.0
    async with running(node):
        for _ in range(2):
            submit(node)
            await asyncio.sleep(15)
        node.driver._build(1, 0)
        submit(node)
        await asyncio.sleep(59)
        assert len(node.outlet.sent(Kind.BATCH)) == 2
        await asyncio.sleep(2)
        assert len(node.outlet.sent(Kind.BATCH)) == 3


async def test_the_batching_interval_follows_the_duration_of_the_last_commit(four: ChainHarness) -> None:
    node, _ = scripted(four)
    node.executor.commit_all = slowed(node.executor.commit_all, 0.1)
    async with running(node):
        await deliver_blocks(node, 1)
        submit(node)
        await asyncio.sleep(MOMENT_S)
        submit(node)
        await asyncio.sleep(0.039)
        assert len(node.outlet.sent(Kind.BATCH)) == 1
        await asyncio.sleep(0.002)
        assert len(node.outlet.sent(Kind.BATCH)) == 2


async def test_the_proposal_delay_follows_the_time_from_the_last_proposal_to_its_commit(
    four: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The block takes 40 ms, so the next proposal waits 10 ms. The time that batching took does not count."""
    node, machine = scripted(four)
    async with running(node):
        with monkeypatch.context() as patch:
            patch.setattr(node.mempool, "seal", slowed(node.mempool.seal, 1))
            node.driver._build(1, 0)
        await asyncio.sleep(0.04)
        await deliver_blocks(node, 1)
        node.driver._build(2, 0)
        await asyncio.sleep(0.009)
        assert len(machine.of(ProposalBuilt)) == 1
        await asyncio.sleep(0.002)
        assert len(machine.of(ProposalBuilt)) == 2


async def test_a_delayed_proposal_waits_for_all_clients_of_a_deliverys_last_block(four: ChainHarness) -> None:
    node, machine = scripted(four)
    async with running(node):
        await deliver_blocks(node, 1, 2)
        node.driver._build(3, 0)
        submit(node)
        await asyncio.sleep(MOMENT_S)
        assert machine.of(ProposalBuilt) == []
        submit(node)
        await asyncio.sleep(MOMENT_S)
        assert len(machine.of(ProposalBuilt)) == 1


async def test_a_client_that_returns_after_the_delay_causes_no_second_proposal(four: ChainHarness) -> None:
    node, machine = scripted(four)
    async with running(node):
        await deliver_blocks(node, 1)
        node.driver._build(2, 0)
        await asyncio.sleep(1)
        submit(node)
        await asyncio.sleep(1)
    assert machine.of(ProposalBuilt) == [ProposalBuilt(2, 0, ())]


async def test_a_commit_abandons_the_delayed_proposal_of_its_height(four: ChainHarness) -> None:
    node, machine = scripted(four)
    async with running(node):
        node.driver._proposal_delay.record_commit(asyncio.get_running_loop().time())
        node.driver._build(1, 0)
        await deliver_blocks(node, 1)
        submit(node)
        await asyncio.sleep(1)
    assert machine.of(ProposalBuilt) == []


async def test_a_fetched_batch_is_reported_as_work_and_as_held_before_it_is_proposed(
    four: ChainHarness,
) -> None:
    batch = four.batch([four.transaction(four.wallets[0])], author=1)
    block = four.decide(four.executor().context, [batch]).block
    holder = four.keys[2].public
    node, machine = scripted(four, Started=[HoldBatches(block, (holder,))])
    async with running(node):
        await asyncio.sleep(MOMENT_S)
        assert node.outlet.recipients(Kind.BATCH_REQUEST) == [holder]
        node.driver._proposal_delay.record_commit(asyncio.get_running_loop().time(), included_count=1)
        node.driver._build(1, 0)
        node.mempool.add_batch(batch, 1)
        node.driver.batch_arrived()
        await asyncio.sleep(MOMENT_S)
    assert machine.inputs[1:] == [
        WorkPending(True),
        BatchesHeld(block.hash),
        ProposalBuilt(1, 0, (batch.digest,)),
    ]
