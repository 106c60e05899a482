"""Submit the source server's changes to the ingestion queue, in per-patient batches and without duplicates.

A record that has moved to another patient is withdrawn from the first chart as entered in error. A rejected batch
is bisected to isolate the invalid resource, which is held for review, and retried periodically or when it
changes.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, Protocol
from urllib.parse import urlsplit

import structlog
from nacl.utils import random

from consilium.database import errors as database_errors
from consilium.gateway.audit.events import IMPORT, Activity, outcome_of
from consilium.gateway.audit.trail import AuditTrail
from consilium.gateway.connector.patients import Patients
from consilium.gateway.connector.references import ReferenceCache
from consilium.gateway.connector.skipped import ERASED, SkippedResources
from consilium.gateway.connector.state_store import ResourceState, SyncStateStore, SyncStatus
from consilium.gateway.connector.versions import PATIENT, Version, newest
from consilium.ingest.queue.api import AcceptedBatch, Change, IngestionBatch, QueuedBatchStatus
from consilium.ingest.readers.shared_resources import is_patient_specific
from consilium.ingest.review.items import State
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused, refused_by_others
from consilium.runtime.clock import monotonic_s
from consilium.runtime.transient_errors import is_transient_error

DELIVERY_CHANGES_MAX: Final = 500
DELIVERY_BYTES_MAX: Final = 16 * 1024 * 1024
AT_ONCE_MAX: Final = 16
"""The number of concurrent submissions. The queue commits concurrent batches together."""
MARK_BYTES: Final = 16
_UNKNOWN_PATIENT: Final = "receiving.unknown_patient"
_LATER: Final = ("receiving.full", "review.full", *database_errors.CODES)

_OF_PERSON: Final = (
    "bundle.person_",
    _UNKNOWN_PATIENT,
    "records.other_custodian",
    "records.enrolment_suspended",
    "erasure.erased",
)
"""Errors that apply to all of a patient's records, so that bisecting would not help."""
_FORGOTTEN: Final = "receiving.unusable"
_WENT: Final = (SyncStatus.TAKEN, SyncStatus.GONE)
"""The statuses of changes that the queue has stored."""
LOOKED_AT: Final = 1_000
UNDECIDED_MAX_S: Final = 300.0
"""How long to wait without any batch completing. A first run can take hours, so only stalls time out."""
TOLD_MAX: Final = 20
TOLD_CHARS_MAX: Final = 300

_MARK: Final = Tag("consilium/following-version/1")
_KEY: Final = Tag("consilium/following-delivery/1")
_log: Final = structlog.get_logger("gateway")


class IngestionPort(Protocol):
    """The part of the ingestion pipeline (`ingest.queue.pipeline.IngestionPipeline`) that the connector uses."""

    async def take(self, delivery: IngestionBatch) -> AcceptedBatch:
        """Store a batch durably, or raise Refused."""
        ...

    async def standing(self, key: bytes) -> AcceptedBatch | None:
        """Return a batch's status, or None if it is unknown."""
        ...

    async def settled(self, key: bytes) -> AcceptedBatch | None:
        """Wait until the ledger has recorded or rejected a batch, and return its status."""
        ...

    def hindrance(self, within_s: float) -> str:
        """Describe what has recently delayed batches."""
        ...


@dataclass(frozen=True, slots=True)
class _PendingChange:
    """A change to submit: the new version (None for a deletion) and the resource's previous state."""

    name: str
    version: Version | None
    mark: bytes
    before: ResourceState | None
    patient: str
    is_error: bool = False

    @property
    def fate(self) -> SyncStatus:
        """The resource's status after a successful submission."""
        return SyncStatus.GONE if self.version is None else SyncStatus.TAKEN

    @property
    def is_there(self) -> bool:
        """Whether the queue may hold an earlier version."""
        return self.before is not None and self.before.is_there

    @property
    def was_rejected(self) -> bool:
        """Whether the previous attempt at this resource was rejected."""
        return self.before is not None and self.before.fate is SyncStatus.REFUSED

    @property
    def times(self) -> int:
        """The sequence number of this change to the resource."""
        return 1 + (0 if self.before is None else self.before.times)

    def settled(self, fate: SyncStatus) -> ResourceState:
        """Return the resource's new state. If the change was not submitted, the earlier version's patient is kept."""
        went = fate in _WENT
        patient = (
            self.before.patient if self.before is not None and self.is_there and not went else self.patient
        )
        times = self.times if went else max(self.times - 1, int(self.is_there))
        return ResourceState(self.name, patient, self.mark, fate, times)

    def leaving(self) -> ResourceState:
        """Return the state to store before a first submission. It has no version hash, so a crash causes a retry."""
        return ResourceState(self.name, self.patient, b"", SyncStatus.LEAVING, self.times - 1)


@dataclass(slots=True)
class PendingBatches:
    """A summary of the pending batches: their number, one of their keys, and resource counts by type."""

    count: int = 0
    key: bytes = b""
    kinds: Counter[str] = field(default_factory=Counter)

    def add(self, key: bytes, names: Iterable[str]) -> None:
        """Count a batch. Only types are kept, because a resource id may be a patient identifier."""
        self.count += 1
        self.key = self.key or key
        self.kinds.update(name.partition("/")[0] for name in names)


@dataclass(slots=True)
class SubmissionStats:
    """Statistics since the process started.

    `left_out` has recent errors by resource, and `merged` recent patient merges.
    """

    taken: int = 0
    taken_out: int = 0
    left_out: dict[str, str] = field(default_factory=dict)
    merged: dict[str, str] = field(default_factory=dict)

    _deletions: Counter[bytes] = field(default_factory=Counter)
    """The number of deletions in each pending batch."""

    def note(self, name: str, version: Version | None, batch: bytes) -> None:
        """Count a change that the queue has stored. A deletion counts only once it is recorded."""
        self.left_out.pop(name, None)
        if version is None:
            self._deletions[batch] += 1
            return
        self.taken += 1
        if version.replaced_by:
            _put(self.merged, name, version.replaced_by)

    def settle(self, batch: bytes, *, is_recorded: bool) -> None:
        """Count a finished batch's deletions, unless it was rejected and their resources are still in the chart."""
        deletions = self._deletions.pop(batch, 0)
        self.taken_out += deletions if is_recorded else 0

    def leave_out(self, name: str, refusal: Refused) -> None:
        """Record why a resource was rejected."""
        _put(self.left_out, name, f"{refusal.code}: {refusal.detail}"[:TOLD_CHARS_MAX])

    def unread(self, kind: str, count: int) -> None:
        """Record the number of entries in a page or file that were invalid JSON or lacked a type or id."""
        if count:
            _put(self.left_out, kind, f"following.bad_answer: {count} entries cannot be read")


def _put(told: dict[str, str], name: str, what: str) -> None:
    told.pop(name, None)
    told[name] = what
    if len(told) > TOLD_MAX:
        del told[next(iter(told))]


class ChangeSubmitter:
    """Submits changes to the queue. `secret` (32 bytes) keys the stored version hashes, so they cannot be guessed."""

    def __init__(
        self,
        road: IngestionPort,
        known: SyncStateStore,
        beside: ReferenceCache,
        patients: Patients,
        base: str,
        secret: bytes,
        skipped: SkippedResources,
        audit: AuditTrail | None = None,
    ) -> None:
        self.skipped: Final = skipped
        self._audit = audit
        self.told: Final = SubmissionStats()
        self._road = road
        self._known = known
        self._beside = beside
        self._patients = patients
        self._base = base
        self._secret = secret
        self._turns = asyncio.Semaphore(AT_ONCE_MAX)

    async def take(self, found: Iterable[Version], *, again: bool = False) -> int:
        """Durably submit the new versions among `found`, and return their number.

        `again` also retries held and rejected ones. Raises Refused if submission is currently impossible.
        """
        came = newest(one for one in found if not self._patients.is_opt_out_list(one.name))
        known = await asyncio.to_thread(self._known.find, came)
        for one in came.values():
            if one.is_nobodys or one.kind == PATIENT:
                self._beside.keep(one)
        settled = (SyncStatus.TAKEN,) if again else (SyncStatus.TAKEN, SyncStatus.HELD, SyncStatus.REFUSED)
        fresh = []
        for one in came.values():
            before, mark = known.get(one.name), self.mark(one)
            if one.is_nobodys or (before is not None and before.mark == mark and before.fate in settled):
                continue
            patient = one.patient or await self._of_records(one)
            fresh.append(_PendingChange(one.name, one, mark, before, patient, is_error=one.is_error))
        fresh = await self._undecided(await self._not_erased(fresh))
        moved = [one for one in fresh if _is_moved(one)]
        if moved:
            await self.gone([one.name for one in moved], is_error=True)
            known |= await asyncio.to_thread(self._known.find, [one.name for one in moved])
            fresh = [replace(one, before=known.get(one.name)) for one in fresh]
        return await self._submit_by_patient([one for one in fresh if not await self._is_held(one)])

    async def skip_unreadable(self, kind: str, entries: Sequence[bytes]) -> None:
        """Hold the entries of a page or file that cannot be read. Raises Refused `review.full` or `database.*`."""
        if entries:
            await asyncio.to_thread(self.skipped.hold_unreadable, kind, entries)
            self.told.unread(kind, len(entries))

    async def gone(self, names: Iterable[str], *, is_error: bool = False) -> int:
        """Submit the deletion of these resources. `is_error` means that they were filed under the wrong patient."""
        known = await asyncio.to_thread(self._known.find, names)
        news = [
            _PendingChange(one.name, None, b"", one, one.patient, is_error=is_error) for one in known.values()
        ]
        never = [one.settled(SyncStatus.GONE) for one in news if not one.is_there]
        await self._close([one for one in news if not one.is_there], "The server has deleted the resource.")
        await asyncio.to_thread(self._known.note, never)
        return await self._submit_by_patient([one for one in news if one.is_there])

    async def settle(self) -> None:
        """Wait until no batch is pending, including those from earlier processes.

        Raises:
            Refused: `following.undecided` after UNDECIDED_MAX_S without progress. The batches stay queued.
        """
        waiting = await self.look_back()
        until_s = monotonic_s() + UNDECIDED_MAX_S
        while waiting.count:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(until_s - monotonic_s()):
                    await self._road.settled(waiting.key)
            before, waiting = waiting, await self.look_back()
            if waiting.count < before.count:
                until_s = monotonic_s() + UNDECIDED_MAX_S
            elif monotonic_s() >= until_s:
                kinds = ", ".join(f"{kind} {count}" for kind, count in sorted(waiting.kinds.items()))
                raise Refused(
                    "following.undecided",
                    f"nothing was recorded for {UNDECIDED_MAX_S:g} s; what still waits: {kinds}; "
                    f"{self._road.hindrance(UNDECIDED_MAX_S)}",
                )

    async def look_back(self) -> PendingBatches:
        """Check the pending batches, mark rejected ones for a later retry, and return those still pending."""
        after, waiting = b"", PendingBatches()
        while some := await asyncio.to_thread(self._known.handed, after, LOOKED_AT):
            after, decided = some[-1][0], []
            for key, names in some:
                taken = await self._road.standing(key)
                if taken is not None and taken.standing is QueuedBatchStatus.PENDING:
                    waiting.add(key, names)
                    continue
                decided.append(key)
                is_recorded = taken is not None and taken.standing is QueuedBatchStatus.ANCHORED
                self.told.settle(key, is_recorded=is_recorded)
                if not is_recorded:
                    code = _FORGOTTEN if taken is None else taken.code
                    known = await asyncio.to_thread(self._known.find, names)
                    lost = [
                        one._replace(fate=SyncStatus.REFUSED) for one in known.values() if one.fate in _WENT
                    ]
                    await asyncio.to_thread(self._known.note, lost)
                    for one in lost:
                        self.told.leave_out(one.name, refused_by_others(code, ""))
            await asyncio.to_thread(self._known.decided, decided)
        return waiting

    def mark(self, one: Version) -> bytes:
        """Return the keyed hash that identifies a version."""
        return _MARK.digest(self._secret, one.mark.encode() or one.raw)[:MARK_BYTES]

    # --- patients -----------------------------------------------------------------------------------------------------

    async def _of_records(self, one: Version) -> str:
        """Infer a resource's patient from the records that it references, or return an empty string."""
        known = await asyncio.to_thread(self._known.find, one.links)
        whose = {thing.patient for thing in known.values()} - {""}
        return whose.pop() if len(whose) == 1 else ""

    async def _not_erased(self, news: list[_PendingChange]) -> list[_PendingChange]:
        """Drop the changes of erased patients. One that left a living patient's chart is withdrawn from it."""
        erased = await asyncio.to_thread(
            self._known.erased_patients, {one.patient or one.name for one in news}
        )
        dropped = [one for one in news if (one.patient or one.name) in erased]
        if dropped:
            await self.gone([one.name for one in dropped if _is_moved(one)], is_error=True)
            await asyncio.to_thread(self._known.note, [one.leaving() for one in dropped])
        kept = [one for one in news if (one.patient or one.name) not in erased]
        if people := [one.version for one in kept if one.version and one.name == one.patient]:
            await asyncio.to_thread(self._known.link, {one.name: self.skipped.numbers(one) for one in people})
        return kept

    async def _undecided(self, news: list[_PendingChange]) -> list[_PendingChange]:
        """Drop the rejected versions that a reviewer has since replayed or discarded."""
        retried = [
            one.before for one in news if one.before and one.was_rejected and one.before.mark == one.mark
        ]
        decided = await asyncio.to_thread(self.skipped.decided, retried) if retried else {}
        replayed = [one for one in news if decided.get(one.name) is State.RESOLVED]
        if replayed:
            await asyncio.to_thread(self._known.note, [one.settled(SyncStatus.TAKEN) for one in replayed])
        for name in decided:
            self.told.left_out.pop(name, None)
        return [one for one in news if one.name not in decided]

    async def _skip(self, news: Sequence[_PendingChange], refusal: Refused) -> None:
        """Hold one patient's rejected changes for review, and only then mark them as skipped."""
        patient = news[0].patient
        try:
            if refusal.code == ERASED:
                raise refusal
            who = await self._beside.find(patient) if patient else None
            for one in news:
                sent = (
                    []
                    if one.version is None
                    else [*await self._beside.of(patient, [one.version]), one.version]
                )
                await asyncio.to_thread(
                    self.skipped.hold, one.settled(SyncStatus.REFUSED), sent, who, refusal
                )
        except Refused as error:
            if error.code != ERASED:
                raise
            await asyncio.to_thread(self._known.erase, {one.patient or one.name for one in news})
        else:
            replaced = [
                one for one in news if one.before and one.was_rejected and one.before.mark != one.mark
            ]
            await self._close(replaced, "The server has sent another version, which is held too.")
            for one in news:
                self.told.leave_out(one.name, refusal)
        await asyncio.to_thread(self._known.note, [one.settled(SyncStatus.REFUSED) for one in news])
        await self._record(len(news), refusal.code)

    async def _close(self, news: Sequence[_PendingChange], reason: str) -> None:
        """Close the review items of these resources' rejected versions."""
        rejected = [one.before for one in news if one.before and one.was_rejected]
        # An interrupted retry has overwritten the rejected state.
        rejected += [
            one.settled(one.fate) for one in news if one.before and one.before.fate is SyncStatus.LEAVING
        ]
        if rejected:
            await asyncio.to_thread(self.skipped.close, rejected, reason)

    async def _record(self, count: int, code: str = "", batch: AcceptedBatch | None = None) -> None:
        if self._audit is not None:
            await self._audit.record(
                Activity(
                    IMPORT,
                    f"FHIR connector, {count} changes {code or 'accepted'}",
                    outcome_of(code),
                    system=self._base,
                    address=urlsplit(self._base).hostname or "",
                    patients=batch.patients if batch else (),
                    records=[one for one in batch.records if one] if batch else (),
                )
            )

    async def _is_held(self, one: _PendingChange) -> bool:
        """Return whether a resource must not be imported, and record why. A retraction is never held."""
        if one.version is None or (one.is_error and one.is_there):
            return False
        if not one.patient:
            if self._patients.is_restricted:
                reason = (
                    "it does not refer to exactly one Patient by id, so the patient lists cannot be applied"
                )
                await self._skip([one], Refused("bundle.no_patient", reason))
            return self._patients.is_restricted
        who = one.version if one.name == one.patient else None
        if not await self._patients.is_out(one.patient, who, self._beside.find):
            return False
        if one.before is None or one.before.fate is not SyncStatus.HELD or one.before.mark != one.mark:
            await asyncio.to_thread(self._known.note, [one.settled(SyncStatus.HELD)])
        return True

    # --- submission ---------------------------------------------------------------------------------------------------

    async def _submit_by_patient(self, news: Sequence[_PendingChange]) -> int:
        """Submit changes grouped by patient, with different patients in parallel."""
        theirs: dict[str, list[_PendingChange]] = {}
        for one in news:
            theirs.setdefault(one.patient, []).append(one)
        if leaving := [one.leaving() for one in news if not one.is_there]:
            await asyncio.to_thread(self._known.note, leaving)

        async def of(patient: str) -> None:
            async with self._turns:
                for some in _portions(sorted(theirs[patient], key=lambda one: one.name != patient)):
                    await self._submit_batch(patient, some)

        for ended in await asyncio.gather(*map(of, theirs), return_exceptions=True):
            if ended is not None:
                raise ended
        return len(news)

    async def _submit_batch(self, patient: str, news: Sequence[_PendingChange]) -> None:
        """Submit one batch, bisecting it if it is rejected."""
        try:
            batch = await self._deliver(patient, news)
        except Refused as refusal:
            if is_transient_error(refusal) or refusal.code in _LATER or refusal.code.startswith("following."):
                raise
            if len(news) > 1 and not refusal.code.startswith(_OF_PERSON):
                half = len(news) // 2
                await self._submit_batch(patient, news[:half])
                await self._submit_batch(patient, news[half:])
                return
            await self._skip(news, refusal)
            # A resource id may be a patient identifier, so it appears in `--status` but not in the log.
            _log.warning("following.left_out", code=refusal.code, type=news[0].name.partition("/")[0])
        else:
            await self._close(news, "A later attempt has imported the resource.")
            for merged in (one.version for one in news if one.version and one.version.replaced_by):
                survivor = await self._beside.find(merged.replaced_by)
                await asyncio.to_thread(self.skipped.hold_merge, merged, survivor)
            await asyncio.to_thread(self._known.note, [one.settled(one.fate) for one in news], batch.key)
            for one in news:
                self.told.note(one.name, one.version, batch.key)
            await self._record(len(news), batch=batch)

    async def _deliver(self, patient: str, news: Sequence[_PendingChange]) -> AcceptedBatch:
        versions = [one.version for one in news if one.version is not None]
        beside = await self._beside.of(patient, versions) if versions else []
        says_whose = all(one.kind == PATIENT or is_patient_specific(one.kind) for one in versions)
        delivery = self._delivery(news, beside if says_whose else await self._with(patient, beside))
        try:
            batch = await self._road.take(delivery)
        except Refused as refusal:
            if refusal.code != _UNKNOWN_PATIENT or not patient or not says_whose:
                raise
            # The queue does not know the patient, so retry with the Patient resource included.
            delivery = self._delivery(news, await self._with(patient, beside))
            batch = await self._road.take(delivery)
        self._beside.given(patient, beside)
        return batch

    async def _with(self, patient: str, beside: Sequence[Version]) -> Sequence[Version]:
        who = await self._beside.find(patient) if patient else None
        return beside if who is None else [who, *beside]

    def _delivery(self, news: Sequence[_PendingChange], beside: Sequence[Version]) -> IngestionBatch:
        """Build a batch and its idempotency key.

        The key excludes shared resources, whose versions may differ after a crash. A deletion gets a random key,
        because it has no version hash and repeating it is harmless.
        """
        own = {one.name for one in news}
        changes = [Change(one.name, one.raw) for one in beside if one.name not in own]
        said = []
        for one in news:
            raw = None if one.version is None else one.version.raw
            changes.append(Change(one.name, raw, is_error=one.is_error))
            said += [one.name.encode(), one.times.to_bytes(8, "big"), one.mark or random(MARK_BYTES)]
        return IngestionBatch(
            _KEY.digest(self._secret, self._base.encode(), *said), self._base, tuple(changes)
        )


def _is_moved(one: _PendingChange) -> bool:
    """Return whether the resource previously belonged to another patient."""
    return one.before is not None and one.is_there and bool(one.patient) and one.before.patient != one.patient


def _portions(news: Sequence[_PendingChange]) -> Iterator[list[_PendingChange]]:
    """Split changes into batches within the count and size limits."""
    some: list[_PendingChange] = []
    size = 0
    for one in news:
        length = 0 if one.version is None else len(one.version.raw)
        if some and (len(some) == DELIVERY_CHANGES_MAX or size + length > DELIVERY_BYTES_MAX):
            yield some
            some, size = [], 0
        some.append(one)
        size += length
    if some:
        yield some
