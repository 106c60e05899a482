"""Notify callers that are waiting for a transaction or for the next block, as soon as a block is durable.

Each callback is called once, with the transaction's outcome or the code that explains why it can no longer be
included. The registry is bounded, and unawaited transactions cost nothing. Use it from one event loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from consilium.client.rpc.results import Committed
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import LEAF_BYTES_MAX, POSTPONED, ReceiptLeaf
from consilium.node.consensus.executor import Commit
from consilium.node.rpc.dispatch import (
    BUSY_RETRY_MS,
)
from consilium.runtime.cache import BoundedCache
from consilium.runtime.retry import RetryLater

WAITING_MAX: Final = 40_000
"""The limit of transactions awaited at once."""
REJECTION_MESSAGES_MAX: Final = 1_024
"""The number of recent rejection messages that are kept. Clients read them immediately or never."""
NEVER_MS: Final = 2**63

OutcomeCallback = Callable[[bytes, Committed | str], None]


class _Waiter:
    """The callbacks that wait for one transaction. `until` is the transaction's expiry, or None if it is unknown."""

    __slots__ = ("takers", "until")

    def __init__(self, until: int | None) -> None:
        self.until = until
        self.takers: list[OutcomeCallback] = []


class CommitWaiters:
    """The registry of callbacks waiting for transactions to commit."""

    def __init__(self) -> None:
        self._entries: dict[bytes, _Waiter] = {}
        self._expires_ms = NEVER_MS
        """The earliest expiry of any awaited transaction, in block time."""
        self.next_block = asyncio.Event()
        """Set at the next block or at shutdown. Each block has a new event, so get it before reading the chain."""
        self.closed: str | None = None
        """The error code for new callers after shutdown."""
        self._rejection_messages: BoundedCache[bytes, str] = BoundedCache(REJECTION_MESSAGES_MAX)

    def __len__(self) -> int:
        return len(self._entries)

    def add(self, transaction_id: bytes, valid_until: int | None, callback: OutcomeCallback) -> None:
        """Register `callback` for a transaction's outcome. Raises Refused `rpc.busy`, or the code passed to `close`."""
        if self.closed is not None:
            raise Refused(self.closed)
        waiter = self._entries.get(transaction_id)
        if waiter is None:
            if len(self._entries) >= WAITING_MAX:
                raise RetryLater("rpc.busy", "too many clients are awaiting commits", BUSY_RETRY_MS)
            waiter = self._entries[transaction_id] = _Waiter(valid_until)
            self._expires_ms = min(self._expires_ms, valid_until or NEVER_MS)
        waiter.takers.append(callback)

    def drop(self, transaction_id: bytes, callback: OutcomeCallback) -> None:
        """Unregister a callback, if it has not been called yet."""
        waiter = self._entries.get(transaction_id)
        if waiter is not None and callback in waiter.takers:
            waiter.takers.remove(callback)
            if not waiter.takers:
                del self._entries[transaction_id]

    def rejection_message(self, transaction_id: bytes) -> str:
        """Return the contract's error message for a recently rejected transaction."""
        return self._rejection_messages.get(transaction_id, "")

    def committed(self, commit: Commit) -> None:
        """Notify the waiters of transactions that this block decided or that expired by its time."""
        self._wake()
        self._rejection_messages.update(
            (transaction_id, refusal.detail) for transaction_id, refusal in commit.outcome.refusals
        )
        waiters = self._entries
        if not waiters:
            return
        height, time_ms, outcome = commit.block.height, commit.block.header.time_ms, commit.outcome
        for index, (transaction, raw) in enumerate(zip(outcome.transactions, outcome.leaves, strict=True)):
            if transaction.id in waiters:
                leaf = codec.decode(raw, ReceiptLeaf, LEAF_BYTES_MAX)
                committed_transaction = Committed(
                    transaction.id,
                    height,
                    index,
                    time_ms,
                    leaf,
                    False,
                    self.rejection_message(transaction.id),
                )
                self._notify(transaction.id, committed_transaction)
        for skipped_id, code in outcome.skipped:
            if code not in ("transaction.duplicate", POSTPONED):
                self._notify(skipped_id, code)
        if time_ms >= self._expires_ms:
            for transaction_id, waiter in list(waiters.items()):
                if waiter.until is not None and waiter.until <= time_ms:
                    self._notify(transaction_id, "transaction.expired")
            self._expires_ms = min(
                (waiter.until or NEVER_MS for waiter in waiters.values()), default=NEVER_MS
            )

    def close(self, code: str) -> None:
        """Fail all current and future waiters with this code."""
        self.closed = code
        self._wake()
        for transaction_id in list(self._entries):
            self._notify(transaction_id, code)

    def _wake(self) -> None:
        block_event, self.next_block = self.next_block, asyncio.Event()
        block_event.set()

    def _notify(self, transaction_id: bytes, outcome: Committed | str) -> None:
        waiter = self._entries.pop(transaction_id, None)
        if waiter is not None:
            for callback in waiter.takers:
                callback(transaction_id, outcome)


class OutcomeCollector:
    """Collects the outcomes of several transactions.

    `done` is set once none is `missing`; `included_by_id` holds those committed.
    """

    __slots__ = ("done", "included_by_id", "missing")

    def __init__(self) -> None:
        self.missing: dict[bytes, None] = {}
        self.included_by_id: dict[bytes, Committed] = {}
        self.done = asyncio.Event()

    def take(self, transaction_id: bytes, outcome: Committed | str) -> None:
        """Record that a transaction was committed or never will be."""
        self.missing.pop(transaction_id, None)
        if isinstance(outcome, Committed):
            self.included_by_id[transaction_id] = outcome
        if not self.missing:
            self.done.set()
