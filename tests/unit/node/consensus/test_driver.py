"""The host loop: durable before sent, no input lost, nobody left waiting, and a fault of this node is its end."""

from __future__ import annotations

import asyncio
import itertools
import threading
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from consilium.appkit import plugins
from consilium.consensus.io import (
    Advanced,
    BatchesHeld,
    Broadcast,
    BuildProposal,
    CancelTimer,
    CatchUp,
    Censored,
    Decide,
    Equivocation,
    HoldBatches,
    MessageReceived,
    Misbehaviour,
    PeerHeight,
    Persist,
    ProposalBuilt,
    Report,
    SendDecided,
    SendTo,
    SetTimer,
    TimerFired,
    TimerKind,
    WorkPending,
)
from consilium.consensus.limits import CENSORED_HEIGHTS, ReplicaConfig
from consilium.consensus.messages import (
    Decided,
    PrePrepare,
    decode_message,
    encode_message,
    sign_prepare,
    sign_view_change,
    verify_message,
)
from consilium.consensus.promise import no_promise
from consilium.contracts.registry import Registry
from consilium.ledger import codec
from consilium.ledger.batch import Batch, seal_batch
from consilium.ledger.block import HEARTBEAT_MS
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.state import StateReader
from consilium.ledger.weight import TRANSACTION_WEIGHT_MAX
from consilium.node.consensus import driver as drivers, inbox as inboxes, lagging_peers
from consilium.node.consensus.batch_fetcher import BATCH_RETRY_S
from consilium.node.consensus.censorship import FORWARD_HEIGHTS, UNDECIDED_HEIGHTS_MAX
from consilium.node.consensus.decided_blocks import VerifiedDecision
from consilium.node.consensus.executor import Commit, Executor
from consilium.node.mempool.pool import OVERDUE_TICKS, MempoolLimits
from consilium.node.peers.messages import Kind, Tip
from consilium.testkit.memory.chain import (
    START_MS,
    VALID_MS,
    ChainHarness,
    HostedNode,
    contradiction,
    kv_of,
    until,
)
from consilium.testkit.memory.service import running
from tests.unit.node.consensus.decision_fixtures import verify_decided
from tests.unit.node.consensus.driver_fixtures import vote
from tests.unit.node.hosting import Scripted, scripted


def admit(node: HostedNode, count: int = 1) -> list[bytes]:
    harness = node.harness
    ids: list[bytes] = []
    for _ in range(count):
        one = harness.transaction(harness.wallets[0], valid_until=node.clock.wall_ms + VALID_MS)
        node.mempool.admit(one, node.executor.store.tip.time_ms)
        ids.append(one.id)
    node.driver.work_arrived()
    return ids


# --- a chain of one validator ---------------------------------------------------------------------------------------


async def test_a_single_validator_commits_blocks_on_its_own(solo: ChainHarness) -> None:
    node = HostedNode(solo)
    async with running(node):
        await until(lambda: len(node.commits) == 1)  # certifies genesis
        (one,) = admit(node)
        await until(lambda: len(node.commits) == 3)  # the block, and the one that certifies it
        assert node.executor.store.place_of(one) is not None
        assert [commit.block.height for commit in node.commits] == [1, 2, 3]
        assert node.mempool.transaction_count == 0
    assert node.commits[1].outcome.transactions[0].id == one


async def test_an_idle_chain_makes_no_block_until_the_heartbeat_is_due(solo: ChainHarness) -> None:
    node = HostedNode(solo, config=ReplicaConfig(resend_first_ms=1, resend_ms=2))

    def committed(commit: Commit) -> None:
        node.commits.append(commit)
        node.clock.wall_ms = commit.block.header.time_ms + HEARTBEAT_MS - 5

    node.driver._on_commit = committed
    async with running(node):
        await until(lambda: len(node.commits) == 1)
        await asyncio.sleep(0.05)
        assert node.height == 1
        node.clock.wall_ms += 10
        await until(lambda: len(node.commits) == 2)
    assert node.commits[1].block.batches == []


async def test_all_transactions_are_batched_despite_the_batch_limit_per_loop_iteration(
    solo: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(drivers, "SEALS_AT_ONCE_MAX", 1)
    monkeypatch.setattr("consilium.node.mempool.pool.BATCH_TRANSACTIONS_MAX", 2)
    node = HostedNode(solo)
    async with running(node):
        ids = admit(node, 7)
        await until(lambda: all(node.executor.store.place_of(one) for one in ids))
    assert len(node.outlet.sent(Kind.BATCH)) == 4


@pytest.mark.parametrize(
    ("took_s", "waits_s"),
    [(0, drivers.SEAL_DELAY_S), (0.1, 0.1 * drivers.SEAL_SHARE), (60, drivers.SEAL_DELAY_S_MAX)],
)
async def test_the_batching_delay_grows_if_commits_are_slow(solo: ChainHarness, took_s, waits_s) -> None:
    driver = HostedNode(solo).driver
    driver._seal_delay_s = drivers.SEAL_DELAY_S
    driver._commit_duration_s, driver._last_batch_s = took_s, asyncio.get_running_loop().time() + 3_600
    driver.work_arrived()
    assert driver._batch_timer.when() - driver._last_batch_s == pytest.approx(waits_s)
    driver._batch_timer.cancel()


async def test_with_a_backlog_even_the_first_batch_waits_for_more_transactions(
    solo: ChainHarness, monkeypatch
) -> None:
    monkeypatch.setattr(drivers, "BACKLOG_TRANSACTIONS", 2)
    node, loop = HostedNode(solo), asyncio.get_running_loop()
    driver = node.driver
    admit(node, 2)
    driver._seal()
    driver._seal_delay_s, driver._last_batch_s = 7_200, loop.time() - 7_200
    before_s = loop.time()
    driver.work_arrived()
    assert before_s + 3_600 <= driver._batch_timer.when() <= loop.time() + 3_600
    driver._batch_timer.cancel()


async def test_transactions_over_the_block_weight_limit_go_into_later_blocks(
    solo: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As if state made each dearer than its body tells: the proposal fits, the execution does not."""
    node = HostedNode(solo)
    each = node.executor.weigh(solo.transaction(solo.wallets[0]).value.operations[0])
    monkeypatch.setattr("consilium.ledger.execution.BLOCK_WEIGHT_MAX", 3 * each)
    async with running(node):
        ids = admit(node, 7)
        await until(lambda: sum(len(one.outcome.transactions) for one in node.commits) == 7)
    assert all(node.executor.store.place_of(one) for one in ids)
    assert [len(one.outcome.transactions) for one in node.commits[:3]] == [3, 3, 1]
    assert [len(one.outcome.postponed) for one in node.commits[:3]] == [4, 1, 0]


async def test_a_postponed_transaction_from_another_nodes_batch_stays_pending(
    solo: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whoever sealed it may let it rest: a client that gave it to two nodes is not let down by the honest one."""
    monkeypatch.setattr("consilium.node.mempool.pool.SEALED_AHEAD_MAX", 0)  # nothing is sealed here
    node = HostedNode(solo)
    each = node.executor.weigh(solo.transaction(solo.wallets[0]).value.operations[0])
    monkeypatch.setattr("consilium.ledger.execution.BLOCK_WEIGHT_MAX", each)
    done, postponed = (
        solo.transaction(solo.wallets[0], valid_until=node.clock.wall_ms + VALID_MS) for _ in range(2)
    )
    for one in (done, postponed):
        node.mempool.admit(one, node.executor.store.tip.time_ms)
    other = seal_batch(SigningKey(bytes(32)), solo.chain_id, 1, [done, postponed])
    node.mempool.add_batch(other, 0)
    async with running(node):
        node.driver.batch_arrived()
        await until(lambda: node.executor.store.place_of(done.id) is not None)
        await until(lambda: not node.mempool.knows(done.id))
    assert node.executor.store.place_of(postponed.id) is None
    assert node.mempool.knows(postponed.id)


async def test_every_vote_is_durable_before_it_is_sent(four: ChainHarness) -> None:
    """The primary's pre-prepare and, with the others' votes, its commit: each behind the promise that names it."""
    node = HostedNode(four, index=primary_index(four))
    async with running(node):
        await until(lambda: node.outlet.sent(Kind.CONSENSUS))
        proposal = decode_message(node.outlet.sent(Kind.CONSENSUS)[0])
        assert isinstance(proposal, PrePrepare)
        for sender in range(4):
            if four.keys[sender].public != node.key.public:
                message = sign_prepare(four.keys[sender], four.chain_id, 1, 0, proposal.block_hash)
                verified = verify_message(message, four.chain_id, four.validators)
                await node.inbox.receive(MessageReceived(verified))
        await until(lambda: len(node.outlet.sent(Kind.CONSENSUS)) >= 2)
    said: list[tuple[str, Any]] = [
        (entry[0], decode_message(entry[3])) if entry[0] == "broadcast" else (entry[0], entry[3])
        for entry in node.log
        if entry[0] == "kept" or entry[2] == Kind.CONSENSUS
    ]
    assert [(how, type(what).__name__) for how, what in said[:4]] == [
        ("kept", "Promise"),
        ("broadcast", "PrePrepare"),
        ("kept", "Promise"),
        ("broadcast", "Commit"),
    ]
    assert said[0][1].votes.prepare == proposal.block_hash
    assert said[2][1].votes.commit == proposal.block_hash


def primary_index(harness: ChainHarness) -> int:
    return harness.validators.index(harness.executor().context.primary(0)) or 0


# --- effects, one by one --------------------------------------------------------------------------------------------


async def test_effects_are_performed_in_their_order(four: ChainHarness) -> None:
    message = sign_prepare(four.keys[0], four.chain_id, 1, 0, bytes(32))
    node, _ = scripted(
        four,
        Started=[
            Broadcast(message),
            Persist(no_promise(1)),
            SendTo(four.keys[1].public, message),
            Persist(no_promise(1)),
        ],
    )
    node.outlet.peers = frozenset([four.keys[1].public])
    async with running(node):
        await until(lambda: len(node.log) == 4)
    assert [entry[0] for entry in node.log] == ["broadcast", "kept", "send", "kept"]
    assert node.log[0][3] == encode_message(message)


async def test_a_failed_vote_log_write_halts_the_node_before_anything_is_sent(four: ChainHarness) -> None:
    message = sign_prepare(four.keys[0], four.chain_id, 1, 0, bytes(32))
    node, _ = scripted(four, Started=[Persist(no_promise(1)), Broadcast(message)])

    class Broken:
        def keep(self, promise: object, batches: object) -> None:
            raise InvariantBroken("the disk is gone")

    node.driver._vote_log = Broken()
    with pytest.raises(InvariantBroken, match="the disk is gone"):
        await node.driver.run()
    assert node.log == []


async def test_timers_fire_and_can_be_replaced_and_cancelled(solo: ChainHarness) -> None:
    node, machine = scripted(
        solo,
        Started=[
            SetTimer(TimerKind.VIEW, 1_000 + 10),
            SetTimer(TimerKind.RESEND, 1_000),
            SetTimer(TimerKind.HEARTBEAT, 1_000),
            SetTimer(TimerKind.HEARTBEAT, 10_000_000),
            CancelTimer(TimerKind.RESEND),
        ],
    )
    async with running(node):
        await until(lambda: machine.of(TimerFired))
        await asyncio.sleep(0.02)
        assert machine.of(TimerFired) == [TimerFired(TimerKind.VIEW)]
        pending = node.driver._timers[TimerKind.HEARTBEAT]
    assert pending.cancelled()  # nothing fires after the end


async def test_a_timer_cancelled_after_firing_does_not_reach_the_replica(solo: ChainHarness) -> None:
    node, machine = scripted(solo, PeerHeight=[CancelTimer(TimerKind.VIEW)])
    node.inbox.report_peer_height(b"p" * 32, 3)
    node.inbox.signal(("timer", TimerKind.VIEW), TimerFired(TimerKind.VIEW))
    async with running(node):
        await until(lambda: machine.of(PeerHeight))
        await asyncio.sleep(0.01)
    assert machine.of(TimerFired) == []


async def test_a_proposal_is_built_from_the_pending_batches(four: ChainHarness) -> None:
    node, machine = scripted(four, Started=[BuildProposal(1, 0)])
    batch = four.batch([four.transaction(four.wallets[0])], author=1)
    node.mempool.add_batch(batch, 1)
    one = four.transaction(four.wallets[0])
    node.mempool.admit(one, START_MS)
    async with running(node):
        await until(lambda: machine.of(ProposalBuilt))
    (built,) = machine.of(ProposalBuilt)
    own = codec.decode(node.outlet.sent(Kind.BATCH)[0], Batch, 1 << 20)
    assert built == ProposalBuilt(1, 0, (batch.digest, own.digest()))


async def test_a_catch_up_effect_is_passed_to_the_synchroniser_as_a_guess(four: ChainHarness) -> None:
    node, _ = scripted(four, Started=[CatchUp(5, b"h" * 32)])
    node.synchroniser.hint = hint = Mock(wraps=node.synchroniser.hint)
    async with running(node):
        await until(lambda: node.synchroniser.hints)
    hint.assert_called_once_with(b"h" * 32, 5, is_guess=True)


async def test_a_lagging_peer_is_sent_the_certificate_and_then_the_tip(four: ChainHarness) -> None:
    peer = four.keys[1].public
    node, _ = scripted(four, PeerHeight=[SendDecided(peer, 1), SendDecided(peer, 1), SendDecided(peer, 9)])
    four.commit(node.executor, [four.batch([four.transaction(four.wallets[0])])])
    async with running(node):
        node.inbox.report_peer_height(peer, 1)
        await until(lambda: len(node.outlet.sent(Kind.TIP, peer)) == 2)
        await until(lambda: not node.driver._lagging_peers.tasks)
    (raw,) = node.outlet.sent(Kind.CONSENSUS, peer)
    shown = decode_message(raw)
    assert isinstance(shown, Decided)
    assert shown.height == 1
    tip = node.executor.store.tip
    assert node.outlet.sent(Kind.TIP, peer) == [codec.encode(Tip(1, tip.block_hash))] * 2
    assert node.outlet.sent(Kind.BLOCKS, peer) == []


async def test_a_store_read_failure_while_serving_a_peer_halts_the_node(
    four: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, _ = scripted(four, Started=[SendDecided(four.keys[1].public, 1)])

    four.commit(node.executor)

    def broken(height: int) -> Decided:
        raise InvariantBroken("a part of height 1 is not in the store")

    monkeypatch.setattr(node.executor, "decided", broken)
    with pytest.raises(InvariantBroken, match="height 1"):
        await asyncio.wait_for(node.driver.run(), 10)


@pytest.mark.integration
async def test_the_number_of_lagging_peers_served_at_once_is_limited(
    four: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lagging_peers, "CONCURRENT_REPLIES_MAX", 2)
    node, _ = scripted(four, Started=[SendDecided(bytes([number]) * 32, 1) for number in range(5)])
    four.commit(node.executor)
    go = threading.Event()
    asked: list[int] = []

    def slow(height: int) -> None:
        asked.append(height)
        go.wait(10)

    monkeypatch.setattr(node.executor, "decided", slow)
    async with running(node):
        await until(lambda: len(asked) == 2)
        assert len(node.driver._lagging_peers.tasks) == 2
        go.set()
        await until(lambda: not node.driver._lagging_peers.tasks)
    assert len(asked) == 2


async def test_equivocation_evidence_is_queued_and_counted(four: ChainHarness) -> None:
    evidence = contradiction(four, 3, 5)
    fault = Report(Equivocation(evidence))
    node, machine = scripted(
        four, Started=[fault, Report(Misbehaviour(b"v" * 32, "late")), fault, fault], PeerHeight=[]
    )
    async with running(node):
        node.inbox.report_peer_height(b"p" * 32, 1)
        await until(lambda: machine.of(PeerHeight))
    assert node.evidence.seen == 3
    assert await node.evidence.next() == evidence


# --- inputs: none is lost, none is doubled --------------------------------------------------------------------------


async def test_signals_coalesce_to_the_newest_of_each_kind(four: ChainHarness) -> None:
    node, machine = scripted(four)
    driver, inbox = node.driver, node.inbox
    inbox.report_peer_height(b"a" * 32, 5)
    inbox.report_peer_height(b"b" * 32, 6)
    inbox.report_peer_height(b"a" * 32, 9)
    driver._batches_held(b"x" * 32)
    driver._batches_held(b"y" * 32)
    driver._build(1, 0)
    driver._build(1, 1)
    inbox.signal(("work",), WorkPending(True))
    inbox.signal(("work",), WorkPending(False))
    async with running(node):
        await until(lambda: len(machine.inputs) >= 8)
        await asyncio.sleep(0.01)
    assert machine.of(PeerHeight) == [PeerHeight(b"a" * 32, 9), PeerHeight(b"b" * 32, 6)]
    assert machine.of(BatchesHeld) == [BatchesHeld(b"x" * 32), BatchesHeld(b"y" * 32)]
    assert machine.of(ProposalBuilt) == [ProposalBuilt(1, 0, ()), ProposalBuilt(1, 1, ())]
    assert machine.of(WorkPending) == [WorkPending(False)]


@pytest.mark.integration
async def test_a_signal_that_arrives_while_the_same_kind_is_handled_is_not_lost(four: ChainHarness) -> None:
    node, machine = scripted(four, PeerHeight=[Persist(no_promise(1))])
    inside, go = threading.Event(), threading.Event()

    class Slow:
        def keep(self, promise: object, batches: object) -> None:
            inside.set()
            go.wait(10)

    node.driver._vote_log = Slow()
    async with running(node):
        node.inbox.report_peer_height(b"a" * 32, 5)
        await until(inside.is_set)
        node.inbox.report_peer_height(b"a" * 32, 6)
        go.set()
        await until(lambda: len(machine.of(PeerHeight)) == 2)
    assert machine.of(PeerHeight) == [PeerHeight(b"a" * 32, 5), PeerHeight(b"a" * 32, 6)]


async def test_messages_are_handled_in_order_after_signals(four: ChainHarness) -> None:
    node, machine = scripted(four)
    votes = [vote(four, sender=sender) for sender in (1, 2, 3)]
    for one in votes:
        await node.inbox.receive(one)
    node.inbox.report_peer_height(b"a" * 32, 5)
    async with running(node):
        await until(lambda: len(machine.inputs) == 5)
    assert machine.inputs[1:] == [PeerHeight(b"a" * 32, 5), *votes]


async def test_a_full_inbox_applies_backpressure_to_the_sender(
    four: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(inboxes, "MESSAGES_QUEUED_MAX", 2)
    node, machine = scripted(four)
    for _ in range(2):
        await node.inbox.receive(vote(four))
    late = asyncio.create_task(node.inbox.receive(vote(four, sender=3)))
    await asyncio.sleep(0.01)
    assert not late.done()
    async with running(node):
        await late
        await until(lambda: len(machine.of(MessageReceived)) == 3)


async def test_a_flood_of_messages_does_not_starve_other_tasks(four: ChainHarness) -> None:
    node, machine = scripted(four)
    one = vote(four)
    for _ in range(inboxes.MESSAGES_QUEUED_MAX):
        await node.inbox.receive(one)
    seen: list[int] = []

    async def watch() -> None:
        while len(machine.of(MessageReceived)) < inboxes.MESSAGES_QUEUED_MAX:
            seen.append(len(machine.of(MessageReceived)))
            await asyncio.sleep(0)

    async with running(node):
        await asyncio.wait_for(watch(), 20)
    steps = {later - earlier for earlier, later in itertools.pairwise([0, *seen])}
    assert steps - {0} == {drivers.STEPS_PER_TURN}


# --- blocks that come by catch-up -----------------------------------------------------------------------------------


def decisions(harness: ChainHarness, count: int) -> list[VerifiedDecision]:
    """Consecutive decided blocks, made on another node."""
    other = harness.executor()
    made = []
    for _ in range(count):
        batch = harness.batch([harness.transaction(harness.wallets[0])])
        decided = harness.decide(other.context, [batch])
        made.append(verify_decided(decided, other.context))
        other.commit(decided.block, decided.certificate, [batch])
    return made


async def test_delivered_blocks_are_committed_in_order(four: ChainHarness) -> None:
    node = HostedNode(four, index=None)
    async with running(node):
        for decision in decisions(four, 3):
            await asyncio.wait_for(node.inbox.deliver([decision]), 10)
            assert node.height == decision.block.height
    assert [commit.block.height for commit in node.commits] == [1, 2, 3]
    assert node.replica.height == 4


async def test_delivering_a_block_twice_commits_it_once_and_completes_both_calls(four: ChainHarness) -> None:
    node = HostedNode(four, index=None)
    first, _ = decisions(four, 2)
    async with running(node):
        both = asyncio.gather(node.inbox.deliver([first]), node.inbox.deliver([first]))
        await asyncio.wait_for(both, 10)
        await asyncio.wait_for(node.inbox.deliver([first]), 10)  # and an old one
    assert [commit.block.height for commit in node.commits] == [1]


async def test_a_delivery_that_skips_a_height_is_ignored(four: ChainHarness) -> None:
    node = HostedNode(four, index=None)
    first, second = decisions(four, 2)
    async with running(node):
        await node.inbox.deliver([second])
        assert node.height == 0
        await node.inbox.deliver([first, second])
    assert node.height == 2


async def test_the_replica_advances_once_with_the_last_certificate_of_a_delivery(four: ChainHarness) -> None:
    node, machine = scripted(four)
    first, second = decisions(four, 2)
    async with running(node):
        await node.inbox.deliver([first, second])
    assert [(advanced.context.height, advanced.certificate) for advanced in machine.of(Advanced)] == [
        (3, second.certificate)
    ]


async def test_a_transaction_that_is_still_pending_after_a_commit_is_batched(four: ChainHarness) -> None:
    node, _ = scripted(four)
    node.mempool.admit(four.transaction(four.wallets[0]), START_MS)
    async with running(node):
        await node.inbox.deliver(decisions(four, 1))
        await until(lambda: node.outlet.sent(Kind.BATCH))


async def test_a_postponed_transaction_returns_to_a_full_mempool_before_the_commit_is_announced(
    four: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The included transaction leaves the mempool first, which makes room for the postponed one."""
    node = HostedNode(four, limits=MempoolLimits(pending_transactions_max=1))
    node.driver._replica = Scripted()
    included, postponed = (four.transaction(four.wallets[0]) for _ in range(2))
    weight = node.executor.weigh(included.value.operations[0])
    monkeypatch.setattr("consilium.ledger.execution.BLOCK_WEIGHT_MAX", weight)
    node.mempool.admit(included, START_MS)
    context = node.executor.context
    decision = verify_decided(four.decide(context, [four.batch([included, postponed])]), context)
    pending_ids: list[bytes] = []
    node.driver._on_commit = lambda _: pending_ids.extend(one.id for one in node.mempool.transactions())
    async with running(node):
        await node.inbox.deliver([decision])
    assert pending_ids == [postponed.id]


async def test_an_upgrade_drops_the_pending_transactions_that_it_makes_too_heavy(four: ChainHarness) -> None:
    node, _ = scripted(four)
    upgraded_contracts = Registry()
    upgraded_contracts.weight = lambda operation: TRANSACTION_WEIGHT_MAX + 1
    node.executor._rules = SimpleNamespace(at=lambda state, time_ms: upgraded_contracts)
    node.mempool.admit(four.transaction(four.wallets[0]), START_MS)
    async with running(node):
        await node.inbox.deliver(decisions(four, 1))
        assert node.mempool.transaction_count == 0


def fetching_node(harness: ChainHarness) -> HostedNode:
    """Return a node that starts by requesting a batch that no peer supplies."""
    batch = harness.batch([harness.transaction(harness.wallets[0])], author=1)
    block = harness.decide(harness.executor().context, [batch]).block
    return scripted(harness, Started=[HoldBatches(block, ())])[0]


async def test_a_commit_stops_the_requests_for_a_rival_proposals_batches(four: ChainHarness) -> None:
    node = fetching_node(four)
    async with running(node):
        await node.inbox.deliver(decisions(four, 1))
        await asyncio.sleep(2 * BATCH_RETRY_S)
    assert len(node.outlet.recipients(Kind.BATCH_REQUEST)) == 1


async def test_a_cancelled_delivery_does_not_block_later_ones(four: ChainHarness) -> None:
    node = HostedNode(four, index=None)
    first, second = decisions(four, 2)
    abandoned = asyncio.create_task(node.inbox.deliver([first]))
    await asyncio.sleep(0)
    abandoned.cancel()
    async with running(node):
        await asyncio.wait_for(node.inbox.deliver([second]), 10)
    assert node.height == 2


async def test_an_inconsistency_stops_the_driver_and_fails_all_waiting_callers(four: ChainHarness) -> None:
    node = HostedNode(four, index=None)
    first, second = decisions(four, 2)
    kv_of(node.executor).fail_next_write = True
    waits = [asyncio.create_task(node.inbox.deliver([one])) for one in (first, second)]
    with pytest.raises(InvariantBroken, match="simulated a write failure"):
        await asyncio.wait_for(node.driver.run(), 10)
    for wait in waits:
        with pytest.raises(InvariantBroken, match="has ended"):
            await asyncio.wait_for(wait, 10)
    with pytest.raises(InvariantBroken, match="has ended"):
        await asyncio.wait_for(node.inbox.deliver([first]), 10)
    assert node.commits == []


async def test_stopping_the_driver_releases_all_waiting_callers(four: ChainHarness) -> None:
    node = HostedNode(four, index=None)
    first, second = decisions(four, 2)
    async with running(node):
        await node.inbox.deliver([first])
    with pytest.raises(InvariantBroken, match="has ended"):
        await asyncio.wait_for(node.inbox.deliver([second]), 10)


@pytest.mark.integration
async def test_stopping_the_driver_waits_for_a_running_write(
    four: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What stops the driver closes the store next: nothing may still be writing to it."""
    node = HostedNode(four, index=None)
    first, _ = decisions(four, 2)
    commit = node.executor.commit
    inside, go = threading.Event(), threading.Event()

    def slow(*given: object, **more: object) -> object:
        inside.set()
        go.wait(10)
        return commit(*given, **more)  # type: ignore[arg-type]

    monkeypatch.setattr(node.executor, "commit", slow)
    run = asyncio.create_task(node.driver.run())
    delivering = asyncio.create_task(node.inbox.deliver([first]))
    await until(inside.is_set)
    run.cancel()
    await asyncio.sleep(0.02)
    assert not run.done()
    go.set()
    with pytest.raises(asyncio.CancelledError):
        await run
    assert node.height == 1
    with pytest.raises(InvariantBroken):
        await delivering


async def test_a_decision_without_its_batches_halts_the_node(four: ChainHarness) -> None:
    batch = four.batch([four.transaction(four.wallets[0])], author=1)
    decided = four.decide(four.executor().context, [batch])
    node, _ = scripted(four, Started=[Decide(decided.block, decided.certificate)])
    with pytest.raises(InvariantBroken, match="without its batches"):
        await asyncio.wait_for(node.driver.run(), 10)


# --- the tick -------------------------------------------------------------------------------------------------------


async def test_the_tick_drops_expired_transactions_resends_batches_and_detects_censorship(
    four: ChainHarness,
) -> None:
    node, machine = scripted(four, index=1)
    node.mempool.admit(four.transaction(four.wallets[0], valid_until=START_MS + 5), START_MS)
    lost = four.batch([four.transaction(four.wallets[0])], author=2)
    node.mempool.add_batch(lost, 1)
    async with running(node):
        for _ in range(2):
            node.driver.tick()
            for _ in range(FORWARD_HEIGHTS + 1):
                four.commit(node.executor, time_ms=node.executor.store.tip.time_ms + 1)
        node.mempool.admit(four.transaction(four.wallets[0]), node.executor.store.tip.time_ms)
        node.driver.tick()
        await until(lambda: machine.of(Censored))
        await until(lambda: node.outlet.sent(Kind.BATCH))
        assert node.mempool.pending_count == 0
        (own,) = node.outlet.sent(Kind.BATCH)
        for _ in range(OVERDUE_TICKS + 1):
            node.driver.tick()
        assert node.outlet.sent(Kind.BATCH) == [own, own]
        assert node.outlet.sent(Kind.BATCH, four.keys[primary_index(four)].public) == [lost.raw]
    assert machine.of(Censored)[0] == Censored(lost.digest)


async def test_the_tick_does_not_batch_an_expired_transaction(four: ChainHarness) -> None:
    node, _ = scripted(four)
    node.mempool.admit(four.transaction(four.wallets[0], valid_until=START_MS + 5), START_MS)
    four.commit(node.executor, time_ms=START_MS + 5)
    async with running(node):
        node.driver.tick()
        await asyncio.sleep(1)
    assert node.outlet.sent(Kind.BATCH) == []


async def test_the_tick_notifies_the_replica_only_if_the_pending_work_has_changed(four: ChainHarness) -> None:
    node, machine = scripted(four)
    node.driver.tick()
    async with running(node):
        await until(lambda: machine.inputs)
        node.mempool.add_batch(four.batch([four.transaction(four.wallets[0])], author=1), 1)
        for _ in range(2):
            node.driver.tick()
            await asyncio.sleep(1)
    assert machine.of(WorkPending) == [WorkPending(True)]


async def test_the_tick_batches_a_transaction_that_nobody_has_announced(four: ChainHarness) -> None:
    node, _ = scripted(four, index=1)
    async with running(node):
        node.mempool.admit(four.transaction(four.wallets[0]), START_MS)
        await asyncio.sleep(2 * drivers.SEAL_DELAY_S_MAX)
        assert node.outlet.sent(Kind.BATCH) == []
        node.driver.tick()
        await until(lambda: node.outlet.sent(Kind.BATCH))


async def test_censorship_is_detected_by_height_however_fast_blocks_are_committed(four: ChainHarness) -> None:
    """Nobody's clock strikes here: demands of those who looked once a second would not meet within a few heights."""
    node, machine = scripted(four, index=1)
    lost = four.batch([four.transaction(four.wallets[0])], author=2)
    node.mempool.add_batch(lost, 1)
    passing = decisions(four, UNDECIDED_HEIGHTS_MAX)
    async with running(node):
        for decision in passing[: 2 * FORWARD_HEIGHTS - 1]:
            await asyncio.wait_for(node.inbox.deliver([decision]), 10)
        assert machine.of(Censored) == []
        for decision in passing[2 * FORWARD_HEIGHTS - 1 : -CENSORED_HEIGHTS]:
            await asyncio.wait_for(node.inbox.deliver([decision]), 10)
        await until(lambda: machine.of(Censored))
    assert set(machine.of(Censored)) == {Censored(lost.digest)}


async def test_the_next_heights_vote_is_sent_before_an_overdue_batch_is_forwarded(four: ChainHarness) -> None:
    node, machine = scripted(four, index=(primary_index(four) + 1) % 4)
    message = sign_prepare(node.key, four.chain_id, FORWARD_HEIGHTS + 1, 0, bytes(32))
    machine.answers[Advanced] = [Broadcast(message)]
    overdue_batch = four.batch([four.transaction(four.wallets[0])], author=(primary_index(four) + 2) % 4)
    node.mempool.add_batch(overdue_batch, 1)
    async with running(node):
        await node.inbox.deliver(decisions(four, FORWARD_HEIGHTS))
    assert [entry[3] for entry in node.log] == [encode_message(message), overdue_batch.raw]


async def test_a_repeated_view_change_request_is_counted_once(four: ChainHarness) -> None:
    def demand(view: int) -> Broadcast:
        return Broadcast(sign_view_change(four.keys[0], four.chain_id, 1, view, None))

    node, _ = scripted(four, Started=[demand(1), demand(1), demand(2), demand(1)])
    async with running(node):
        await until(lambda: len(node.outlet.sent(Kind.CONSENSUS)) == 4)
        assert node.driver.view_changes == 2


class Book:
    """The program's rules, which the network leaves behind at a height."""

    def __init__(self, executor: Executor, height: int) -> None:
        self._executor, self._height, self._book = executor, height, plugins.rulebook()

    def at(self, state: StateReader, time_ms: int) -> Registry:
        if self._executor.store.tip.height >= self._height:
            raise Refused("rules.missing", "notes, version 1")
        return self._book.at(state, time_ms)


async def test_a_node_that_lacks_the_next_version_stops_consensus_but_keeps_serving(
    solo: ChainHarness,
) -> None:
    node = HostedNode(solo)
    node.executor._rules = Book(node.executor, 2)
    async with running(node) as task:
        first = admit(node, 1)
        await until(lambda: node.executor.store.place_of(first[0]) is not None)
        second = admit(node, 1)
        await until(lambda: node.executor.missing is not None)
        third = admit(node, 1)
        await asyncio.sleep(0.05)
        assert node.height == 2
        assert node.executor.store.place_of(second[0]) is not None
        assert node.executor.store.place_of(third[0]) is None
        assert not task.done()


async def test_a_node_that_lacks_a_version_commits_the_earlier_blocks_of_a_delivery_and_stops_fetching(
    four: ChainHarness,
) -> None:
    node = fetching_node(four)
    node.executor._rules = Book(node.executor, 1)
    async with running(node) as task:
        delivering = asyncio.create_task(node.inbox.deliver(decisions(four, 2)))
        await asyncio.sleep(2 * BATCH_RETRY_S)
        assert not task.done()
    await asyncio.gather(delivering, return_exceptions=True)
    assert [commit.block.height for commit in node.commits] == [1]
    assert len(node.outlet.recipients(Kind.BATCH_REQUEST)) == 1
