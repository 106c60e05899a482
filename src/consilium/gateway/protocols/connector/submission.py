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
from consilium.gateway.protocols.audit.events import IMPORT, Activity, outcome_of
from consilium.gateway.protocols.audit.trail import AuditTrail
from consilium.gateway.protocols.connector.large_files import LargeFiles, is_too_large
from consilium.gateway.protocols.connector.patients import Patients
from consilium.gateway.protocols.connector.references import ReferenceCache
from consilium.gateway.protocols.connector.skipped import ERASED, SkippedResources
from consilium.gateway.protocols.connector.state_store import ResourceState, SyncStateStore, SyncStatus
from consilium.gateway.protocols.connector.versions import PATIENT, Version, newest
from consilium.ingest.queue.api import KEY_BYTES, AcceptedBatch, Change, IngestionBatch, QueuedBatchStatus
from consilium.ingest.readers.shared_resources import is_patient_specific
from consilium.ingest.review.items import State
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused, refused_by_others
from consilium.runtime.clock import monotonic_s
from consilium.runtime.transient_errors import is_transient_error

BATCH_CHANGES_MAX: Final = 500
BATCH_BYTES_MAX: Final = 16 * 1024 * 1024
CONCURRENT_BATCHES_MAX: Final = 16
"""The number of concurrent submissions. The queue commits concurrent batches together."""
VERSION_HASH_BYTES: Final = 16
_UNKNOWN_PATIENT: Final = "receiving.unknown_patient"

_PATIENT_ERROR_CODES: Final = (
    "bundle.person_",
    _UNKNOWN_PATIENT,
    "records.other_custodian",
    "records.enrolment_suspended",
    "erasure.erased",
)
"""Errors that apply to all of a patient's records, so that bisecting would not help."""
_FORGOTTEN: Final = "receiving.unusable"
_SUBMITTED_STATUSES: Final = (SyncStatus.TAKEN, SyncStatus.GONE)
"""The statuses of changes that the queue has stored."""
PENDING_PAGE_SIZE: Final = 1_000
UNDECIDED_MAX_S: Final = 300.0
"""How long to wait without any batch completing. A first run can take hours, so only stalls time out."""
REPORTED_MAX: Final = 20
REPORTED_CHARS_MAX: Final = 300

_MARK: Final = Tag("consilium/following-version/1")
_KEY: Final = Tag("consilium/following-delivery/1")
_log: Final = structlog.get_logger("gateway")


class IngestionPort(Protocol):
    """The part of the ingestion pipeline (`ingest.queue.pipeline.IngestionPipeline`) that the connector uses."""

    async def take(self, delivery: IngestionBatch) -> AcceptedBatch:
        """Store a batch durably, or raise Refused."""
        ...

    async def status(self, key: bytes) -> AcceptedBatch | None:
        """Return a batch's status, or None if it is unknown."""
        ...

    async def settled(self, key: bytes) -> AcceptedBatch | None:
        """Wait until the ledger has recorded or rejected a batch, and return its status."""
        ...

    def describe_delay(self, within_s: float) -> str:
        """Describe what has recently delayed batches."""
        ...


@dataclass(frozen=True, slots=True)
class _PendingChange:
    """A change to submit: the new version (None for a deletion) and the resource's previous state."""

    name: str
    version: Version | None
    version_hash: bytes
    previous_state: ResourceState | None
    patient: str
    is_error: bool = False

    @property
    def final_status(self) -> SyncStatus:
        """The resource's status after a successful submission."""
        return SyncStatus.GONE if self.version is None else SyncStatus.TAKEN

    @property
    def was_submitted(self) -> bool:
        """Whether the queue may hold an earlier version."""
        return self.previous_state is not None and self.previous_state.is_submitted

    @property
    def was_rejected(self) -> bool:
        """Whether the previous attempt at this resource was rejected."""
        return self.previous_state is not None and self.previous_state.fate is SyncStatus.REFUSED

    @property
    def sequence_number(self) -> int:
        """The sequence number of this change to the resource."""
        return 1 + (0 if self.previous_state is None else self.previous_state.times)

    def new_state(self, status: SyncStatus) -> ResourceState:
        """Return the resource's new state. If the change was not submitted, the earlier version's patient is kept."""
        is_submitted = status in _SUBMITTED_STATUSES
        patient = (
            self.previous_state.patient
            if self.previous_state is not None and self.was_submitted and not is_submitted
            else self.patient
        )
        submission_count = (
            self.sequence_number if is_submitted else max(self.sequence_number - 1, int(self.was_submitted))
        )
        return ResourceState(self.name, patient, self.version_hash, status, submission_count)

    def in_flight_state(self) -> ResourceState:
        """Return the state to store before a first submission. It has no version hash, so a crash causes a retry."""
        return ResourceState(self.name, self.patient, b"", SyncStatus.LEAVING, self.sequence_number - 1)


@dataclass(slots=True)
class PendingBatches:
    """A summary of the pending batches: their number, one of their keys, and resource counts by type."""

    count: int = 0
    key: bytes = b""
    counts_by_type: Counter[str] = field(default_factory=Counter)

    def add(self, batch_key: bytes, references: Iterable[str]) -> None:
        """Count a batch. Only types are kept, because a resource id may be a patient identifier."""
        self.count += 1
        self.key = self.key or batch_key
        self.counts_by_type.update(reference.partition("/")[0] for reference in references)


@dataclass(slots=True)
class SubmissionStats:
    """Statistics since the process started.

    `errors_by_name` has recent errors by resource, and `merged` has recent patient merges.
    """

    imported_count: int = 0
    retracted_count: int = 0
    errors_by_name: dict[str, str] = field(default_factory=dict)
    merged: dict[str, str] = field(default_factory=dict)

    _deletions: Counter[bytes] = field(default_factory=Counter)
    """The number of deletions in each pending batch."""

    def count_change(self, reference: str, version: Version | None, batch_key: bytes) -> None:
        """Count a change that the queue has stored. A deletion counts only once it is recorded."""
        self.errors_by_name.pop(reference, None)
        if version is None:
            self._deletions[batch_key] += 1
            return
        self.imported_count += 1
        if version.replaced_by:
            _remember_recent(self.merged, reference, version.replaced_by)

    def settle(self, batch_key: bytes, *, is_recorded: bool) -> None:
        """Add a finished batch's deletions to the count of retractions. A rejected batch is not counted, because its
        resources are still in the chart.
        """
        deletions = self._deletions.pop(batch_key, 0)
        self.retracted_count += deletions if is_recorded else 0

    def record_rejection(self, reference: str, refusal: Refused) -> None:
        """Record why a resource was rejected."""
        _remember_recent(
            self.errors_by_name, reference, f"{refusal.code}: {refusal.detail}"[:REPORTED_CHARS_MAX]
        )

    def record_unreadable(self, resource_type: str, count: int) -> None:
        """Record the number of entries in a page or file that were invalid JSON or lacked a type or id."""
        if count:
            _remember_recent(
                self.errors_by_name, resource_type, f"following.bad_answer: {count} entries cannot be read"
            )


def _remember_recent(recent_entries: dict[str, str], key: str, text: str) -> None:
    recent_entries.pop(key, None)
    recent_entries[key] = text
    if len(recent_entries) > REPORTED_MAX:
        del recent_entries[next(iter(recent_entries))]


class ChangeSubmitter:
    """Submits changes to the queue. `secret` (32 bytes) keys the stored version hashes, so they cannot be guessed."""

    def __init__(
        self,
        pipeline: IngestionPort,
        state_store: SyncStateStore,
        reference_cache: ReferenceCache,
        patients: Patients,
        base: str,
        secret: bytes,
        skipped: SkippedResources,
        audit: AuditTrail | None = None,
        large_files: LargeFiles | None = None,
    ) -> None:
        self._large_files = large_files
        self.skipped: Final = skipped
        self._audit = audit
        self.stats: Final = SubmissionStats()
        self._pipeline = pipeline
        self._state_store = state_store
        self._reference_cache = reference_cache
        self._patients = patients
        self._base = base
        self._secret = secret
        self._batch_slots = asyncio.Semaphore(CONCURRENT_BATCHES_MAX)

    async def submit(self, versions: Iterable[Version], *, is_retry: bool = False) -> int:
        """Durably submit the new ones among `versions`, and return their number.

        With `is_retry`, held and rejected versions are submitted again. Raises Refused if submission is currently
        impossible.
        """
        versions_by_name = newest(
            version for version in versions if not self._patients.is_opt_out_list(version.name)
        )
        states_by_name = await asyncio.to_thread(self._state_store.find, versions_by_name)
        for version in versions_by_name.values():
            if version.is_shared or version.resource_type == PATIENT:
                self._reference_cache.add(version)
        final_statuses = (
            (SyncStatus.TAKEN,) if is_retry else (SyncStatus.TAKEN, SyncStatus.HELD, SyncStatus.REFUSED)
        )
        changes = []
        for version in versions_by_name.values():
            previous_state, version_hash = states_by_name.get(version.name), self.hash_version(version)
            if version.is_shared or (
                previous_state is not None
                and previous_state.mark == version_hash
                and previous_state.fate in final_statuses
            ):
                continue
            patient = version.patient or await self._infer_patient(version)
            changes.append(
                _PendingChange(
                    version.name, version, version_hash, previous_state, patient, is_error=version.is_error
                )
            )
        changes = await self._drop_reviewed(await self._drop_erased(changes))
        moved_changes = [change for change in changes if _is_moved(change)]
        if moved_changes:
            await self.submit_deletions([change.name for change in moved_changes], is_error=True)
            states_by_name |= await asyncio.to_thread(
                self._state_store.find, [change.name for change in moved_changes]
            )
            changes = [replace(change, previous_state=states_by_name.get(change.name)) for change in changes]
        return await self._submit_by_patient(
            [change for change in changes if not await self._is_held(change)]
        )

    async def skip_unreadable(self, resource_type: str, entries: Sequence[bytes]) -> None:
        """Put the unparsable entries of a page or export file in the review queue. Raises Refused `review.full` or
        `database.*`.
        """
        if entries:
            await asyncio.to_thread(self.skipped.hold_unreadable, resource_type, entries)
            self.stats.record_unreadable(resource_type, len(entries))

    async def submit_deletions(self, references: Iterable[str], *, is_error: bool = False) -> int:
        """Submit the deletion of these resources. `is_error` means that they were filed under the wrong patient."""
        states_by_name = await asyncio.to_thread(self._state_store.find, references)
        changes = [
            _PendingChange(state.name, None, b"", state, state.patient, is_error=is_error)
            for state in states_by_name.values()
        ]
        never_submitted = [
            change.new_state(SyncStatus.GONE) for change in changes if not change.was_submitted
        ]
        await self._close_review_items(
            [change for change in changes if not change.was_submitted], "The server has deleted the resource."
        )
        await asyncio.to_thread(self._state_store.save_states, never_submitted)
        return await self._submit_by_patient([change for change in changes if change.was_submitted])

    async def settle(self) -> None:
        """Wait until no batch is pending, including those from earlier processes.

        Raises:
            Refused: `following.undecided` after UNDECIDED_MAX_S without progress. The batches stay queued.
        """
        pending_batches = await self.check_pending()
        until_s = monotonic_s() + UNDECIDED_MAX_S
        while pending_batches.count:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(until_s - monotonic_s()):
                    await self._pipeline.settled(pending_batches.key)
            previous_pending, pending_batches = pending_batches, await self.check_pending()
            if pending_batches.count < previous_pending.count:
                until_s = monotonic_s() + UNDECIDED_MAX_S
            elif monotonic_s() >= until_s:
                type_counts = ", ".join(
                    f"{resource_type} {count}"
                    for resource_type, count in sorted(pending_batches.counts_by_type.items())
                )
                raise Refused(
                    "following.undecided",
                    f"nothing was recorded for {UNDECIDED_MAX_S:g} s; still pending: {type_counts}; "
                    f"{self._pipeline.describe_delay(UNDECIDED_MAX_S)}",
                )

    async def check_pending(self) -> PendingBatches:
        """Check the pending batches, mark rejected ones for a later retry, and return those still pending."""
        after_key, pending_batches = b"", PendingBatches()
        while batch_page := await asyncio.to_thread(
            self._state_store.pending_batches, after_key, PENDING_PAGE_SIZE
        ):
            after_key, finished_keys = batch_page[-1][0], []
            for key, names in batch_page:
                queued_batch = await self._pipeline.status(key)
                if queued_batch is not None and queued_batch.status is QueuedBatchStatus.PENDING:
                    pending_batches.add(key, names)
                    continue
                finished_keys.append(key)
                is_recorded = queued_batch is not None and queued_batch.status is QueuedBatchStatus.ANCHORED
                self.stats.settle(key, is_recorded=is_recorded)
                if not is_recorded:
                    code = _FORGOTTEN if queued_batch is None else queued_batch.code
                    states_by_name = await asyncio.to_thread(self._state_store.find, names)
                    rejected_states = [
                        state._replace(fate=SyncStatus.REFUSED)
                        for state in states_by_name.values()
                        if state.fate in _SUBMITTED_STATUSES
                    ]
                    await asyncio.to_thread(self._state_store.save_states, rejected_states)
                    for state in rejected_states:
                        self.stats.record_rejection(state.name, refused_by_others(code, ""))
            await asyncio.to_thread(self._state_store.untrack, finished_keys)
        return pending_batches

    def hash_version(self, version: Version) -> bytes:
        """Return the keyed hash that identifies a version."""
        return _MARK.digest(self._secret, version.version_tag.encode() or version.raw)[:VERSION_HASH_BYTES]

    # --- patients -----------------------------------------------------------------------------------------------------

    async def _infer_patient(self, version: Version) -> str:
        """Infer a resource's patient from the records that it references, or return an empty string."""
        states_by_name = await asyncio.to_thread(self._state_store.find, version.links)
        patients = {state.patient for state in states_by_name.values()} - {""}
        return patients.pop() if len(patients) == 1 else ""

    async def _drop_erased(self, changes: list[_PendingChange]) -> list[_PendingChange]:
        """Drop the changes of erased patients. A record that has moved to an erased patient is still withdrawn from its
        earlier chart.
        """
        erased_patients = await asyncio.to_thread(
            self._state_store.erased_patients, {change.patient or change.name for change in changes}
        )
        dropped_changes = [change for change in changes if (change.patient or change.name) in erased_patients]
        if dropped_changes:
            await self.submit_deletions(
                [change.name for change in dropped_changes if _is_moved(change)], is_error=True
            )
            await asyncio.to_thread(
                self._state_store.save_states, [change.in_flight_state() for change in dropped_changes]
            )
        remaining_changes = [
            change for change in changes if (change.patient or change.name) not in erased_patients
        ]
        if patient_versions := [
            change.version for change in remaining_changes if change.version and change.name == change.patient
        ]:
            await asyncio.to_thread(
                self._state_store.link,
                {version.name: self.skipped.numbers(version) for version in patient_versions},
            )
            await asyncio.to_thread(self._state_store.describe, patient_versions)
        return remaining_changes

    async def _drop_reviewed(self, changes: list[_PendingChange]) -> list[_PendingChange]:
        """Drop the rejected versions that a reviewer has since replayed or discarded."""
        retried_states = [
            change.previous_state
            for change in changes
            if change.previous_state
            and change.was_rejected
            and change.previous_state.mark == change.version_hash
        ]
        review_states = (
            await asyncio.to_thread(self.skipped.reviewed_states, retried_states) if retried_states else {}
        )
        replayed_changes = [change for change in changes if review_states.get(change.name) is State.RESOLVED]
        if replayed_changes:
            await asyncio.to_thread(
                self._state_store.save_states,
                [change.new_state(SyncStatus.TAKEN) for change in replayed_changes],
            )
        for name in review_states:
            self.stats.errors_by_name.pop(name, None)
        return [change for change in changes if change.name not in review_states]

    async def _skip(self, changes: Sequence[_PendingChange], refusal: Refused) -> None:
        """Hold one patient's rejected changes for review, and only then mark them as skipped."""
        patient = changes[0].patient
        try:
            if refusal.code == ERASED:
                raise refusal
            patient_version = await self._reference_cache.find(patient) if patient else None
            for change in changes:
                held_versions = (
                    []
                    if change.version is None
                    else [*await self._reference_cache.needed_for(patient, [change.version]), change.version]
                )
                await asyncio.to_thread(
                    self.skipped.hold,
                    change.new_state(SyncStatus.REFUSED),
                    held_versions,
                    patient_version,
                    refusal,
                )
        except Refused as error:
            if error.code != ERASED:
                raise
            await asyncio.to_thread(
                self._state_store.erase, {change.patient or change.name for change in changes}
            )
        else:
            replaced_changes = [
                change
                for change in changes
                if change.previous_state
                and change.was_rejected
                and change.previous_state.mark != change.version_hash
            ]
            await self._close_review_items(
                replaced_changes, "The server has sent another version, which is held too."
            )
            for change in changes:
                self.stats.record_rejection(change.name, refusal)
        await asyncio.to_thread(
            self._state_store.save_states, [change.new_state(SyncStatus.REFUSED) for change in changes]
        )
        await self._record_audit_event(len(changes), refusal.code)

    async def _close_review_items(self, changes: Sequence[_PendingChange], reason: str) -> None:
        """Close the review items of these resources' rejected versions."""
        rejected_states = [
            change.previous_state for change in changes if change.previous_state and change.was_rejected
        ]
        # An interrupted retry has overwritten the rejected state.
        rejected_states += [
            change.new_state(change.final_status)
            for change in changes
            if change.previous_state and change.previous_state.fate is SyncStatus.LEAVING
        ]
        if rejected_states:
            await asyncio.to_thread(self.skipped.close, rejected_states, reason)

    async def _record_audit_event(
        self, change_count: int, error_code: str = "", batch: AcceptedBatch | None = None
    ) -> None:
        if self._audit is not None:
            await self._audit.record(
                Activity(
                    IMPORT,
                    f"FHIR connector, {change_count} changes {error_code or 'accepted'}",
                    outcome_of(error_code),
                    system=self._base,
                    address=urlsplit(self._base).hostname or "",
                    patients=batch.patients if batch else (),
                    records=[record_id for record_id in batch.records if record_id] if batch else (),
                )
            )

    async def _is_held(self, change: _PendingChange) -> bool:
        """Return whether a change must not be imported because its patient is or may be excluded, and record why. A
        retraction is always imported.
        """
        if change.version is None or (change.is_error and change.was_submitted):
            return False
        if not change.patient:
            if self._patients.is_restricted:
                reason = (
                    "it does not refer to exactly one Patient by id, so the patient lists cannot be applied. "
                    "Assign it to its patient, so that a replay can apply them"
                )
                await self._skip([change], Refused("bundle.no_patient", reason))
            return self._patients.is_restricted
        patient_version = change.version if change.name == change.patient else None
        if not await self._patients.is_excluded(change.patient, patient_version, self._reference_cache.find):
            return False
        if (
            change.previous_state is None
            or change.previous_state.fate is not SyncStatus.HELD
            or change.previous_state.mark != change.version_hash
        ):
            await asyncio.to_thread(self._state_store.save_states, [change.new_state(SyncStatus.HELD)])
        return True

    # --- submission ---------------------------------------------------------------------------------------------------

    async def _submit_by_patient(self, changes: Sequence[_PendingChange]) -> int:
        """Submit changes grouped by patient, with different patients in parallel."""
        changes_by_patient: dict[str, list[_PendingChange]] = {}
        for change in changes:
            changes_by_patient.setdefault(change.patient, []).append(change)
        if in_flight_states := [change.in_flight_state() for change in changes if not change.was_submitted]:
            await asyncio.to_thread(self._state_store.save_states, in_flight_states)

        async def submit_patient(patient: str) -> None:
            async with self._batch_slots:
                for batch_changes in _split_batches(
                    sorted(changes_by_patient[patient], key=lambda change: change.name != patient)
                ):
                    await self._submit_batch(patient, batch_changes)

        for error in await asyncio.gather(*map(submit_patient, changes_by_patient), return_exceptions=True):
            if error is not None:
                raise error
        return len(changes)

    async def _submit_batch(self, patient_reference: str, changes: Sequence[_PendingChange]) -> None:
        """Submit one batch, bisecting it if it is rejected."""
        try:
            batch = await self._enqueue(patient_reference, changes)
        except Refused as refusal:
            # A restore suspends only new patients, and the other patients' changes must not wait for that.
            # A failure of the database or of the source server says nothing about these changes.
            if (
                (is_transient_error(refusal) and refusal.code != "records.enrolment_suspended")
                or refusal.code in database_errors.CODES
                or refusal.code.startswith("following.")
            ):
                raise
            if len(changes) > 1 and not refusal.code.startswith(_PATIENT_ERROR_CODES):
                half = len(changes) // 2
                await self._submit_batch(patient_reference, changes[:half])
                await self._submit_batch(patient_reference, changes[half:])
                return
            await self._skip(changes, refusal)
            # A resource id may be a patient identifier, so it appears in `--status` but not in the log.
            _log.warning("following.left_out", code=refusal.code, type=changes[0].name.partition("/")[0])
        else:
            await self._close_review_items(changes, "A later attempt has imported the resource.")
            for merged_version in (
                change.version for change in changes if change.version and change.version.replaced_by
            ):
                survivor = await self._reference_cache.find(merged_version.replaced_by)
                await asyncio.to_thread(self.skipped.hold_merge, merged_version, survivor)
            await asyncio.to_thread(
                self._state_store.save_states,
                [change.new_state(change.final_status) for change in changes],
                batch.key,
            )
            for change in changes:
                self.stats.count_change(change.name, change.version, batch.key)
            await self._record_audit_event(len(changes), batch=batch)

    async def _enqueue(self, patient_reference: str, changes: Sequence[_PendingChange]) -> AcceptedBatch:
        versions = [change.version for change in changes if change.version is not None]
        shared_versions = (
            await self._reference_cache.needed_for(patient_reference, versions) if versions else []
        )
        names_patient = all(
            version.resource_type == PATIENT or is_patient_specific(version.resource_type)
            for version in versions
        )
        new_batch = self._build_batch(
            changes,
            shared_versions
            if names_patient
            else await self._with_patient(patient_reference, shared_versions),
        )
        if self._large_files is not None and patient_reference and any(map(is_too_large, new_batch.changes)):
            account = await self._account_of(patient_reference)
            new_batch = replace(
                new_batch,
                changes=await self._large_files.stored(account, patient_reference, new_batch.changes),
            )
        try:
            batch = await self._pipeline.take(new_batch)
        except Refused as refusal:
            if refusal.code != _UNKNOWN_PATIENT or not patient_reference or not names_patient:
                raise
            # The queue does not know the patient, so retry with the Patient resource included.
            new_batch = self._build_batch(
                changes, await self._with_patient(patient_reference, shared_versions)
            )
            batch = await self._pipeline.take(new_batch)
        self._reference_cache.mark_submitted(patient_reference, shared_versions)
        return batch

    async def _account_of(self, patient_reference: str) -> bytes:
        """Return a patient's account, after submitting her Patient if the queue does not know her. Raises Refused."""
        accounts: Sequence[bytes] = await asyncio.to_thread(self.skipped.accounts, patient_reference)
        if not accounts and (patient := await self._reference_cache.find(patient_reference)) is not None:
            batch = IngestionBatch(random(KEY_BYTES), self._base, (Change(patient.name, patient.raw),))
            accounts = (await self._pipeline.take(batch)).patients
        if not accounts:
            raise Refused(_UNKNOWN_PATIENT)
        return accounts[0]

    async def _with_patient(
        self, patient_reference: str, shared_versions: Sequence[Version]
    ) -> Sequence[Version]:
        patient_version = await self._reference_cache.find(patient_reference) if patient_reference else None
        return shared_versions if patient_version is None else [patient_version, *shared_versions]

    def _build_batch(
        self, pending_changes: Sequence[_PendingChange], shared_versions: Sequence[Version]
    ) -> IngestionBatch:
        """Build a batch and its idempotency key.

        The key excludes shared resources, whose versions may differ after a crash. A deletion gets a random key,
        because it has no version hash and repeating it is harmless.
        """
        changed_names = {change.name for change in pending_changes}
        changes = [
            Change(version.name, version.raw)
            for version in shared_versions
            if version.name not in changed_names
        ]
        key_parts = []
        for change in pending_changes:
            raw = None if change.version is None else change.version.raw
            changes.append(Change(change.name, raw, is_error=change.is_error))
            key_parts += [
                change.name.encode(),
                change.sequence_number.to_bytes(8, "big"),
                change.version_hash or random(VERSION_HASH_BYTES),
            ]
        return IngestionBatch(
            _KEY.digest(self._secret, self._base.encode(), *key_parts), self._base, tuple(changes)
        )


def _is_moved(change: _PendingChange) -> bool:
    """Return whether the resource previously belonged to another patient."""
    return (
        change.previous_state is not None
        and change.was_submitted
        and bool(change.patient)
        and change.previous_state.patient != change.patient
    )


def _split_batches(changes: Sequence[_PendingChange]) -> Iterator[list[_PendingChange]]:
    """Split changes into batches within the count and size limits."""
    batch: list[_PendingChange] = []
    batch_bytes = 0
    for change in changes:
        change_bytes = 0 if change.version is None else len(change.version.raw)
        if batch and (len(batch) == BATCH_CHANGES_MAX or batch_bytes + change_bytes > BATCH_BYTES_MAX):
            yield batch
            batch, batch_bytes = [], 0
        batch.append(change)
        batch_bytes += change_bytes
    if batch:
        yield batch
