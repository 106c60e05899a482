"""Keep the restrictions that clients submit while the ledger is unavailable, until the ledger has them.

A signed transaction expires within ten minutes, and the mempool does not survive a restart. The node therefore stores
a transaction that only restricts, if it is cut off or the transaction is slow. It loads the database's libraries only
if the institution has a database, or a restriction must be stored.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from consilium.appkit import plugins
from consilium.client.pending_restrictions import EnforcedRestrictions, RestrictionCache, binds
from consilium.client.wallet import Wallet
from consilium.contracts.access.access import DECISIONS, AccessRequest, operation_bytes
from consilium.contracts.records.records import COMPARTMENTS, RECORDS
from consilium.database.lazy import LazyDatabase
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX, Operation, Transaction, Verified
from consilium.node.services.restrictions import signed
from consilium.node.services.submitter import TransactionTracking
from consilium.runtime.cache import BoundedCache
from consilium.runtime.clock import monotonic_s
from consilium.runtime.jobs import Periodic, despite_failures
from consilium.runtime.periodic import Pause
from consilium.runtime.threads import Bulkhead
from consilium.storage.chain import ChainStore

if TYPE_CHECKING:
    from consilium.node.services.restrictions.resubmission import Resubmission

JOB: Final = "pending restrictions"
SLOW_S: Final = 3.0
BUSY_S: Final = 1.0
IDLE_S: Final = 10.0
WATCHED_MAX: Final = 4_096


class PendingRestrictions:
    """The node's part of `database.pending_restrictions`. Use it from one event loop."""

    def __init__(
        self,
        *,
        wallet: Wallet,
        chain: ChainStore,
        database: LazyDatabase,
        submissions: TransactionTracking,
        is_cut_off: Callable[[], bool],
        notify: Callable[[bytes], None],
        clock_ms: Callable[[], int],
    ) -> None:
        self._wallet, self._chain, self._database = wallet, chain, database
        self._submissions, self._is_cut_off = submissions, is_cut_off
        self._notify, self._clock_ms = notify, clock_ms
        self._watched: BoundedCache[bytes, tuple[Verified[Transaction], float]] = BoundedCache(WATCHED_MAX)
        """The admitted restrictions that are neither committed nor stored, each with the time of its admission."""
        self._stored_ids: BoundedCache[bytes, None] = BoundedCache(WATCHED_MAX)
        self._has_work, self._is_busy = asyncio.Event(), True
        queries = Bulkhead("restrictions", "rpc.busy")
        self.cache: Final = RestrictionCache(lambda: queries.run(self._load))

    def watch(self, transaction: Verified[Transaction]) -> None:
        """Note an admitted transaction if it only restricts."""
        if transaction.id in self._stored_ids or not (bodies := signed.bodies_of(transaction.value)):
            return
        if all(signed.only_restricts(body, self._chain.state) for body in bodies):
            self._watched[transaction.id] = transaction, monotonic_s()
            self._has_work.set()

    def is_pending(self, transaction_id: bytes) -> bool:
        """Return whether a transaction is stored, and will wait until the node has a quorum again."""
        return transaction_id in self._stored_ids and self._is_cut_off()

    async def check_read(self, reader: bytes, patient: bytes, purpose: str) -> None:
        """Raise Refused `identity.suspended` or `readings.denied` if a pending restriction forbids a read."""
        restrictions, now_ms = await self.cache.current(), self._clock_ms()
        if reader in restrictions.suspended:
            raise Refused("identity.suspended", reader.hex())
        if restrictions.is_blocked(reader, patient, purpose, now_ms) and binds(
            reader, patient, purpose, now_ms, self._chain.state
        ):
            raise Refused("readings.denied", patient.hex())

    async def check_request(self, sender: bytes, operation: Operation) -> None:
        """Check an `access.request` like a read, because the ledger would still allow it."""
        if (await self.cache.current()).by_account:
            request = codec.decode(operation.body, AccessRequest, OPERATION_BODY_BYTES_MAX)
            for patient in _patients_in(request, self._chain.state):
                await self.check_read(sender, patient, request.purpose)

    async def check_release(self, transaction_id: bytes, operation_index: int) -> None:
        """Raise Refused `readings.denied` if a pending restriction forbids what the ledger has allowed any reader."""
        if not (by_account := (await self.cache.current()).by_account):
            return
        state, now_ms = self._chain.state, self._clock_ms()
        decision = DECISIONS.get(state, transaction_id, operation_bytes(operation_index))
        if decision is not None and any(
            signed.withholds(restriction, decision, verdict, now_ms, state)
            for verdict in decision.verdicts
            for restriction in by_account.get(verdict.patient or b"", ())
        ):
            raise Refused("readings.denied", "the patient's restriction has not reached the ledger yet")

    def job(self) -> Periodic:
        """Declare the job that stores and submits the restrictions."""
        return Periodic(JOB, BUSY_S, self._round, wait_first=False)

    async def _round(self) -> Pause:
        with suppress(TimeoutError):
            async with asyncio.timeout(BUSY_S if self._is_busy else IDLE_S):
                await self._has_work.wait()
        self._has_work.clear()
        self._is_busy, is_cut_off = True, self._is_cut_off()
        await despite_failures(
            partial(self._store, transaction)
            for transaction, admitted_s in list(self._watched.values())
            if is_cut_off or monotonic_s() >= admitted_s + SLOW_S
        )
        await self.cache.current()  # The cache must be ready if the database fails.
        if not is_cut_off:
            has_rows = await asyncio.to_thread(self._has_rows)
            is_waiting = has_rows and await (await asyncio.to_thread(self._resubmission)).run_once()
            self._is_busy = is_waiting or bool(self._watched)
        return Pause(0)

    def _has_rows(self) -> bool:
        """Return whether a restriction is stored. `Resubmission` imports the review queue, which takes long."""
        if not self._database.was_created:
            return False
        from consilium.database import pending_restrictions

        return pending_restrictions.has_rows_of_node(self._database())

    async def _store(self, transaction: Verified[Transaction]) -> None:
        def store() -> bool:
            state, tip = self._chain.state, self._chain.tip
            if self._chain.place_of(transaction.id) is not None:
                return False
            contracts, time_ms = plugins.rulebook().at(state, tip.time_ms), max(tip.time_ms, self._clock_ms())
            is_valid = signed.would_succeed(transaction, contracts, state, tip.height + 1, time_ms)
            return is_valid and self._resubmission().store(transaction)

        if await asyncio.to_thread(store):
            await self.cache.current(refresh=True)
            self._stored_ids[transaction.id] = None
        self._watched.pop(transaction.id, None)

    def _resubmission(self) -> Resubmission:
        from consilium.node.services.restrictions.resubmission import Resubmission

        return Resubmission(
            self._wallet, self._chain, self._database(), self._submissions, self._notify, self._clock_ms
        )

    def _load(self) -> EnforcedRestrictions:
        if not self._database.was_created:
            return EnforcedRestrictions()
        from consilium.database import pending_restrictions

        return pending_restrictions.enforced(self._database())


def _patients_in(request: AccessRequest, state: StateReader) -> set[bytes]:
    named_records = filter(None, (RECORDS.get(state, record_id) for record_id in request.records or ()))
    compartment_ids = {*(request.compartments or ()), *(record.compartment for record in named_records)}
    compartments = (COMPARTMENTS.get(state, compartment_id) for compartment_id in compartment_ids)
    return {compartment.patient for compartment in compartments if compartment is not None}
