"""The ingestion pipeline: accepts batches and records them on the ledger in the background.

Concurrent batches share one disk commit. While a patient's records are in flight, further ones accumulate, so many
small batches need few transactions. Patients are recorded concurrently, and share database commits, requests to the
node and blocks.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections import OrderedDict, deque
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from itertools import accumulate
from typing import Final

import msgspec
import structlog

from consilium.client.session import Session
from consilium.database import PatientRef, errors as database_errors
from consilium.database.leases import RENEW_EVERY_S
from consilium.ingest.queue.api import AcceptedBatch, AcceptedRecord, IngestionBatch, QueuedBatchStatus
from consilium.ingest.queue.contents import Share, decode_share
from consilium.ingest.queue.held_parts import HeldParts
from consilium.ingest.queue.inbox import GROUP_PARTS_MAX, Group, Inbox, Row, State
from consilium.ingest.queue.recorder import SMALL_BYTES, QueueRecorder, RecordingProgress
from consilium.ingest.queue.splitter import BatchSplitter
from consilium.ingest.queue.withdrawals import RecordWithdrawer
from consilium.ledger.errors import Refused
from consilium.runtime import tracing
from consilium.runtime.batching import Batcher
from consilium.runtime.clock import monotonic_s, wall_ms
from consilium.runtime.logging.throttle import LogThrottle
from consilium.runtime.periodic import Tolerance, periodically
from consilium.runtime.threads import own_threads
from consilium.runtime.transient_errors import is_transient_error

AT_ONCE_MAX: Final = 64
"""The number of patients whose records are submitted concurrently, unless the caller of `run` chooses another."""
PAUSE_PER_PART_S: Final = 0.02
PAUSE_MAX_S: Final = 1.0
"""A paced recorder pauses longer after a round with many parts, because each round costs the network two blocks."""
LARGE_AT_ONCE_MAX: Final = 8
"""The number of large or retried groups that are recorded concurrently, which bounds the memory."""
STORED_AT_ONCE_MAX: Final = 256
LOOK_EVERY_S: Final = 0.5
"""The polling interval for batches that another process has queued."""
TRY_AGAIN_MS: Final = 2_000
SWEEP_EVERY_S: Final = 600.0
HELD_WAIT_S: Final = 60.0
BATCH_BYTES: Final = 16
RECORDERS_MAX: Final = 1_000
_LATER: Final = frozenset(
    {
        "transaction.expired",
        # Another process has written to the chart in the meantime, and the retry takes that into account.
        "corrections.outdated",
        "records.epoch_ended",
        "store.full",
        "store.io_error",
        "receiving.full",
        "receiving.taken_over",
        *database_errors.CODES,
    }
)
"""Transient errors, which are retried."""
_LOGGED_OUT: Final = frozenset({"identity.key_not_authorised", "identity.session_over", "identity.suspended"})
"""Errors that mean that the recording practitioner's session has ended."""
_log: Final = structlog.get_logger("gateway")


StoredSessions = Callable[[bytes], Session | None]


class Recorders:
    """An LRU cache of practitioners' sessions, used to sign their records while they are logged in.

    `stored` blocks, and returns the session of a practitioner whose write another process has accepted.
    """

    def __init__(self, stored: StoredSessions | None = None) -> None:
        self._stored = stored
        self._ended: deque[bytes] = deque(maxlen=RECORDERS_MAX)
        """The keys that the ledger has rejected, although they may still be stored."""
        self._known: OrderedDict[bytes, Session] = OrderedDict()
        self._noted: set[bytes] = set()

    def note(self, session: Session) -> bool:
        """Remember a practitioner's session, and return whether its key is new."""
        before = self._known.get(session.identity)
        self._known[session.identity] = session
        self._known.move_to_end(session.identity)
        self._noted.add(session.identity)
        while len(self._known) > RECORDERS_MAX:
            self._noted.discard(self._known.popitem(last=False)[0])
        return before is None or before.wallet.signing.public != session.wallet.signing.public

    def take_noted(self, *, everybody: bool = False) -> list[Session]:
        """Return the sessions that were noted since the last call, or all of them."""
        noted, self._noted = self._noted, set()
        return [self._known[one] for one in (self._known if everybody else noted)]

    async def recall(self, identities: Iterable[bytes]) -> None:
        """Load the stored sessions of those practitioners whom this process does not know."""
        if self._stored is None:
            return
        for identity in set(identities) - {b""} - self._known.keys():
            session = await asyncio.to_thread(self._stored, identity)
            if session is not None and session.wallet.signing.public not in self._ended:
                self.note(session)

    def find(self, identity: bytes) -> Session | None:
        """Return a practitioner's session, or None if the institution must sign instead."""
        return self._known.get(identity)

    def forget(self, identity: bytes) -> bool:
        """Drop an ended session, and return whether it was cached."""
        self._noted.discard(identity)
        if (session := self._known.pop(identity, None)) is not None:
            self._ended.append(session.wallet.signing.public)
        return session is not None


class IngestionPipeline:
    """Implements `IngestionQueue`. Any number of processes can accept and record batches (`ingest.queue.leases`).

    Attributes:
        news: Set when there may be something new to record. Whatever records clears it.
    """

    def __init__(
        self,
        inbox: Inbox,
        sorting: BatchSplitter,
        recording: QueueRecorder,
        withdrawing: RecordWithdrawer,
        recorders: Recorders,
        held: HeldParts,
    ) -> None:
        self._held = held
        self._inbox = inbox
        self._sorting = sorting
        self._recording = recording
        self._withdrawing = withdrawing
        self.recorders = recorders
        self.leases = inbox.leases
        self._database = inbox.database
        self._storing = Batcher(self._store, STORED_AT_ONCE_MAX, "receiving.full")
        self._large = asyncio.Semaphore(LARGE_AT_ONCE_MAX)
        self.news = asyncio.Event()
        self._decided = asyncio.Event()
        """Set and replaced whenever a batch is recorded or rejected."""
        self._swept_s = -SWEEP_EVERY_S
        self._throttle = LogThrottle()
        self._busy: set[PatientRef] = set()
        """The patients whose records are in flight."""
        self._started_parts = 0
        """The number of parts that were started in the current round."""
        self._hindered: tuple[float, str] | None = None
        """The monotonic time and error of the last delay."""

    # --- enqueuing ----------------------------------------------------------------------------------------------------

    async def take(self, delivery: IngestionBatch) -> AcceptedBatch:
        """Validate a batch and store it durably. See `IngestionQueue.take`."""
        with tracing.span("ingest.accept") as attributes:
            attributes["consilium.changes"] = len(delivery.changes)
            accepted = await self._take(delivery)
        tracing.follow("ingest.commit", lambda: self._outcome(delivery.key))
        return accepted

    async def _outcome(self, key: bytes) -> tracing.Attributes:
        """Wait until a batch is recorded or rejected, and return the attributes of its span."""
        found = await self.settled(key)
        if found is not None and found.code:
            return {"error.type": found.code}
        return {"consilium.height": found.height} if found is not None and found.height else {}

    async def _take(self, delivery: IngestionBatch) -> AcceptedBatch:
        if delivery.recorder is not None and self.recorders.note(delivery.recorder):
            self.news.set()  # A recorder process must have the key before it finds the batch.
        if sum(len(one.resource or b"") for one in delivery.changes) <= SMALL_BYTES:
            known, row = await self._database.read_grouped(self._known_or_sorted, delivery)
        else:
            known, row = await asyncio.to_thread(self._known_or_sorted, delivery)
        if known is not None and not known.code:
            return _taken(known)
        row = row or await self._sorting.sort(
            replace(delivery, is_retry=delivery.is_retry or known is not None)
        )
        if (state := await self._storing.call(row)) is None:
            raise Refused("erasure.erased", "the patient")
        return replace(_taken(state), patients=tuple(one.identity for one in row.people))

    def _known_or_sorted(self, delivery: IngestionBatch) -> tuple[State | None, Row | None]:
        """Return the status of a known batch, or else the row for a new one if local data suffice to split it."""
        known = self._inbox.state(delivery.key)
        return known, self._sorting.sort_at_hand(delivery) if known is None else None

    async def _store(self, rows: list[Row]) -> list[State | None]:
        states = await self._database.write_grouped(self._inbox.keep, rows)
        self.news.set()
        return states

    async def standing(self, key: bytes) -> AcceptedBatch | None:
        """Return a batch's status, or None if it is unknown."""
        state = await self._database.query_grouped(self._inbox.state, key)
        return None if state is None else _taken(state)

    async def settled(self, key: bytes) -> AcceptedBatch | None:
        """Wait until a batch is recorded or rejected. This also polls, because another process may record it."""
        while True:
            news = self.decided
            found = await self.standing(key)
            if found is None or found.standing is not QueuedBatchStatus.PENDING:
                return found
            await _wait_or_poll(news)

    @property
    def decided(self) -> asyncio.Event:
        """An event that is set when the next batch is recorded or rejected."""
        return self._decided

    def note_decided(self) -> None:
        """Wake those who wait for a batch's outcome."""
        self._decided.set()
        self._decided = asyncio.Event()

    def hindrance(self, within_s: float) -> str:
        """Describe what has delayed batches in the last `within_s` seconds, as far as this process knows."""
        if self._hindered is not None and monotonic_s() - self._hindered[0] <= within_s:
            return f"recording was last postponed because of {self._hindered[1]}"
        return (
            "no errors occurred in this process: the network is slow, earlier records are ahead in the queue, or "
            "another process is recording them"
        )

    async def find(self, record: bytes) -> AcceptedRecord | None:
        """Return the accepted record with this id, or None."""
        return await self._database.query_grouped(self._find, record)

    def _find(self, record: bytes) -> AcceptedRecord | None:
        found = self._inbox.record(record)
        if found is None:
            return None
        identity, stands, state, parts = found
        taken = AcceptedBatch(b"", (), QueuedBatchStatus.ANCHORED) if state is None else _taken(state)
        for share in map(decode_share, parts):
            for item in share.items:
                if item.record == record:
                    return AcceptedRecord(identity, stands, taken, item.raw, share.recorder)
        return AcceptedRecord(identity, stands, taken)

    # --- recording ----------------------------------------------------------------------------------------------------

    async def run(self, at_once_max: int | None = None, interval_s: float = 0.0) -> None:
        """Record pending batches until cancelled.

        With `interval_s`, patients are started together in rounds, which makes larger and cheaper batches. Rounds are
        at least that far apart, and up to PAUSE_MAX_S under load.
        """
        self.leases.is_recording = True
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._renew_leases(), name="receiving.leases")
                await self._record(group, at_once_max or AT_ONCE_MAX, interval_s)
        finally:
            self.leases.is_recording = False
            with contextlib.suppress(Refused):  # The leases then expire by themselves.
                await asyncio.to_thread(self.leases.release_all)

    async def _renew_leases(self) -> None:
        async def renew() -> None:
            if self._busy:
                await asyncio.to_thread(self.leases.renew, set(self._busy))

        tolerance = Tolerance(
            (Refused,), lambda failure: self._log_delay("receiving.stands_still", failure.error)
        )
        await periodically(RENEW_EVERY_S, renew, wait_first=True, tolerance=tolerance)

    async def _record(self, group: asyncio.TaskGroup, at_once_max: int, interval_s: float) -> None:
        """Run the recording loop. Errors such as a full disk are logged and retried, so that reads keep working."""
        has_caught_up = False
        while True:
            self.news.clear()
            try:
                if not has_caught_up:
                    await self._recording.catch_up()
                    has_caught_up = True
                await self._sweep()
                self._started_parts = 0
                if await self._begin(group, at_once_max):
                    await self._pause(interval_s, is_full=len(self._busy) >= at_once_max)
            except Refused as refusal:
                self._log_delay("receiving.stands_still", refusal)
            await _wait_or_poll(self.news)

    async def _pause(self, interval_s: float, *, is_full: bool) -> None:
        """Let the next round accumulate. After a full round, it is waiting already."""
        await asyncio.sleep(interval_s)
        if interval_s and not is_full:
            await asyncio.sleep(min(self._started_parts * PAUSE_PER_PART_S, PAUSE_MAX_S) - interval_s)

    async def _sweep(self) -> None:
        if monotonic_s() - self._swept_s > SWEEP_EVERY_S:
            self._swept_s = monotonic_s()
            await asyncio.to_thread(self._inbox.sweep)
            await self.retry_held()
            await self._withdrawing.carry_out()

    async def held_records(self, patient: bytes) -> set[bytes]:
        """Return the patient's accepted records that wait in the review queue for an automatic retry."""
        return await asyncio.to_thread(self._held.records, patient)

    async def retry_held(self, patient: bytes | None = None) -> list[bytes]:
        """Queue the held parts again whose cause an operator may have repaired, for one patient or for all.

        Return the keys of their batches.
        """
        batches, keys = self._held.to_retry(patient), []
        while (batch := await asyncio.to_thread(next, batches, None)) is not None:
            try:
                keys.append((await self._take(batch)).key)
            except Refused as refusal:  # The item stays open.
                self._log_delay("receiving.put_off", refusal)
        return keys

    async def settle_held(self) -> None:
        """Retry the held parts, and wait up to HELD_WAIT_S for their outcome. A short-lived process must call this."""
        keys = await self.retry_held()
        with contextlib.suppress(TimeoutError):  # Their items stay open.
            async with asyncio.timeout(HELD_WAIT_S):
                for key in keys:
                    await self.settled(key)

    async def _begin(self, group: asyncio.TaskGroup, at_once_max: int) -> bool:
        """Start tasks for patients with pending records, and return whether there were any."""
        room = at_once_max - len(self._busy)
        people = await asyncio.to_thread(self.leases.available, set(self._busy), room) if room > 0 else []
        for person in people:
            self._busy.add(person)
            group.create_task(self._of(person, at_once_max), name="receiving.record")
        return bool(people)

    async def _of(self, person: PatientRef, at_once_max: int) -> None:
        """Record a patient's next group of batches, postponing it after a transient error."""
        try:
            # A full group has left parts behind. They need not wait for the next round, unless others need the place.
            while await self._next(person) == GROUP_PARTS_MAX and len(self._busy) < at_once_max:
                continue
        except Refused as refusal:
            self._log_delay("receiving.put_off", refusal)
            until_ms = wall_ms() + TRY_AGAIN_MS
            with contextlib.suppress(Refused):
                await self._database.write_grouped(self.leases.postpone, person, until_ms)
            # Holding the slot limits the request rate while the network is down.
            await asyncio.sleep(TRY_AGAIN_MS / 1000)
        finally:
            self._busy.discard(person)
            self.news.set()

    def _log_delay(self, event: str, refusal: Refused) -> None:
        """Log a delay, with throttling because one cause usually affects thousands of patients."""
        self._hindered = monotonic_s(), f"{refusal.code}: {refusal.detail}"
        if (unsaid := self._throttle.due((event, refusal.code))) is not None:
            _log.warning(event, code=refusal.code, detail=refusal.detail, unsaid=unsaid)

    async def _next(self, patient: PatientRef) -> int:
        """Record a patient's next group, and return its number of parts. A large or retried one waits for its turn."""
        started = await self._database.write_grouped(self._start, patient, SMALL_BYTES)
        if started is None:
            return 0
        group, batch = started
        self._started_parts += len(group.numbers)
        if group.parts and group.id is None:
            await self._record_group(
                group, batch, await self._database.read_grouped(self._as_they_stand, group.parts)
            )
            return len(group.numbers)
        async with self._large:
            if (started := await asyncio.to_thread(self._start, patient, None)) is not None:
                group, batch = started
                await self._record_group(
                    group, batch, await asyncio.to_thread(self._as_they_stand, group.parts)
                )
        return len(group.numbers)

    def _start(self, patient: PatientRef, bytes_max: int | None) -> tuple[Group, bytes] | None:
        """Return a patient's next group with its id, which is stored unless the group exceeds `bytes_max`."""
        if (group := self._inbox.next_group(patient, bytes_max)) is None:
            return None
        batch = group.id or secrets.token_bytes(BATCH_BYTES)
        if group.parts and group.id is None:
            self._inbox.leave(group.identity, batch, group.numbers)
        return group, batch

    async def _record_group(self, group: Group, batch: bytes, shares: Sequence[Share]) -> None:
        person, numbers, is_again = group.identity, group.numbers, group.id is not None
        if is_again or group.follows_another:
            await self._recording.catch_up()
        await self.recorders.recall(one.recorder for one in shares)
        arrived = RecordingProgress()
        try:
            await self._recording.record(person, batch, shares, arrived, is_again=is_again)
            await self._settle(person, numbers, shares, arrived)
        except Refused as refusal:
            if is_transient_error(refusal) or refusal.code in _LATER:
                raise
            if refusal.code in _LOGGED_OUT:
                left = [self.recorders.forget(one.recorder) for one in shares]
                if any(left):
                    return  # The retry will be signed by the institution.
            await self._split_group(person, numbers, shares, arrived, refusal)

    def _as_they_stand(self, parts: Sequence[bytes]) -> list[Share]:
        """Decode batch parts, and map their target record ids to ledger ids."""
        return [
            msgspec.structs.replace(share, items=[item.meaning(self._inbox.stands) for item in share.items])
            for share in map(decode_share, parts)
        ]

    async def _split_group(
        self,
        person: bytes,
        numbers: Sequence[int],
        shares: Sequence[Share],
        arrived: RecordingProgress,
        refusal: Refused,
    ) -> None:
        """Handle a rejection: hold a single part for review, or split the group so that the remaining parts are retried
        separately.
        """
        if len(shares) == 1:
            _log.error("receiving.refused", code=refusal.code, detail=refusal.detail, source=shares[0].source)
            await self._settle(person, numbers, shares, RecordingProgress(same=arrived.same), refusal)
            return
        whole = sum(1 for items in accumulate(len(one.items) for one in shares) if items <= arrived.items)
        # Split from the end, so that after a crash the remaining group keeps its import numbers.
        for number in reversed(numbers[whole:]):
            await asyncio.to_thread(self._inbox.leave, person, secrets.token_bytes(BATCH_BYTES), [number])
        if whole:
            await self._settle(person, numbers[:whole], shares[:whole], arrived)

    async def _settle(
        self,
        person: bytes,
        numbers: Sequence[int],
        shares: Sequence[Share],
        arrived: RecordingProgress,
        refusal: Refused | None = None,
    ) -> None:
        """Remove finished parts from the queue. The same transaction moves a rejected one to the review queue."""

        def settle() -> None:
            code = "" if refusal is None else refusal.code
            self._inbox.arrived(person, numbers, height=arrived.height, code=code, same=arrived.same)
            for share in shares:
                if refusal is None and share.is_retry:
                    self._held.resolve(person, share)
                elif refusal is not None and not self._inbox.is_erased(person, ()):
                    self._held.hold(person, share, refusal)

        await self._database.write_grouped(settle)
        self.note_decided()


async def _wait_or_poll(news: asyncio.Event) -> None:
    """Wait for an event or the polling interval, whichever comes first."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(LOOK_EVERY_S):
            await news.wait()


def _taken(state: State) -> AcceptedBatch:
    standing = (
        QueuedBatchStatus.REFUSED
        if state.code
        else QueuedBatchStatus.PENDING
        if state.waiting
        else QueuedBatchStatus.ANCHORED
    )
    height = None if state.waiting or not state.height else state.height
    return AcceptedBatch(state.key, state.records, standing, height, state.code)


@asynccontextmanager
async def background_recording(receiving: IngestionPipeline) -> AsyncIterator[asyncio.Task[None]]:
    """Run the recording loop for the duration of the context, with its own thread pool."""
    with own_threads("recording"):
        task = asyncio.create_task(receiving.run(), name="receiving.run")
    try:
        yield task
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
