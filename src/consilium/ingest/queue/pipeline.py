"""The ingestion pipeline: accepts batches and records them on the ledger in the background.

Concurrent batches share one disk commit. While a patient's records are in flight, further ones accumulate, so many
small batches need few transactions. Patients are recorded concurrently, and share database commits, requests to the
node and blocks.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import math
import secrets
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from itertools import accumulate
from typing import Final

import msgspec
import structlog

from consilium.client.rpc.quorum import NO_QUORUM, Quorum
from consilium.client.session import RefusedByLedger, Session
from consilium.database import PatientRef, errors as database_errors, queued_patients
from consilium.database.leases import RENEW_EVERY_S
from consilium.ingest.queue.api import (
    AcceptedBatch,
    AcceptedRecord,
    Companion,
    IngestionBatch,
    QueuedBatchStatus,
)
from consilium.ingest.queue.contents import Share, decode_share
from consilium.ingest.queue.held_parts import HeldParts
from consilium.ingest.queue.inbox import GROUP_PARTS_MAX, Group, Inbox, Row, State
from consilium.ingest.queue.recorder import SMALL_BYTES, QueueRecorder, RecordingProgress
from consilium.ingest.queue.splitter import BatchSplitter
from consilium.ingest.queue.withdrawals import RecordWithdrawer
from consilium.ledger.errors import Refused
from consilium.runtime import tracing
from consilium.runtime.batching import Batcher
from consilium.runtime.cache import BoundedCache
from consilium.runtime.clock import monotonic_s, wall_ms
from consilium.runtime.logging.throttle import LogThrottle
from consilium.runtime.periodic import Tolerance, periodically, until_next_round_s
from consilium.runtime.threads import own_threads
from consilium.runtime.transient_errors import is_outage, is_transient_error

CONCURRENT_PATIENTS_MAX: Final = 64
"""The number of patients whose records are submitted concurrently, unless the caller of `run` chooses another."""
PAUSE_PER_PART_S: Final = 0.02
PAUSE_MAX_S: Final = 1.0
"""The longest pause between rounds of the recording loop. The pause grows after a round with many batch parts, because
each round costs the network two blocks.
"""
COLLECT_STEP_S: Final = 0.25
COLLECT_STEPS_MAX: Final = 16
COLLECT_PARTS_MIN: Final = 10
"""If patients receive several writes in a round, the pause is extended in steps while each step brings this many new
parts. A patient's writes share one transaction, which costs several times as much as one more record in it.
"""
LARGE_AT_ONCE_MAX: Final = 8
"""The number of large or retried groups that are recorded concurrently, which bounds the memory."""
GATHERED_PATIENTS_MAX: Final = 64
"""The number of patients whose routine results fill a round, so that they wait no longer."""
STORED_AT_ONCE_MAX: Final = 256
POLL_INTERVAL_S: Final = 0.5
"""The polling interval for batches that another process has queued."""
TRY_AGAIN_MS: Final = 2_000
STALLED_FOR_S: Final = 5.0
"""How long the pipeline counts as stalled after a failure of the database. It retries sooner than that."""
SWEEP_EVERY_S: Final = 600.0
LOST_CHECK_TIMEOUT_S: Final = 2.0
"""How long the acknowledgement of a repeated batch waits for the node to say whether its records still exist."""
REQUEUES_MAX: Final = 8
"""How often one batch is queued again because its records were lost."""
HELD_WAIT_S: Final = 60.0
BATCH_BYTES: Final = 16
RECORDERS_MAX: Final = 1_000
_LOGGED_OUT: Final = frozenset(
    {"identity.key_not_authorised", "identity.session_over", "identity.suspended", "policy.denied"}
)
"""Errors that mean that the recording practitioner's session has ended. The node answers `policy.denied` if it knows
of a suspension or a logout that has not reached the ledger.
"""
_log: Final = structlog.get_logger("gateway")


StoredSessions = Callable[[bytes], Session | None]


def must_wait(refusal: Refused) -> bool:
    """Return whether a write stays in the queue after an error. Otherwise it moves to the review queue."""
    # A damaged database could not store a review item either.
    return is_transient_error(refusal) or refusal.code == "database.damaged"


class Recorders:
    """An LRU cache of practitioners' sessions, used to sign their records while they are logged in.

    `load_session` is a blocking function. It returns the session of a practitioner who wrote through another process.
    """

    def __init__(self, load_session: StoredSessions | None = None) -> None:
        self._load_session = load_session
        self._rejected_keys: deque[bytes] = deque(maxlen=RECORDERS_MAX)
        """The keys that the ledger has rejected, although they may still be stored."""
        self._sessions: BoundedCache[bytes, Session] = BoundedCache(RECORDERS_MAX)
        self._recent_sessions: BoundedCache[bytes, Session] = BoundedCache(RECORDERS_MAX)

    def note(self, session: Session) -> bool:
        """Remember a practitioner's session, and return whether its key is new."""
        previous_session = self._sessions.get(session.identity)
        self._sessions[session.identity] = self._recent_sessions[session.identity] = session
        return (
            previous_session is None
            or previous_session.wallet.signing.public != session.wallet.signing.public
        )

    def take_recent(self, *, include_all: bool = False) -> list[Session]:
        """Return the sessions that were remembered since the last call, or all of them."""
        sessions = list((self._sessions if include_all else self._recent_sessions).values())
        self._recent_sessions.clear()
        return sessions

    async def load_missing(self, identities: Iterable[bytes]) -> None:
        """Load the stored sessions of those practitioners whom this process does not know."""
        if self._load_session is None:
            return
        for identity in set(identities) - {b""} - self._sessions.keys():
            session = await asyncio.to_thread(self._load_session, identity)
            if session is not None and session.wallet.signing.public not in self._rejected_keys:
                self.note(session)

    def find(self, identity: bytes) -> Session | None:
        """Return a practitioner's session, or None if the institution must sign instead."""
        return self._sessions.get(identity)

    def forget(self, identity: bytes) -> bool:
        """Drop an ended session, and return whether it was cached."""
        self._recent_sessions.pop(identity, None)
        if (session := self._sessions.pop(identity, None)) is not None:
            self._rejected_keys.append(session.wallet.signing.public)
        return session is not None


class IngestionPipeline:
    """Implements `IngestionQueue`. Any number of processes can accept and record batches (`ingest.queue.leases`).

    Attributes:
        work_available: Set if there may be something new to record. The recording loop clears it.
    """

    def __init__(
        self,
        inbox: Inbox,
        splitter: BatchSplitter,
        queue_recorder: QueueRecorder,
        withdrawer: RecordWithdrawer,
        recorders: Recorders,
        held_parts: HeldParts,
        quorum: Quorum | None = None,
    ) -> None:
        self._quorum = quorum
        self._held_parts = held_parts
        self._inbox = inbox
        self._splitter = splitter
        self._queue_recorder = queue_recorder
        self._withdrawer = withdrawer
        self.recorders = recorders
        self.leases = inbox.leases
        self._database = inbox.database
        self._store_batcher = Batcher(self._store, STORED_AT_ONCE_MAX, "receiving.full")
        self._large_group_slots = asyncio.Semaphore(LARGE_AT_ONCE_MAX)
        self.work_available = asyncio.Event()
        self._outcome_event = asyncio.Event()
        """Set and replaced whenever a batch is recorded or rejected."""
        self._last_sweep_s = -SWEEP_EVERY_S
        self._throttle = LogThrottle()
        self._busy_patients: set[PatientRef] = set()
        """The patients whose records are in flight."""
        self._started_parts = 0
        """The number of per-patient batch parts whose recording started in the loop's current round."""
        self._started_groups = 0
        self._gather_s = 0.0
        self._has_gathered = False
        """Whether the current round has routine results. Their number must not delay the next write."""
        self._last_round_s = -math.inf
        self._last_delay: tuple[float, str] | None = None
        """The monotonic time and error of the last delay."""
        self._stalled_until_s = 0.0

    # --- enqueuing ----------------------------------------------------------------------------------------------------

    async def take(self, batch: IngestionBatch) -> AcceptedBatch:
        """Validate a batch and store it durably. See `IngestionQueue.take`."""
        with tracing.span("ingest.accept") as attributes:
            attributes["consilium.changes"] = len(batch.changes)
            accepted_batch = await self._take(batch)
        tracing.follow("ingest.commit", lambda: self._outcome(batch.key))
        return accepted_batch

    async def _outcome(self, key: bytes) -> tracing.Attributes:
        """Wait until a batch is recorded or rejected, and return its block height or error code as
        tracing attributes.
        """
        accepted_batch = await self.settled(key)
        if accepted_batch is not None and accepted_batch.code:
            return {"error.type": accepted_batch.code}
        return (
            {"consilium.height": accepted_batch.height}
            if accepted_batch is not None and accepted_batch.height
            else {}
        )

    async def _take(self, batch: IngestionBatch) -> AcceptedBatch:
        if batch.recorder is not None and self.recorders.note(batch.recorder):
            self.work_available.set()  # A recorder process must have the key before it finds the batch.
        if sum(len(change.resource or b"") for change in batch.changes) <= SMALL_BYTES:
            known_state, row = await self._database.read_grouped(self._find_or_split, batch)
        else:
            known_state, row = await asyncio.to_thread(self._find_or_split, batch)
        if known_state is not None and not known_state.code:
            await self._requeue_if_lost(batch, known_state)
            return _accepted_batch(known_state)
        row = row or await self._splitter.split(
            replace(batch, is_retry=batch.is_retry or known_state is not None)
        )
        companion = batch.companion
        if (
            companion is not None
            and companion.needs_records
            and not (known_state is None and all(row.records))
        ):
            companion = None
        if (state := await self._store_batcher.call((row, companion))) is None:
            raise Refused("erasure.erased", "the patient has been erased")
        patients = tuple(patient.identity for patient in row.patients)
        return _accepted_batch(state, patients, has_companion=companion is not None and not state.code)

    async def _requeue_if_lost(self, batch: IngestionBatch, state: State) -> None:
        """Queue a repeated batch under a derived key if no node has one of its records any more.

        The journal brings back a batch's status after a restore, but not an envelope that was never replicated.
        """
        for _ in range(REQUEUES_MAX):
            if state.pending_parts:
                return
            batch = replace(batch, key=hashlib.sha256(b"requeued" + batch.key).digest(), companion=None)
            later_state = await self._database.query_grouped(self._inbox.state, batch.key)
            if later_state is None or later_state.code:
                if await self._has_lost_records(state):
                    await self._take(batch)
                return
            state = later_state

    async def _has_lost_records(self, state: State) -> bool:
        """Return whether a recorded batch is known to have lost a record. The queue also works without the node."""
        ledger_ids = await asyncio.to_thread(
            lambda: [self._inbox.ledger_id(record_id) for record_id in state.records if record_id]
        )
        try:
            async with asyncio.timeout(LOST_CHECK_TIMEOUT_S):
                return bool(await self._queue_recorder.lost_records.among(ledger_ids))
        except Refused, TimeoutError:
            return False

    def _find_or_split(self, batch: IngestionBatch) -> tuple[State | None, Row | None]:
        """Return the status of a batch that is already known. For a new batch, return its queue row if local data
        suffice to split it by patient.
        """
        known_state = self._inbox.state(batch.key)
        return known_state, self._splitter.split_locally(batch) if known_state is None else None

    async def _store(self, rows_and_companions: list[tuple[Row, Companion | None]]) -> list[State | None]:
        def store() -> list[State | None]:
            states = self._inbox.store_batches([row for row, _ in rows_and_companions])
            values_by_function: dict[Callable[[Sequence[object]], None], list[object]] = {}
            for (_, companion), state in zip(rows_and_companions, states, strict=True):
                if companion is not None and state is not None and not state.code:
                    values_by_function.setdefault(companion.save, []).append(companion.value)
            for save, values in values_by_function.items():
                save(values)
            return states

        states = await self._database.write_grouped(store)
        self.work_available.set()
        return states

    async def status(self, key: bytes) -> AcceptedBatch | None:
        """Return a batch's status, or None if it is unknown."""
        state = await self._database.query_grouped(self._inbox.state, key)
        return None if state is None else _accepted_batch(state)

    async def settled(self, key: bytes) -> AcceptedBatch | None:
        """Wait until a batch is recorded or rejected. This also polls, because another process may record it."""
        while True:
            outcome_event = self.outcome_event
            accepted_batch = await self.status(key)
            if accepted_batch is None or accepted_batch.status is not QueuedBatchStatus.PENDING:
                return accepted_batch
            await _wait_or_poll(outcome_event)

    @property
    def outcome_event(self) -> asyncio.Event:
        """An event that is set when the next batch is recorded or rejected."""
        return self._outcome_event

    def notify_outcome(self) -> None:
        """Wake the tasks that are waiting for a batch's outcome."""
        self._outcome_event.set()
        self._outcome_event = asyncio.Event()

    @property
    def is_stalled(self) -> bool:
        """Whether recording has just failed because of the database."""
        return monotonic_s() < self._stalled_until_s

    def describe_delay(self, within_s: float) -> str:
        """Describe what has delayed batches in the last `within_s` seconds, as far as this process knows."""
        if self._last_delay is not None and monotonic_s() - self._last_delay[0] <= within_s:
            return f"recording was last postponed because of {self._last_delay[1]}"
        return (
            "no errors occurred in this process: the network is slow, earlier records are ahead in the queue, or "
            "another process is recording them"
        )

    async def knows(self, key: bytes, *record_ids: bytes) -> bool:
        """Return whether the queue knows a batch's key or any of these record ids."""
        return await self._database.query_grouped(self._inbox.knows, key, record_ids)

    async def find(self, record_id: bytes) -> AcceptedRecord | None:
        """Return the accepted record with this id, or None."""
        return await self._database.query_grouped(self._find, record_id)

    def _find(self, record_id: bytes) -> AcceptedRecord | None:
        lookup = self._inbox.record(record_id)
        if lookup is None:
            return None
        identity, ledger_id, state, parts = lookup
        accepted_batch = (
            AcceptedBatch(b"", (), QueuedBatchStatus.ANCHORED) if state is None else _accepted_batch(state)
        )
        for part in map(decode_share, parts):
            for change in part.items:
                if change.record == record_id:
                    return AcceptedRecord(identity, ledger_id, accepted_batch, change.raw, part.recorder)
        return AcceptedRecord(identity, ledger_id, accepted_batch)

    # --- recording ----------------------------------------------------------------------------------------------------

    async def run(
        self, at_once_max: int | None = None, interval_s: float = 0.0, gather_s: float = 0.0
    ) -> None:
        """Record pending batches until cancelled.

        With `interval_s`, patients are started together in rounds, which makes larger and cheaper batches. Rounds are
        at least that far apart, and up to three seconds under sustained load. A round that has only routine results
        begins no sooner than `gather_s` after the previous round.
        """
        self._gather_s = gather_s
        self.leases.is_recording = True
        try:
            async with asyncio.TaskGroup() as task_group:
                task_group.create_task(self._renew_leases(), name="receiving.leases")
                await self._record(task_group, at_once_max or CONCURRENT_PATIENTS_MAX, interval_s)
        finally:
            self.leases.is_recording = False
            with contextlib.suppress(Refused):  # The leases then expire automatically.
                await asyncio.to_thread(self.leases.release_all)

    async def _renew_leases(self) -> None:
        async def renew() -> None:
            if self._busy_patients:
                await asyncio.to_thread(self.leases.renew, set(self._busy_patients))

        tolerance = Tolerance(
            (Refused,), lambda failure: self._log_delay("receiving.stands_still", failure.error)
        )
        await periodically(RENEW_EVERY_S, renew, wait_first=True, tolerance=tolerance)

    async def _record(self, task_group: asyncio.TaskGroup, at_once_max: int, interval_s: float) -> None:
        """Run the recording loop. Errors such as a full disk are logged and retried, so that reads keep working."""
        has_caught_up = False
        while True:
            self.work_available.clear()
            try:
                if not has_caught_up:
                    await self._queue_recorder.catch_up()
                    has_caught_up = True
                await self._sweep()
                self._started_parts = self._started_groups = 0
                if await self._start_patient_tasks(task_group, at_once_max):
                    await self._pause(interval_s, is_full=len(self._busy_patients) >= at_once_max)
            except Refused as refusal:
                self._log_delay("receiving.stands_still", refusal)
            await _wait_or_poll(self.work_available)

    async def _pause(self, interval_s: float, *, is_full: bool) -> None:
        """Pause the recording loop so that more batches can accumulate. If `is_full` is set, work is already waiting,
        so pause only for `interval_s`.
        """
        await asyncio.sleep(interval_s)
        if interval_s and not is_full and not self._has_gathered:
            pause_s = min(self._started_parts * PAUSE_PER_PART_S, PAUSE_MAX_S) - interval_s
            is_flood = self._started_parts >= max(
                PAUSE_MAX_S / PAUSE_PER_PART_S, self._started_groups + COLLECT_PARTS_MIN
            )
            if await self._sleep_unless_urgent(pause_s) and is_flood:
                await self._collect()

    async def _sleep_unless_urgent(self, duration_s: float) -> bool:
        """Sleep, and return False early if a restriction or a critical result waits."""
        end_s = monotonic_s() + duration_s
        while (remaining_s := end_s - monotonic_s()) > 0:
            if await asyncio.to_thread(self.leases.has_urgent, set(self._busy_patients)):
                return False
            await asyncio.sleep(min(remaining_s, COLLECT_STEP_S))
        return True

    async def _collect(self) -> None:
        """Wait while writes keep arriving quickly, but at most for COLLECT_STEPS_MAX steps."""
        part_count = await self._database.query_grouped(self._inbox.count_accepted_parts)
        for _ in range(COLLECT_STEPS_MAX):
            if not await self._sleep_unless_urgent(COLLECT_STEP_S):
                return
            previous_count, part_count = (
                part_count,
                await self._database.query_grouped(self._inbox.count_accepted_parts),
            )
            if part_count - previous_count < COLLECT_PARTS_MIN:
                return

    async def _require_quorum(self) -> None:
        """Start nothing while the node is cut off, so that the most urgent work comes first afterwards."""
        if self._quorum is not None and await self._quorum.check() is not None:
            await asyncio.sleep(POLL_INTERVAL_S)
            raise Refused(NO_QUORUM)

    async def _sweep(self) -> None:
        if monotonic_s() - self._last_sweep_s > SWEEP_EVERY_S:
            await self._require_quorum()
            self._last_sweep_s = monotonic_s()
            await asyncio.to_thread(self._inbox.sweep)
            await self.retry_held()
            await self._withdrawer.carry_out()

    async def held_records(self, patient: bytes) -> set[bytes]:
        """Return the patient's accepted records that wait in the review queue for an automatic retry."""
        return await asyncio.to_thread(self._held_parts.records, patient)

    async def retry_held(self, patient: bytes | None = None) -> list[bytes]:
        """Requeue the parts in the review queue that failed for a reason that an operator may have repaired.

        Do this for one patient or for all, and return the keys of the new batches.
        """
        batches, keys = self._held_parts.batches_to_retry(patient), []
        while (batch := await asyncio.to_thread(next, batches, None)) is not None:
            try:
                keys.append((await self._take(batch)).key)
            except Refused as refusal:  # The item stays open.
                self._log_delay("receiving.put_off", refusal)
        return keys

    async def settle_held(self) -> None:
        """Retry the parts in the review queue, and wait up to HELD_WAIT_S for their outcome.

        A short-lived process must call this method.
        """
        keys = await self.retry_held()
        with contextlib.suppress(TimeoutError):  # Their items stay open.
            async with asyncio.timeout(HELD_WAIT_S):
                for key in keys:
                    await self.settled(key)

    async def _start_patient_tasks(self, task_group: asyncio.TaskGroup, at_once_max: int) -> bool:
        """Start tasks for patients with pending records, and return whether there were any."""
        free_slots = at_once_max - len(self._busy_patients)
        patients = (
            await asyncio.to_thread(self._due_patients, set(self._busy_patients), free_slots)
            if free_slots > 0
            else []
        )
        if patients:
            await self._require_quorum()
            self._last_round_s = monotonic_s()
        for patient in patients:
            self._busy_patients.add(patient)
            task_group.create_task(self._record_patient(patient, at_once_max), name="receiving.record")
        return bool(patients)

    def _due_patients(self, busy_patients: set[PatientRef], limit: int) -> list[PatientRef]:
        """Return the patients to record now. Routine results join any other write's round. This blocks."""
        patients = self.leases.available(busy_patients, limit)
        routine_count = self.leases.count_routine(patients) if patients and self._gather_s else 0
        self._has_gathered = routine_count > 0
        may_wait = (
            routine_count == len(patients) < min(limit, GATHERED_PATIENTS_MAX)
            and monotonic_s() < self._last_round_s + self._gather_s
        )
        return [] if may_wait else patients

    async def _record_patient(self, patient: PatientRef, at_once_max: int) -> None:
        """Record a patient's next group of batches, postponing it after a transient error."""
        try:
            # A full group has left parts behind. They need not wait for the next round, unless others need the slot.
            while (
                await self._record_next_group(patient) == GROUP_PARTS_MAX
                and len(self._busy_patients) < at_once_max
            ):
                continue
        except Refused as refusal:
            self._log_delay("receiving.put_off", refusal)
            until_ms = wall_ms() + TRY_AGAIN_MS
            with contextlib.suppress(Refused):
                await self._database.write_grouped(self.leases.postpone, patient, until_ms)
            # Holding the slot limits the request rate while the network is down. A repair concerns one patient.
            if refusal.code != "vault.repairing":
                await asyncio.sleep(TRY_AGAIN_MS / 1000)
        finally:
            self._busy_patients.discard(patient)
            self.work_available.set()

    def _log_delay(self, event: str, refusal: Refused) -> None:
        """Log a delay, with throttling because one cause usually affects thousands of patients."""
        self._last_delay = monotonic_s(), f"{refusal.code}: {refusal.detail}"
        if database_errors.is_database_failure(refusal) and is_outage(refusal):
            self._stalled_until_s = monotonic_s() + STALLED_FOR_S
        if (suppressed_count := self._throttle.due((event, refusal.code))) is not None:
            _log.warning(event, code=refusal.code, detail=refusal.detail, unsaid=suppressed_count)

    async def _record_next_group(self, patient: PatientRef) -> int:
        """Record a patient's next group of queued changes, and return its number of parts.

        A large or retried group first waits for a free slot.
        """
        started_group = await self._database.write_grouped(self._start_group, patient, SMALL_BYTES)
        if started_group is None:
            return 0
        group, group_id, parts = started_group
        self._started_parts += len(group.numbers)
        self._started_groups += 1
        if group.parts and group.id is None:
            await self._record_group(group, group_id, parts)
            return len(group.numbers)
        async with self._large_group_slots:
            if (started_group := await asyncio.to_thread(self._start_group, patient, None)) is not None:
                group, group_id, _ = started_group
                await self._record_group(
                    group, group_id, await asyncio.to_thread(self._decode_parts, group.parts)
                )
        return len(group.numbers)

    def _start_group(
        self, patient: PatientRef, bytes_max: int | None
    ) -> tuple[Group, bytes, list[Share]] | None:
        """Return a patient's next group of queued changes and the group's id. A new id is saved in the database unless
        the group exceeds `bytes_max`. A new group within that limit is also decoded, which saves a thread switch.
        """
        if (group := self._inbox.next_group(patient, bytes_max)) is None:
            return None
        group_id = group.id or secrets.token_bytes(BATCH_BYTES)
        if group.parts and group.id is None:
            self._inbox.assign_group(group.identity, group_id, group.numbers)
        is_small_and_new = bytes_max is not None and group.id is None
        return group, group_id, self._decode_parts(group.parts) if is_small_and_new else []

    async def _record_group(self, group: Group, group_id: bytes, parts: Sequence[Share]) -> None:
        identity, part_numbers, is_retry = group.identity, group.numbers, group.id is not None
        if is_retry or group.follows_another:
            await self._queue_recorder.catch_up()
        await self.recorders.load_missing(part.recorder for part in parts)
        # Another patient's task may find the same session ended, and forget it first.
        had_session = any(self.recorders.find(part.recorder) is not None for part in parts)
        progress = RecordingProgress()
        try:
            try:
                await self._queue_recorder.record(identity, group_id, parts, progress, is_retry=is_retry)
            except RefusedByLedger as refusal:
                if not is_retry or must_wait(refusal):
                    raise
                # A step that timed out may have been committed just ahead of its repetition. The ledger now shows it.
                await self._queue_recorder.catch_up()
                progress = RecordingProgress()
                await self._queue_recorder.record(identity, group_id, parts, progress, is_retry=True)
            await self._settle(identity, part_numbers, parts, progress)
        except Refused as refusal:
            if must_wait(refusal):
                raise
            if refusal.code in _LOGGED_OUT:
                were_cached = [self.recorders.forget(part.recorder) for part in parts]
                if had_session or any(were_cached):
                    return  # The retry will be signed by the institution.
            await self._split_group(identity, part_numbers, parts, progress, refusal)

    def _decode_parts(self, encoded_parts: Sequence[bytes]) -> list[Share]:
        """Decode batch parts, and map their target record ids to ledger ids."""
        return [
            msgspec.structs.replace(
                part, items=[change.meaning(self._inbox.ledger_id) for change in part.items]
            )
            for part in map(decode_share, encoded_parts)
        ]

    async def _split_group(
        self,
        identity: bytes,
        part_numbers: Sequence[int],
        parts: Sequence[Share],
        progress: RecordingProgress,
        refusal: Refused,
    ) -> None:
        """Handle the ledger's rejection of a group of batch parts. Move a single part to the review queue, or split a
        larger group so that the remaining parts are retried separately.
        """
        if len(parts) == 1:
            _log.error("receiving.refused", code=refusal.code, detail=refusal.detail, source=parts[0].source)
            try:
                await self._queue_recorder.restore_deaths(identity, parts[0])
            except Refused as error:
                if must_wait(error):
                    raise
                _log.error("receiving.refused", code=error.code, detail=error.detail, source=parts[0].source)
            await self._settle(
                identity, part_numbers, parts, RecordingProgress(ledger_ids=progress.ledger_ids), refusal
            )
            return
        finished_count = sum(
            1 for item_count in accumulate(len(part.items) for part in parts) if item_count <= progress.items
        )
        # Split from the end, so that after a crash the remaining group keeps its import numbers.
        for part_number in reversed(part_numbers[finished_count:]):
            await asyncio.to_thread(
                self._inbox.assign_group, identity, secrets.token_bytes(BATCH_BYTES), [part_number]
            )
        if finished_count:
            await self._settle(identity, part_numbers[:finished_count], parts[:finished_count], progress)

    async def _settle(
        self,
        identity: bytes,
        part_numbers: Sequence[int],
        parts: Sequence[Share],
        progress: RecordingProgress,
        refusal: Refused | None = None,
    ) -> None:
        """Remove finished parts from the queue. The same transaction moves a rejected one to the review queue."""

        def settle() -> None:
            code = "" if refusal is None else refusal.code
            if refusal is not None:
                record_ids = {item.record for part in parts for item in part.items}
                with self._database.write() as transaction:
                    queued_patients.tell_readers(
                        transaction, identity, part_numbers[0], record_ids, wall_ms()
                    )
            self._inbox.finish_parts(
                identity,
                part_numbers,
                height=progress.height,
                error_code=code,
                ledger_ids=progress.ledger_ids,
            )
            for part in parts:
                if refusal is None and part.is_retry:
                    self._held_parts.resolve(identity, part)
                elif refusal is not None and not self._inbox.is_erased(identity, ()):
                    self._held_parts.hold(identity, part, refusal)

        await self._database.write_grouped(settle)
        self.notify_outcome()


async def _wait_or_poll(event: asyncio.Event) -> None:
    """Wait for an event or the polling interval, whichever comes first."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(until_next_round_s(POLL_INTERVAL_S)):
            await event.wait()


def _accepted_batch(
    state: State, patients: tuple[bytes, ...] = (), *, has_companion: bool = False
) -> AcceptedBatch:
    status = (
        QueuedBatchStatus.REFUSED
        if state.code
        else QueuedBatchStatus.PENDING
        if state.pending_parts
        else QueuedBatchStatus.ANCHORED
    )
    height = None if state.pending_parts or not state.height else state.height
    return AcceptedBatch(state.key, state.records, status, height, state.code, patients, has_companion)


@asynccontextmanager
async def background_recording(pipeline: IngestionPipeline) -> AsyncIterator[asyncio.Task[None]]:
    """Run the recording loop for the duration of the context, with its own thread pool."""
    with own_threads("recording"):
        task = asyncio.create_task(pipeline.run(), name="receiving.run")
    try:
        yield task
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
