"""The transaction outbox, which gives an operation exactly one effect despite crashes, lost responses and failovers.

The outbox saves a signed transaction and its private data before it submits the transaction. The entry stays in the
store until the outcome is certain and the caller has finished its follow-up work. Resubmitting is idempotent, because
the ledger executes a signed transaction at most once.

    outbox = Outbox(session, store)
    if entry is None or await outbox.resume(entry) is None:  # `entry` is what an earlier run left in the store
        await outbox.submit(operations, lambda raw: Entry(raw, encrypted))
    await deliver(session, (), kind, place, encrypted)
    await outbox.complete()
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, Literal, Protocol

from consilium.client import private_data
from consilium.client.rpc import Committed, RpcClient
from consilium.client.session import Keep, NotAdmitted, RefusedByLedger, Session
from consilium.contracts.kernel.private_data_kinds import LetterKind
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Operation, Transaction, Verified, verify_transaction

__all__ = ["Entry", "Outbox", "OutboxStore", "Outcome", "deliver"]

Outcome = Literal["committed", "rejected", "expired"]
"""A final outcome. A rejected or expired transaction has had no effect and never will."""

_NEVER_ADMITTED: Final = (
    "codec.",
    "transaction.bad_signature",
    "transaction.too_heavy",
    "transaction.wrong_chain",
)
"""Prefixes of the admission errors that depend only on the transaction itself. Every node would return the same error.
"""


class Entry(Protocol):
    """An outbox entry. Its owner chooses the format, and adds the private data that the transaction refers to."""

    @property
    def transaction(self) -> bytes:
        """The signed transaction."""


class OutboxStore[E: Entry](Protocol):
    """Durable storage for outbox entries. Its owner reads pending entries back and passes them to `Outbox.resume`."""

    async def save(self, entry: E, /) -> None:
        """Store the entry durably. A batching session may call this again, to replace a rejected transaction."""

    async def settle(self, entry: E, outcome: Outcome, /) -> None:
        """Remove the entry, and confirm or undo the local changes that depend on it. This must be idempotent."""


class Outbox[E: Entry]:
    """Tracks one transaction at a time, from signing to its final outcome.

    Args:
        session: The session that signs and submits.
        store: Where entries are stored. A function is only called to save entries, and its owner removes them.

    Attributes:
        pending: The entry that is not settled yet. If it is set after an error, the transaction may have committed:
            the caller must resume the entry and must not repeat the operation.
    """

    def __init__(
        self, session: Session, store: OutboxStore[E] | Callable[[E], Awaitable[None]] | None = None
    ) -> None:
        self._session = session
        self._store = store
        self.pending: E | None = None

    async def submit(self, operations: Sequence[Operation], make_entry: Callable[[bytes], E]) -> Committed:
        """Sign the operations, save `make_entry(signed transaction)`, submit, and wait until the commit is certified.

        Call `complete` afterwards. Raises as `Session.submit` does.
        """
        return await self.run(
            lambda keep: self._session.submit(operations, certified=True, keep=keep), make_entry
        )

    async def run[T](self, call: Callable[[Keep], Awaitable[T]], make_entry: Callable[[bytes], E]) -> T:
        """Call an SDK function that takes a `keep=` callback, and save its signed transaction as `submit` does.

        The saved transaction must be the last one that the function submits.
        """

        async def keep(signed_transaction: Verified[Transaction]) -> None:
            entry = make_entry(signed_transaction.raw)
            if self._store is not None:
                await (self._store if callable(self._store) else self._store.save)(entry)
            self.pending = entry

        try:
            return await call(keep)
        except Refused as error:
            if self._is_rejection(error):
                await self._settle("rejected")
            raise

    async def resubmit(self, entry: E) -> Committed:
        """Submit a saved entry again, and wait until the commit is certified. Call `complete` afterwards.

        Raises:
            Refused: The entry is settled after `RefusedByLedger` and `transaction.expired`. After any other error the
                outcome is unknown, and the entry stays pending. That includes `transaction.wrong_chain`: the caller may
                have connected to the wrong network, and the entry may hold the only copy of its private data.
        """
        self.pending = entry
        try:
            signed_transaction = verify_transaction(entry.transaction, self._session.chain_id)
            return await self._session.submit_again(signed_transaction, certified=True)
        except Refused as error:
            if isinstance(error, RefusedByLedger):
                await self._settle("rejected")
            elif error.code == "transaction.expired":  # `submit_again` has checked that no block contains it.
                await self._settle("expired")
            raise

    async def resume(self, entry: E) -> Committed | None:
        """Resubmit a saved entry.

        Return None if its transaction was rejected or has expired, so that a retry is safe.
        """
        try:
            return await self.resubmit(entry)
        except Refused:
            if self.pending is not None:
                raise
            return None

    async def complete(self) -> None:
        """Settle the entry as committed. Deliver the private data first, so that a crash cannot lose it."""
        await self._settle("committed")

    async def _settle(self, outcome: Outcome) -> None:
        if self.pending is not None and self._store is not None and not callable(self._store):
            await self._store.settle(self.pending, outcome)
        self.pending = None

    def _is_rejection(self, error: Refused) -> bool:
        """Return whether an error of the first submission proves that the transaction will never take effect.

        Most admission errors prove nothing: the client may have failed over from a node that had admitted the
        transaction to one that is full, lags, or has already passed the expiry time.
        """
        if not isinstance(error, NotAdmitted):
            return isinstance(error, RefusedByLedger)
        if error.code.startswith("identity."):
            return len(self._session.rpc.urls) == 1
        return error.code.startswith(_NEVER_ADMITTED)


async def deliver(
    session: Session, others: Sequence[RpcClient], kind: LetterKind, place: bytes, encrypted: bytes
) -> bool:
    """Send the private data of a committed transaction to the nodes, as `private_data.leave` does.

    Returns False if the state object no longer refers to this data, because a later transaction replaced or removed it.
    """
    try:
        await private_data.leave(session, others, kind, place, encrypted)
    except Refused as error:
        if error.code != "letters.not_named":
            raise
        return False
    return True
