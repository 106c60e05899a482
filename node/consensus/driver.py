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
"""Under load, the interval is SEAL_SHARE of the last commit time, up to this limit.

Transactions would wait for their block anyway, and a batch costs each validator as much as three transactions.
"""
BACKLOG_TRANSACTIONS: Final = 256
"""If this many transactions are already in batches, even the first batch waits for half that interval.

The clients of one block submit again almost together, and their transactions then share a batch.
"""
SEALS_AT_ONCE_MAX: Final = 8
"""The maximum number of batches created in one turn, because each hashes up to a megabyte on the event loop."""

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
        keeper: VoteLogPersister,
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
        self._keeper = keeper
        self._outlet = outlet
        self._clock = clock
        self._on_commit = on_commit
        self._seal_delay_s = seal_delay_s
        self._inbox = inbox
        self._synchroniser = synchroniser
        self._evidence = evidence
        self._timers: dict[TimerKind, asyncio.TimerHandle] = {}
        self._sealing: asyncio.TimerHandle | None = None
        self._sealed_s = 0.0
        self._commit_took_s = 0.0
        self._proposal_delay = ProposalDelay()
        self._building: asyncio.TimerHandle | None = None
        self._batch_fetcher = BatchFetcher(mempool, outlet, self._batches_held)
        self._censorship_watch = CensorshipWatch(
            mempool.key, mempool, lambda peer, raw: outlet.send(peer, Kind.BATCH, raw, Lane.BULK)
        )
        self._lagging_peers = LaggingPeers(executor, outlet, inbox.fail)
        self._work_told = False
        self._demanded = (0, 0)
        self.view_changes = 0
        """The number of distinct view changes that this node has requested."""

    # Public methods, called on the event loop

    def work_arrived(self) -> None:
        """Schedule the batching of newly admitted transactions."""
        if self._sealing is None:
            loop = asyncio.get_running_loop()
            delay_s = max(self._seal_delay_s, min(SEAL_DELAY_S_MAX, SEAL_SHARE * self._commit_took_s))
            batched = self._mempool.transaction_count - self._mempool.pending_count
            earliest_s = loop.time() + (delay_s / 2 if batched >= BACKLOG_TRANSACTIONS else 0.0)
            self._sealing = loop.call_at(max(earliest_s, self._sealed_s + delay_s), self._seal)

    def batch_arrived(self) -> None:
        """A batch was added to the mempool: a proposal may have waited for it."""
        self._tell_work()
        self._batch_fetcher.arrived()

    def tick(self) -> None:
        """Run once a second to drop expired transactions, resend overdue batches and check for censorship."""
        self._mempool.forget_expired(self._executor.context.parent.time_ms)
        for batch in self._mempool.overdue():
            self._outlet.broadcast(Kind.BATCH, batch.raw, Lane.BULK)
        self._look_for_censorship()
        if self._mempool.pending_count:
            self.work_arrived()
        self._tell_work()

    # The loop

    async def run(self) -> None:
        """Run until cancelled, or until an inconsistency raises InvariantBroken."""
        try:
            self._work_told = self._mempool.has_work
            await self._perform(self._replica.step(Started(), self._clock()))
            if self._work_told:
                await self._step(WorkPending(True))
            steps = 0
            while True:
                item = await self._inbox.next()
                if isinstance(item, Delivery):
                    await self._take(item)
                else:
                    await self._step(item)
                steps += 1
                if steps % STEPS_PER_TURN == 0:
                    await asyncio.sleep(0)
        finally:
            self._end()

    async def _take(self, delivery: Delivery) -> None:
        new = [one for one in delivery.decisions if one.block.height >= self._executor.context.height]
        try:
            if new and new[0].block.height == self._executor.context.height:
                await self._commit(new)
        except BaseException:
            delivery.refuse()
            raise
        delivery.committed()

    async def _stand_still(self, missing: Refused) -> NoReturn:
        """Stop taking part in consensus until cancelled. The node keeps serving its existing data."""
        _log.critical("rules.stands_still", height=self._executor.context.height, missing=missing.detail)
        self._rest()
        while True:
            await self._inbox.next()

    def _rest(self) -> None:
        """Cancel all timers and pending work."""
        for kind in list(self._timers):
            self._cancel_timer(kind)
        for waiting in (self._sealing, self._building):
            if waiting is not None:
                waiting.cancel()
        self._batch_fetcher.clear()
        self._lagging_peers.cancel()

    def _end(self) -> None:
        """Cancel pending work and fail the callers that are waiting on the inbox."""
        self._rest()
        self._inbox.close()

    async def _step(self, item: Input) -> None:
        await self._perform(self._replica.step(item, self._clock()))

    async def _perform(self, effects: Iterable[Effect]) -> None:
        """Perform effects in order, but commit a decision last.

        The commit starts the next height's timers, which later effects of the old height would otherwise cancel.
        """
        decided: Decide | None = None
        for effect in effects:
            match effect:
                case Persist(promise):
                    await in_thread(self._keeper.keep, promise, self._mempool.batch)
                case Broadcast(message):
                    self._count(message)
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
                    decided = effect
                case CatchUp(height, hint):
                    self._synchroniser.hint(hint, height)
                case SendDecided(peer, height):
                    self._lagging_peers.show(peer, height)
                case Report(fault):
                    self._report(fault)
        if decided is not None:
            held = [self._mempool.batch(digest) for digest in decided.block.batches]
            batches = tuple(batch for batch in held if batch is not None)
            await self._commit([VerifiedDecision(decided.block, decided.certificate, batches)])

    # Effects

    async def _commit(self, decisions: Sequence[VerifiedDecision]) -> None:
        before, loop = self._executor.contracts, asyncio.get_running_loop()
        began_s = loop.time()
        commits = await in_thread(self._executor.commit_all, decisions)
        self._commit_took_s = loop.time() - began_s
        for one, done in zip(decisions, commits, strict=False):
            header, pool = one.block.header, self._mempool
            postponed = done.outcome.postponed
            included = [t.id for batch in one.batches for t in batch.transactions if t.id not in postponed]
            pool.committed(one.block.batches, included, header.height, header.time_ms, self._executor.seen)
            pool.take_back(one.batches, postponed, header.time_ms)
            self._on_commit(done)
        if self._executor.contracts is not before:
            self._mempool.weigh_anew(self._executor.context.parent.time_ms)
        if self._executor.missing is not None:
            await self._stand_still(self._executor.missing)
        self._batch_fetcher.clear()
        if self._building is not None:
            self._building.cancel()
            self._building = None
        self._proposal_delay.committed(loop.time())
        self._work_told = self._mempool.has_work
        await self._step(Advanced(self._executor.context, self._work_told, decisions[-1].certificate))
        self._look_for_censorship(decisions[0].block.height)
        if self._mempool.pending_count:
            self.work_arrived()

    def _look_for_censorship(self, last: int = 0) -> None:
        if (late := self._censorship_watch.look(self._executor.context, last)) is not None:
            self._inbox.signal(("censored",), Censored(late))

    def _build(self, height: int, view: int) -> None:
        if self._building is not None:
            self._building.cancel()
        loop = asyncio.get_running_loop()
        wait_s = (
            self._proposal_delay.wait_s(loop.time(), self._mempool.transaction_count)
            if attempt(view) == 0
            else 0.0
        )
        if wait_s > 0:
            self._building = loop.call_later(wait_s, self._built, height, view)
        else:
            self._built(height, view)

    def _built(self, height: int, view: int) -> None:
        self._building = None
        self._seal()
        self._proposal_delay.begun(asyncio.get_running_loop().time())
        batches = tuple(self._mempool.choose(self._executor.block_size.transactions_max))
        self._inbox.signal(("built", height, view), ProposalBuilt(height, view, batches))

    def _seal(self) -> None:
        if self._sealing is not None:
            self._sealing.cancel()
            self._sealing = None
        for _ in range(SEALS_AT_ONCE_MAX):
            batch = self._mempool.seal(self._executor.context.height)
            if batch is None:
                break
            self._sealed_s = asyncio.get_running_loop().time()
            self._outlet.broadcast(Kind.BATCH, batch.raw, Lane.BULK)
        else:
            self.work_arrived()
        self._tell_work()

    def _tell_work(self) -> None:
        if (pending := self._mempool.has_work) != self._work_told:
            self._work_told = pending
            self._inbox.signal(("work",), WorkPending(pending))

    def _batches_held(self, block_hash: bytes) -> None:
        self._inbox.signal(("held", block_hash), BatchesHeld(block_hash))

    def _count(self, message: Message) -> None:
        if isinstance(message, ViewChange) and (demanded := (message.height, message.view)) > self._demanded:
            self._demanded = demanded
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
