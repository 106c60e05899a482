"""Admit client transactions to the mempool and track them until their outcome is known.

Transactions that do not fit are rejected before any work is done, and signatures are verified off the event loop.
Commits wake waiting callers as soon as the block is durable.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
from collections import OrderedDict
from collections.abc import Sequence
from typing import Final

from consilium.client.rpc.results import Committed, Submission
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import LEAF_BYTES_MAX, ReceiptLeaf
from consilium.ledger.transaction import Transaction, Verified
from consilium.node.consensus.driver import Driver
from consilium.node.consensus.executor import Commit, Executor
from consilium.node.mempool.pool import Mempool
from consilium.node.mempool.signatures import Checker
from consilium.node.metrics.registry import Metrics
from consilium.node.rpc.api import SubmitOutcome
from consilium.node.rpc.blocked_guardians import refuse_blocked_erasure
from consilium.node.rpc.commit_waiters import CommitWaiters, OutcomeCollector, Taker
from consilium.node.rpc.latency import Latency
from consilium.storage.chain import ChainStore, Place

ADMITTED_MAX: Final = 4_096
"""The number of recent transactions whose expiry is remembered after the pool drops them, because clients ask shortly
after submitting.
"""


class Submissions:
    """Implements `node.services.submitter.TransactionAdmission` for clients and the node itself. Use it from
    one event loop."""

    def __init__(
        self,
        *,
        executor: Executor,
        mempool: Mempool,
        driver: Driver,
        checker: Checker,
        waiters: CommitWaiters,
        metrics: Metrics,
    ) -> None:
        self._executor = executor
        self._store: ChainStore = executor.store
        self._mempool = mempool
        self._driver = driver
        self._checker = checker
        self._waiters = waiters
        self._refused = metrics.refused
        self._latency = Latency(metrics.commit_latency)
        self._checking = 0
        """The number of transactions being verified, for which mempool space is reserved."""
        self._admitted: OrderedDict[bytes, int] = OrderedDict()
        """The `valid_until` of recently admitted transactions."""

    def committed(self, commit: Commit) -> None:
        """Notify the callers that are waiting for this block's transactions."""
        self._waiters.committed(commit)
        self._latency.committed([transaction.id for transaction in commit.outcome.transactions])

    async def submit(self, transactions: Sequence[bytes]) -> list[Submission]:
        """See `NodeApi.submit`."""
        # Reject the overflow before verifying it, so that a flood cannot slow down other clients.
        room = max(0, self._mempool.room - self._checking)
        taken = list(transactions[:room])
        self._checking += len(taken)
        try:
            verified = await self._checker.transactions(taken, self._store.chain_id)
        finally:
            self._checking -= len(taken)
        answers = [self._admit(one) for one in verified]
        if beyond := len(transactions) - len(taken):
            answers += [
                self._turned_away(None, Refused("mempool.full", "the transaction was not processed"), beyond)
            ] * beyond
        if admitted := [answer.id for answer in answers if answer.code is None and answer.id is not None]:
            self._latency.admitted(*admitted)
            self._driver.work_arrived()
        return answers

    def _admit(self, verified: Verified[Transaction] | Refused) -> Submission:
        identifier = None if isinstance(verified, Refused) else verified.id
        try:
            if isinstance(verified, Refused):
                raise verified
            if verified.id in self._executor.seen:
                raise Refused("transaction.duplicate", "the transaction is in the chain already")
            self._executor.refuse_unauthorised(verified)
            refuse_blocked_erasure(verified.value, self._store.state, self._store.tip.time_ms)
            self._mempool.admit(verified, self._store.tip.time_ms)
        except Refused as refusal:
            return self._turned_away(identifier, refusal)
        self._admitted[verified.id] = verified.value.valid_until
        if len(self._admitted) > ADMITTED_MAX:
            self._admitted.popitem(last=False)
        return Submission(identifier, None, "")

    def _turned_away(self, identifier: bytes | None, refusal: Refused, count: int = 1) -> Submission:
        self._refused(refusal.code, count)
        retry = self._mempool.retry_after_ms if refusal.code == "mempool.full" else None
        return Submission(identifier, refusal.code, refusal.detail or refusal.entry.cause, retry)

    async def wait(self, transaction: bytes, timeout_s: float, certified: bool) -> Committed:
        """See `NodeApi.wait`."""
        try:
            async with asyncio.timeout(timeout_s):
                found = await self._decided(transaction)
                while certified and self._store.tip.height <= found.height:
                    if self._waiters.closed is not None:
                        raise Refused(self._waiters.closed)
                    await self._waiters.next_block.wait()
        except TimeoutError:
            raise Refused("rpc.timeout", f"transaction {transaction.hex()} within {timeout_s:g} s") from None
        return dataclasses.replace(found, certified=self._store.tip.height > found.height)

    async def settle(self, transactions: Sequence[bytes], timeout_s: float) -> list[SubmitOutcome]:
        """See `NodeApi.settle`."""
        gathering = OutcomeCollector()
        take = gathering.take  # Bind the method once, so that it can be identified for removal.
        answers = await self.submit(transactions)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._gather(answers, gathering, take)
        for identifier in gathering.missing:
            self._waiters.drop(identifier, take)
        return [
            SubmitOutcome(one, gathering.found.get(one.id) if one.id is not None else None) for one in answers
        ]

    async def _gather(self, answers: Sequence[Submission], gathering: OutcomeCollector, take: Taker) -> None:
        # There is no await between admission and this loop, so no commit can be missed.
        for answer in answers:
            if answer.id is not None and answer.code is None:
                gathering.missing[answer.id] = None
                self._waiters.add(answer.id, self._mempool.valid_until(answer.id), take)
        for answer in answers:
            if answer.id is not None and answer.code == "transaction.duplicate":
                with contextlib.suppress(Refused):
                    gathering.found[answer.id] = await self._decided(answer.id)
        if gathering.missing:
            await gathering.done.wait()

    async def _decided(self, transaction: bytes) -> Committed:
        """Wait for and return a transaction's outcome. Raises Refused if it can no longer be included."""
        decided: asyncio.Future[Committed | str] = asyncio.get_running_loop().create_future()

        def take(_: bytes, became: Committed | str) -> None:
            if not decided.done():
                decided.set_result(became)

        valid_until = self._mempool.valid_until(transaction) or self._admitted.get(transaction)
        self._waiters.add(transaction, valid_until, take)
        is_over = valid_until is not None and valid_until <= self._store.tip.time_ms
        try:
            # The pool may still hold a transaction that another batch included, so check the chain first.
            if is_over or transaction in self._executor.seen or not self._mempool.knows(transaction):
                # Look it up after registering the callback, so that a commit in between is not missed.
                place = await asyncio.to_thread(self._store.place_of, transaction)
                if place is not None:
                    return await asyncio.to_thread(self._committed_at, transaction, place)
            if is_over:  # No later commit would report the expiry.
                raise Refused("transaction.expired", transaction.hex())
            became = await decided
        finally:
            self._waiters.drop(transaction, take)
        if isinstance(became, str):
            raise Refused(became, transaction.hex())
        return became

    async def transaction(self, transaction: bytes) -> Committed:
        """See `NodeApi.transaction`."""
        place = await asyncio.to_thread(self._store.place_of, transaction)
        if place is None:
            unknown = "chain.before_snapshot" if self._store.base else "transaction.unknown"
            raise Refused(unknown, transaction.hex())
        return await asyncio.to_thread(self._committed_at, transaction, place)

    def _committed_at(self, transaction: bytes, place: Place) -> Committed:
        """Read a committed transaction's outcome. Blocks on disk I/O."""
        leaf = codec.decode(self._store.leaves(place.height)[place.index], ReceiptLeaf, LEAF_BYTES_MAX)
        header = self._store.header(place.height)
        certified = self._store.tip.height > place.height
        said = self._waiters.said(transaction)
        return Committed(transaction, place.height, place.index, header.time_ms, leaf, certified, said)
