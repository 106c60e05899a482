"""Admit client transactions to the mempool and track them until their outcome is known.

Transactions that do not fit are rejected before any work is done, and signatures are verified off the event loop.
Commits wake waiting callers as soon as the block is durable.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
from collections.abc import Awaitable, Callable, Sequence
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
from consilium.node.rpc.commit_waiters import CommitWaiters, OutcomeCallback, OutcomeCollector
from consilium.node.rpc.latency import Latency
from consilium.runtime.cache import BoundedCache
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
        self._count_refused = metrics.refused
        self._latency = Latency(metrics.commit_latency)
        self.require_roles: Callable[[Transaction], Awaitable[None]] | None = None
        """Raises Refused if the sender's roles do not allow a transaction. It never judges a peer's batch."""
        self.refuse_erased: Callable[[Verified[Transaction]], None] = lambda transaction: None
        """Raises Refused if a transaction writes into an account whose erasure the ledger has lost."""
        self.on_admitted: Callable[[Verified[Transaction]], None] = lambda transaction: None
        self.is_pending: Callable[[bytes], bool] = lambda transaction_id: False
        """Returns whether a transaction is a stored restriction that waits for a quorum."""
        self._checking = 0
        """The number of transactions being verified, for which mempool space is reserved."""
        self._admitted: BoundedCache[bytes, int] = BoundedCache(ADMITTED_MAX)
        """The `valid_until` of recently admitted transactions."""

    def committed(self, commit: Commit) -> None:
        """Notify the callers that are waiting for this block's transactions."""
        self._waiters.committed(commit)
        self._latency.committed([transaction.id for transaction in commit.outcome.transactions])

    async def submit(self, transactions: Sequence[bytes]) -> list[Submission]:
        """See `NodeApi.submit`."""
        # Reject the overflow before verifying it, so that a flood cannot slow down other clients.
        free_slots = max(0, self._mempool.room - self._checking)
        accepted_transactions = list(transactions[:free_slots])
        self._checking += len(accepted_transactions)
        try:
            verifications = await self._checker.transactions(accepted_transactions, self._store.chain_id)
            role_refusals = [await self._role_refusal(verification) for verification in verifications]
        finally:
            self._checking -= len(accepted_transactions)
        submissions = list(map(self._admit, verifications, role_refusals, strict=True))
        if overflow_count := len(transactions) - len(accepted_transactions):
            submissions += [
                self._reject(
                    None, Refused("mempool.full", "the transaction was not processed"), overflow_count
                )
            ] * overflow_count
        if admitted_ids := [
            submission.id
            for submission in submissions
            if submission.code is None and submission.id is not None
        ]:
            self._latency.admitted(*admitted_ids)
            self._driver.work_arrived()
        return submissions

    async def _role_refusal(self, verification: Verified[Transaction] | Refused) -> Refused | None:
        """Return the refusal if the sender's roles do not allow a transaction."""
        if self.require_roles is not None and not isinstance(verification, Refused):
            try:
                await self.require_roles(verification.value)
            except Refused as refusal:
                return refusal
        return None

    def _admit(
        self, verification: Verified[Transaction] | Refused, role_refusal: Refused | None = None
    ) -> Submission:
        transaction_id = None if isinstance(verification, Refused) else verification.id
        try:
            if isinstance(verification, Refused):
                raise verification
            if verification.id in self._executor.seen:
                raise Refused("transaction.duplicate", "the transaction is in the chain already")
            self._executor.refuse_unauthorised(verification)
            if role_refusal is not None:
                raise role_refusal
            refuse_blocked_erasure(verification.value, self._store.state, self._store.tip.time_ms)
            self.refuse_erased(verification)
            self._mempool.admit(verification, self._store.tip.time_ms)
        except Refused as refusal:
            return self._reject(transaction_id, refusal)
        self._admitted[verification.id] = verification.value.valid_until
        self.on_admitted(verification)
        return Submission(transaction_id, None, "")

    def _reject(self, transaction_id: bytes | None, refusal: Refused, count: int = 1) -> Submission:
        self._count_refused(refusal.code, count)
        retry_after_ms = self._mempool.retry_after_ms if refusal.code == "mempool.full" else None
        is_pending = transaction_id is not None and self.is_pending(transaction_id)
        detail = refusal.detail or refusal.entry.cause
        return Submission(transaction_id, refusal.code, detail, retry_after_ms, is_pending)

    def is_in_mempool(self, transaction_id: bytes) -> bool:
        """Return whether a transaction is waiting for a block."""
        return self._mempool.knows(transaction_id)

    async def wait(self, transaction: bytes, timeout_s: float, certified: bool) -> Committed:
        """See `NodeApi.wait`."""
        try:
            async with asyncio.timeout(timeout_s):
                committed_transaction = await self._wait_for_outcome(transaction)
                while certified and self._store.tip.height <= committed_transaction.height:
                    if self._waiters.closed is not None:
                        raise Refused(self._waiters.closed)
                    await self._waiters.next_block.wait()
        except TimeoutError:
            raise Refused("rpc.timeout", f"transaction {transaction.hex()} within {timeout_s:g} s") from None
        return dataclasses.replace(
            committed_transaction, certified=self._store.tip.height > committed_transaction.height
        )

    async def settle(self, transactions: Sequence[bytes], timeout_s: float) -> list[SubmitOutcome]:
        """See `NodeApi.settle`."""
        collector = OutcomeCollector()
        callback = collector.take  # Bind the method once, so that it can be identified for removal.
        submissions = await self.submit(transactions)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._gather(submissions, collector, callback)
        for transaction_id in collector.missing:
            self._waiters.drop(transaction_id, callback)
        return [
            SubmitOutcome(
                submission, collector.included_by_id.get(submission.id) if submission.id is not None else None
            )
            for submission in submissions
        ]

    async def _gather(
        self, submissions: Sequence[Submission], collector: OutcomeCollector, callback: OutcomeCallback
    ) -> None:
        # There is no await between admission and this loop, so no commit can be missed.
        for submission in submissions:
            if submission.id is not None and submission.code is None:
                collector.missing[submission.id] = None
                self._waiters.add(submission.id, self._mempool.valid_until(submission.id), callback)
        for submission in submissions:
            if submission.id is not None and submission.code == "transaction.duplicate":
                with contextlib.suppress(Refused):
                    collector.included_by_id[submission.id] = await self._wait_for_outcome(submission.id)
        if collector.missing:
            await collector.done.wait()

    async def _wait_for_outcome(self, transaction_id: bytes) -> Committed:
        """Wait for and return a transaction's outcome. Raises Refused if it can no longer be included."""
        outcome_future: asyncio.Future[Committed | str] = asyncio.get_running_loop().create_future()

        def on_outcome(_: bytes, outcome: Committed | str) -> None:
            if not outcome_future.done():
                outcome_future.set_result(outcome)

        valid_until = self._mempool.valid_until(transaction_id) or self._admitted.get(transaction_id)
        self._waiters.add(transaction_id, valid_until, on_outcome)
        is_expired = valid_until is not None and valid_until <= self._store.tip.time_ms
        try:
            # The pool may still hold a transaction that another batch included, so check the chain first.
            if is_expired or transaction_id in self._executor.seen or not self._mempool.knows(transaction_id):
                # Look it up after registering the callback, so that a commit in between is not missed.
                position = await asyncio.to_thread(self._store.place_of, transaction_id)
                if position is not None:
                    return await asyncio.to_thread(self._committed_at, transaction_id, position)
            if is_expired:  # No later commit would report the expiry.
                raise Refused("transaction.expired", transaction_id.hex())
            outcome = await outcome_future
        finally:
            self._waiters.drop(transaction_id, on_outcome)
        if isinstance(outcome, str):
            raise Refused(outcome, transaction_id.hex())
        return outcome

    async def transaction(self, transaction: bytes) -> Committed:
        """See `NodeApi.transaction`."""
        position = await asyncio.to_thread(self._store.place_of, transaction)
        if position is None:
            error_code = "chain.before_snapshot" if self._store.base else "transaction.unknown"
            raise Refused(error_code, transaction.hex())
        return await asyncio.to_thread(self._committed_at, transaction, position)

    def _committed_at(self, transaction_id: bytes, position: Place) -> Committed:
        """Read a committed transaction's outcome. Blocks on disk I/O."""
        leaf = codec.decode(self._store.leaves(position.height)[position.index], ReceiptLeaf, LEAF_BYTES_MAX)
        header = self._store.header(position.height)
        is_certified = self._store.tip.height > position.height
        rejection_message = self._waiters.rejection_message(transaction_id)
        return Committed(
            transaction_id,
            position.height,
            position.index,
            header.time_ms,
            leaf,
            is_certified,
            rejection_message,
        )
