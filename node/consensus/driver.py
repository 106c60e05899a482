"""The consensus host loop, which is the only caller of `replica.step` and the only writer of the chain.

The inbox supplies verified messages, synchronised blocks and local signals (timers, fetched batches, new work).
Effects run in the order that `consensus/io.py` specifies. `Persist` and block commits are awaited in a thread, so
nothing is sent before it is durable and the event loop stays responsive.

A local fault (`InvariantBroken` or a failed sync) ends the loop and the node, and fails any caller waiting for a
commit.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NoReturn

import structlog

from consilium.consensus.generations import attempt
from consilium.consensus.io import (
    Advanced,
    BatchesHeld,
    Broadcast,
    BuildProposal,
    CancelTimer,
    CatchUp,
    Censored,
    Decide,
    Effect,
    Equivocation,
    HoldBatches,
    Input,
    Persist,
    ProposalBuilt,
    Report,
    SendDecided,
    SendTo,
    SetTimer,
    Started,
    TimerFired,
    TimerKind,
    WorkPending,
)
from consilium.consensus.messages import Message, ViewChange, encode_message
from consilium.consensus.replica import Replica
from consilium.ledger.errors import Refused
from consilium.node.consensus.batch_fetcher import BatchFetcher
from consilium.node.consensus.censorship import CensorshipWatch
from consilium.node.consensus.decided_blocks import VerifiedDecision
from consilium.node.consensus.evidence_reporter import EvidenceQueue
from consilium.node.consensus.executor import Commit, Executor
from consilium.node.consensus.inbox import Delivery, Inbox
from consilium.node.consensus.lagging_peers import LaggingPeers
from consilium.node.consensus.ports import BlockSynchroniser, Clock, MeshSender, VoteLogPersister
from consilium.node.consensus.proposal_delay import ProposalDelay
from consilium.node.mempool.pool import Mempool
from consilium.node.peers.messages import Kind
from consilium.p2p.frame import Lane
from consilium.runtime.threads import in_thread

STEPS_PER_TURN: Final = 32
"""The driver yields to the event loop after this many inputs."""
SEAL_DELAY_S: Final = 0.004
"""The minimum interval between creating batches. The first batch is created immediately."""
SEAL_SHARE: Final = 0.4
SEAL_DELAY_S_MAX: Final = 0.1
"""The longest interval between creating batches. Under load, the interval is SEAL_SHARE of the last commit's duration.

Transactions would wait for their block anyway, and a batch costs each validator as much as three transactions.
"""
BACKLOG_TRANSACTIONS: Final = 256
"""If this many batched transactions are waiting for a block, even the first new batch is delayed by half the batching
interval.

Clients whose transactions were in the same block submit their next ones almost together, and the delay lets those share
a batch.
"""
SEALS_AT_ONCE_MAX: Final = 8
"""The maximum number of batches created in one event loop iteration, because each hashes up to a megabyte."""

_log = structlog.get_logger("consilium.driver")


class Driver:
    """Runs the consensus replica and performs its effects.

    `on_commit` is called on the event loop after each commit.
    """

    def __init__(
        self,
        *,
        replica: Replica,
        executor: Executor,
        mempool: Mempool,
        vote_log: VoteLogPersister,
        outlet: MeshSender,
        clock: Clock,
        inbox: Inbox,
        synchroniser: BlockSynchroniser,
        evidence: EvidenceQueue,
        on_commit: Callable[[Commit], None],
        seal_delay_s: float = SEAL_DELAY_S,
    ) -> None:
        self._replica = replica
        self._executor = executor
        self._mempool = mempool
        self._vote_log = vote_log
        self._outlet = outlet
        self._clock = clock
        self._on_commit = on_commit
        self._seal_delay_s = seal_delay_s
        self._inbox = inbox
        self._synchroniser = synchroniser
        self._evidence = evidence
        self._timers: dict[TimerKind, asyncio.TimerHandle] = {}
        self._batch_timer: asyncio.TimerHandle | None = None
        self._last_batch_s = 0.0
        self._commit_duration_s = 0.0
        self._proposal_delay = ProposalDelay()
        self._build_timer: asyncio.TimerHandle | None = None
        self._delayed_round = (0, 0)
        """The height and view of the proposal that `_build_timer` delays."""
        self._batch_fetcher = BatchFetcher(mempool, outlet, self._batches_held)
        self._censorship_watch = CensorshipWatch(
            mempool.key, mempool, lambda peer, raw: outlet.send(peer, Kind.BATCH, raw, Lane.BULK)
        )
        self._lagging_peers = LaggingPeers(executor, outlet, inbox.fail)
        self._signalled_has_work = False
        self._last_view_change = (0, 0)
        self.view_changes = 0
        """The number of distinct view changes that this node has requested."""

    # Public methods, called on the event loop

    def work_arrived(self) -> None:
        """Schedule the batching of newly admitted transactions."""
        if self._batch_timer is None:
            loop = asyncio.get_running_loop()
            delay_s = max(self._seal_delay_s, min(SEAL_DELAY_S_MAX, SEAL_SHARE * self._commit_duration_s))
            batched_count = self._mempool.transaction_count - self._mempool.pending_count
            earliest_s = loop.time() + (delay_s / 2 if batched_count >= BACKLOG_TRANSACTIONS else 0.0)
            self._batch_timer = loop.call_at(max(earliest_s, self._last_batch_s + delay_s), self._seal)
        self._end_delay_if_complete()

    def batch_arrived(self) -> None:
        """Handle a batch that was added to the mempool, because a proposal may be waiting for it."""
        self._signal_work()
        self._batch_fetcher.arrived()
        self._end_delay_if_complete()

    def tick(self) -> None:
        """Run once a second to drop expired transactions, resend overdue batches and check for censorship."""
        self._mempool.forget_expired(self._executor.context.parent.time_ms)
        for batch in self._mempool.overdue():
            self._outlet.broadcast(Kind.BATCH, batch.raw, Lane.BULK)
        self._check_censorship()
        if self._mempool.pending_count:
            self.work_arrived()
        self._signal_work()

    # The loop

    async def run(self) -> None:
        """Run until cancelled, or until an inconsistency raises InvariantBroken."""
        try:
            self._signalled_has_work = self._mempool.has_work
            await self._perform(self._replica.step(Started(), self._clock()))
            if self._signalled_has_work:
                await self._step(WorkPending(True))
            step_count = 0
            while True:
                next_input = await self._inbox.next()
                if isinstance(next_input, Delivery):
                    await self._commit_delivery(next_input)
                else:
                    await self._step(next_input)
                step_count += 1
                if step_count % STEPS_PER_TURN == 0:
                    await asyncio.sleep(0)
        finally:
            self._end()

    async def _commit_delivery(self, delivery: Delivery) -> None:
        new_decisions = [
            decision
            for decision in delivery.decisions
            if decision.block.height >= self._executor.context.height
        ]
        try:
            if new_decisions and new_decisions[0].block.height == self._executor.context.height:
                await self._commit(new_decisions)
        except BaseException:
            delivery.reject()
            raise
        delivery.mark_committed()

    async def _stop_consensus(self, missing_rules: Refused) -> NoReturn:
        """Stop taking part in consensus until cancelled. The node keeps serving its existing data."""
        _log.critical(
            "rules.stands_still", height=self._executor.context.height, missing=missing_rules.detail
        )
        self._cancel_pending()
        while True:
            await self._inbox.next()

    def _cancel_pending(self) -> None:
        """Cancel all timers and pending work."""
        for kind in list(self._timers):
            self._cancel_timer(kind)
        for timer in (self._batch_timer, self._build_timer):
            if timer is not None:
                timer.cancel()
        self._batch_fetcher.clear()
        self._lagging_peers.cancel()

    def _end(self) -> None:
        """Cancel pending work and fail the callers that are waiting on the inbox."""
        self._cancel_pending()
        self._inbox.close()

    async def _step(self, replica_input: Input) -> None:
        await self._perform(self._replica.step(replica_input, self._clock()))

    async def _perform(self, effects: Iterable[Effect]) -> None:
        """Perform effects in order, but commit a decision last.

        The commit starts the next height's timers, which later effects of the old height would otherwise cancel.
        """
        decision: Decide | None = None
        for effect in effects:
            match effect:
                case Persist(votes):
                    await in_thread(self._vote_log.keep, votes, self._mempool.batch)
                case Broadcast(message):
                    self._count_view_change(message)
                    self._outlet.broadcast(Kind.CONSENSUS, encode_message(message), Lane.VOTES)
                case SendTo(peer, message):
                    self._outlet.send(peer, Kind.CONSENSUS, encode_message(message), Lane.VOTES)
                case SetTimer(kind, at_ms):
                    self._set_timer(kind, at_ms)
                case CancelTimer(kind):
                    self._cancel_timer(kind)
                case BuildProposal(height, view):
                    self._build(height, view)
                case HoldBatches():
                    self._batch_fetcher.start(effect)
                case Decide():
                    decision = effect
                case CatchUp(height, source_peer):
                    self._synchroniser.hint(source_peer, height, is_guess=True)
                case SendDecided(peer, height):
                    self._lagging_peers.reply(peer, height)
                case Report(fault):
                    self._report(fault)
        if decision is not None:
            pool_batches = [self._mempool.batch(digest) for digest in decision.block.batches]
            batches = tuple(batch for batch in pool_batches if batch is not None)
            await self._commit([VerifiedDecision(decision.block, decision.certificate, batches)])

    # Effects

    async def _commit(self, decisions: Sequence[VerifiedDecision]) -> None:
        previous_contracts, loop = self._executor.contracts, asyncio.get_running_loop()
        began_s = loop.time()
        commits = await in_thread(self._executor.commit_all, decisions)
        self._commit_duration_s = loop.time() - began_s
        for decision, commit in zip(decisions, commits, strict=False):
            header, mempool = decision.block.header, self._mempool
            postponed_ids = commit.outcome.postponed
            included_ids = [
                transaction.id
                for batch in decision.batches
                for transaction in batch.transactions
                if transaction.id not in postponed_ids
            ]
            mempool.committed(
                decision.block.batches, included_ids, header.height, header.time_ms, self._executor.seen
            )
            mempool.readmit_postponed(decision.batches, postponed_ids, header.time_ms)
            self._on_commit(commit)
        if self._executor.contracts is not previous_contracts:
            self._mempool.weigh_anew(self._executor.context.parent.time_ms)
        if self._executor.missing is not None:
            await self._stop_consensus(self._executor.missing)
        self._batch_fetcher.clear()
        if self._build_timer is not None:
            self._build_timer.cancel()
            self._build_timer = None
        self._proposal_delay.record_commit(
            loop.time(), len(commits[-1].outcome.transactions), self._mempool.transaction_count
        )
        self._signalled_has_work = self._mempool.has_work
        await self._step(
            Advanced(self._executor.context, self._signalled_has_work, decisions[-1].certificate)
        )
        self._check_censorship(decisions[0].block.height)
        if self._mempool.pending_count:
            self.work_arrived()

    def _check_censorship(self, previous_height: int = 0) -> None:
        if (
            censored_digest := self._censorship_watch.check(self._executor.context, previous_height)
        ) is not None:
            self._inbox.signal(("censored",), Censored(censored_digest))

    def _build(self, height: int, view: int) -> None:
        if self._build_timer is not None:
            self._build_timer.cancel()
        loop = asyncio.get_running_loop()
        wait_s = (
            self._proposal_delay.wait_s(loop.time(), self._mempool.transaction_count)
            if attempt(view) == 0
            else 0.0
        )
        if wait_s > 0:
            self._delayed_round = height, view
            self._build_timer = loop.call_later(wait_s, self._finish_proposal, height, view)
        else:
            self._finish_proposal(height, view)

    def _end_delay_if_complete(self) -> None:
        """Propose a delayed block immediately if the transactions that it waits for have arrived."""
        now_s = asyncio.get_running_loop().time()
        if self._proposal_delay.record_pending(now_s, self._mempool.transaction_count) and self._build_timer:
            self._build(*self._delayed_round)

    def _finish_proposal(self, height: int, view: int) -> None:
        self._build_timer = None
        self._seal()
        self._proposal_delay.record_proposal(asyncio.get_running_loop().time())
        batches = tuple(self._mempool.choose(self._executor.block_size.transactions_max))
        self._inbox.signal(("built", height, view), ProposalBuilt(height, view, batches))

    def _seal(self) -> None:
        if self._batch_timer is not None:
            self._batch_timer.cancel()
            self._batch_timer = None
        for _ in range(SEALS_AT_ONCE_MAX):
            batch = self._mempool.seal(self._executor.context.height)
            if batch is None:
                break
            self._last_batch_s = asyncio.get_running_loop().time()
            self._outlet.broadcast(Kind.BATCH, batch.raw, Lane.BULK)
        else:
            self.work_arrived()
        self._signal_work()

    def _signal_work(self) -> None:
        if (has_work := self._mempool.has_work) != self._signalled_has_work:
            self._signalled_has_work = has_work
            self._inbox.signal(("work",), WorkPending(has_work))

    def _batches_held(self, block_hash: bytes) -> None:
        self._inbox.signal(("held", block_hash), BatchesHeld(block_hash))

    def _count_view_change(self, message: Message) -> None:
        if (
            isinstance(message, ViewChange)
            and (height_and_view := (message.height, message.view)) > self._last_view_change
        ):
            self._last_view_change = height_and_view
            self.view_changes += 1

    def _report(self, fault: object) -> None:
        if isinstance(fault, Equivocation):
            self._evidence.add(fault.evidence)
            _log.error("validator.equivocated", evidence=repr(fault.evidence)[:500])
        else:
            _log.warning("validator.misbehaved", fault=repr(fault)[:500])

    # Timers

    def _set_timer(self, kind: TimerKind, at_ms: int) -> None:
        self._cancel_timer(kind)
        delay_s = max(0, at_ms - self._clock().monotonic_ms) / 1000
        self._timers[kind] = asyncio.get_running_loop().call_later(
            delay_s, self._inbox.signal, ("timer", kind), TimerFired(kind)
        )

    def _cancel_timer(self, kind: TimerKind) -> None:
        handle = self._timers.pop(kind, None)
        if handle is not None:
            handle.cancel()
        self._inbox.withdraw(("timer", kind))
