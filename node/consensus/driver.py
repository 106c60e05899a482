"""The host loop of consensus: the only caller of `replica.step`, and the only writer of the chain.

Inputs come by way of the inbox, from three sides: messages that the router verified, blocks that the synchroniser
verified, and signals of this node itself (timers, held batches, new work). Effects are performed strictly in their
order; `Persist` and the commit of a block run in a thread and are awaited, so that nothing is sent before it is durable
and the event loop still turns. The order of things is the one of `consensus/io.py`.

A fault of this node (`InvariantBroken`, a failed sync) ends the loop, and with it the node; whoever waits for a block
to be committed is told.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NoReturn

import structlog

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
from consilium.node.consensus.ports import Clock, Follower, Keeper, Outlet
from consilium.node.consensus.proposal_delay import ProposalDelay
from consilium.node.mempool.pool import Mempool
from consilium.node.peers.messages import Kind
from consilium.p2p.frame import Lane
from consilium.runtime.threads import in_thread

STEPS_PER_TURN: Final = 32
"""After so many inputs in one go, everybody else on the event loop has a turn."""
SEAL_DELAY_S: Final = 0.004
"""After a batch the next one waits so long for more transactions. A first one is sealed at once."""
SEAL_SHARE: Final = 0.4
SEAL_DELAY_S_MAX: Final = 0.1
"""Under load it waits for that share of what the last commit took, up to so long: it would wait for its block anyway,
and a batch costs every validator as much as three transactions."""
SEALS_AT_ONCE_MAX: Final = 8
"""Of our own batches: sealing hashes up to a megabyte on the event loop."""

_log = structlog.get_logger("consilium.driver")


class Driver:
    """See the module. `on_commit` is called on the event loop after each commit."""

    def __init__(
        self,
        *,
        replica: Replica,
        executor: Executor,
        mempool: Mempool,
        keeper: Keeper,
        outlet: Outlet,
        clock: Clock,
        inbox: Inbox,
        synchroniser: Follower,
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
        """Views that this node has demanded: each counts once, however often it is said again."""

    # What others may call, on the event loop

    def work_arrived(self) -> None:
        """Transactions were admitted: seal them soon."""
        if self._sealing is None:
            loop = asyncio.get_running_loop()
            delay_s = max(self._seal_delay_s, min(SEAL_DELAY_S_MAX, SEAL_SHARE * self._commit_took_s))
            self._sealing = loop.call_at(max(loop.time(), self._sealed_s + delay_s), self._seal)

    def batch_arrived(self) -> None:
        """A batch was added to the mempool: a proposal may have waited for it."""
        self._tell_work()
        self._batch_fetcher.arrived()

    def tick(self) -> None:
        """About once a second: drop what expired, offer again what peers may have missed, notice censorship."""
        self._mempool.forget_expired(self._executor.context.parent.time_ms)
        for batch in self._mempool.overdue():
            self._outlet.broadcast(Kind.BATCH, batch.raw, Lane.BULK)
        self._look_for_censorship()
        if self._mempool.pending_count:
            self.work_arrived()
        self._tell_work()

    # The loop

    async def run(self) -> None:
        """Until cancelled, or until this node contradicts itself (InvariantBroken)."""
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
        """Until cancelled: take part in nothing, while the node goes on answering from what it has."""
        _log.critical("rules.stands_still", height=self._executor.context.height, missing=missing.detail)
        self._rest()
        while True:
            await self._inbox.next()

    def _rest(self) -> None:
        """Nothing is started any more."""
        for kind in list(self._timers):
            self._cancel_timer(kind)
        for waiting in (self._sealing, self._building):
            if waiting is not None:
                waiting.cancel()
        self._batch_fetcher.clear()
        self._lagging_peers.cancel()

    def _end(self) -> None:
        """Nobody waits for what will not come."""
        self._rest()
        self._inbox.close()

    async def _step(self, item: Input) -> None:
        await self._perform(self._replica.step(item, self._clock()))

    async def _perform(self, effects: Iterable[Effect]) -> None:
        """In order, but for a decision, which is committed last: committing opens the next height and sets its timers,
        and what stands behind the decision cancels the timers of the height that it ends."""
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
            self._proposal_delay.wait_s(loop.time(), self._mempool.transaction_count) if view == 0 else 0.0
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
