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
from consilium.runtime.retry import RetryLater

WAITING_MAX: Final = 40_000
"""The limit of transactions awaited at once."""
SAID_MAX: Final = 1_024
"""The number of recent rejection messages that are kept. Clients read them immediately or never."""
NEVER_MS: Final = 2**63

Taker = Callable[[bytes, Committed | str], None]


class _Entry:
    """`until` is the end of the transaction's validity, None where it is not known here."""

    __slots__ = ("takers", "until")

    def __init__(self, until: int | None) -> None:
        self.until = until
        self.takers: list[Taker] = []


class CommitWaiters:
    """The registry of callbacks waiting for transactions to commit."""

    def __init__(self) -> None:
        self._entries: dict[bytes, _Entry] = {}
        self._expires_ms = NEVER_MS
        """The earliest expiry of any awaited transaction, in block time."""
        self.next_block = asyncio.Event()
        """Set at the next block or at shutdown. Each block has a new event, so get it before reading the chain."""
        self.closed: str | None = None
        """The error code for new callers after shutdown."""
        self._said: dict[bytes, str] = {}

    def __len__(self) -> int:
        return len(self._entries)

    def add(self, transaction: bytes, until: int | None, take: Taker) -> None:
        """Register `take` for a transaction's outcome. Raises Refused `rpc.busy`, or the code passed to `close`."""
        if self.closed is not None:
            raise Refused(self.closed)
        entry = self._entries.get(transaction)
        if entry is None:
            if len(self._entries) >= WAITING_MAX:
                raise RetryLater("rpc.busy", "too many clients wait for transactions", BUSY_RETRY_MS)
            entry = self._entries[transaction] = _Entry(until)
            self._expires_ms = min(self._expires_ms, until or NEVER_MS)
        entry.takers.append(take)

    def drop(self, transaction: bytes, take: Taker) -> None:
        """Unregister a callback, if it has not been called yet."""
        entry = self._entries.get(transaction)
        if entry is not None and take in entry.takers:
            entry.takers.remove(take)
            if not entry.takers:
                del self._entries[transaction]

    def said(self, transaction: bytes) -> str:
        """Return the contract's error message for a recently rejected transaction."""
        return self._said.get(transaction, "")

    def committed(self, commit: Commit) -> None:
        """Notify the waiters of transactions that this block decided or that expired by its time."""
        self._wake()
        self._said.update((refused, refusal.detail) for refused, refusal in commit.outcome.refusals)
        while len(self._said) > SAID_MAX:
            del self._said[next(iter(self._said))]
        entries = self._entries
        if not entries:
            return
        height, time_ms, outcome = commit.block.height, commit.block.header.time_ms, commit.outcome
        for index, (transaction, raw) in enumerate(zip(outcome.transactions, outcome.leaves, strict=True)):
            if transaction.id in entries:
                leaf = codec.decode(raw, ReceiptLeaf, LEAF_BYTES_MAX)
                found = Committed(
                    transaction.id, height, index, time_ms, leaf, False, self.said(transaction.id)
                )
                self._tell(transaction.id, found)
        for skipped, code in outcome.skipped:
            if code not in ("transaction.duplicate", POSTPONED):
                self._tell(skipped, code)
        if time_ms >= self._expires_ms:
            for identifier, entry in list(entries.items()):
                if entry.until is not None and entry.until <= time_ms:
                    self._tell(identifier, "transaction.expired")
            self._expires_ms = min((entry.until or NEVER_MS for entry in entries.values()), default=NEVER_MS)

    def close(self, code: str) -> None:
        """Fail all current and future waiters with this code."""
        self.closed = code
        self._wake()
        for identifier in list(self._entries):
            self._tell(identifier, code)

    def _wake(self) -> None:
        came, self.next_block = self.next_block, asyncio.Event()
        came.set()

    def _tell(self, transaction: bytes, became: Committed | str) -> None:
        entry = self._entries.pop(transaction, None)
        if entry is not None:
            for take in entry.takers:
                take(transaction, became)


class OutcomeCollector:
    """Collects the outcomes of several transactions.

    `done` is set once none is `missing`; `found` holds those committed.
    """

    __slots__ = ("done", "found", "missing")

    def __init__(self) -> None:
        self.missing: dict[bytes, None] = {}
        self.found: dict[bytes, Committed] = {}
        self.done = asyncio.Event()

    def take(self, transaction: bytes, became: Committed | str) -> None:
        """Record that a transaction was committed or never will be."""
        self.missing.pop(transaction, None)
        if isinstance(became, Committed):
            self.found[transaction] = became
        if not self.missing:
            self.done.set()
