"""Carry out a request's writes as one batch of the ingestion queue.

An update is a new version, and only the authoring institution may make one. A request that depends on existing
resources holds its patients' locks from planning until it is stored, among all gateways.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator, Collection, Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from typing import Final
from weakref import WeakValueDictionary

import structlog

from consilium.client.session import new_id
from consilium.gateway.protocols.rest.outcomes import HttpError
from consilium.gateway.protocols.rest.responses import encode
from consilium.gateway.protocols.writes import doubtful, opt_outs
from consilium.gateway.protocols.writes.errors import CONFLICT, INVALID, as_http_error
from consilium.gateway.protocols.writes.misfiled import misfiled_names
from consilium.gateway.protocols.writes.pending_writes import CurrentVersion
from consilium.gateway.protocols.writes.planning import WritePlanner
from consilium.gateway.protocols.writes.record_ids import RequestIds, SecretCache
from consilium.gateway.protocols.writes.requests import WriteRequest, WriteResult
from consilium.gateway.protocols.writes.resolution import served_form
from consilium.gateway.protocols.writes.role_checks import (
    require_categories,
    require_no_decision,
    require_own_content,
    require_same_images,
)
from consilium.gateway.protocols.writes.sender_ids import SenderIds, identifier_names
from consilium.gateway.protocols.writes.steps import Step, located_at, size_of
from consilium.gateway.protocols.writes.store import (
    FULL_URL,
    OWN_ID,
    AcceptedVersion,
    Move,
    Name,
    NamedResource,
    WriteEffects,
)
from consilium.gateway.protocols.writes.stored_files import StoredFiles, name_copies, stored_ids
from consilium.gateway.protocols.writes.targets import TargetFinder
from consilium.gateway.protocols.writes.validation import require_valid, require_well_formed
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.role_limits import RoleScopes
from consilium.gateway.shared.gate.token_limits import may_read
from consilium.gateway.shared.state.locks import LOCK_TIMEOUT_S
from consilium.ingest.classification.institution_table import network_table_of
from consilium.ingest.queue.api import (
    AcceptedBatch,
    Change,
    Companion,
    IngestionBatch,
    QueuedBatchStatus,
    RetrySeed,
)
from consilium.ingest.readers import reference_names
from consilium.ingest.readers.resource_checks import ValidatedResource
from consilium.ingest.review.items import IDENTITY_CONFLICT, kind_of
from consilium.ingest.validation.conditions import Condition
from consilium.ingest.validation.problems import BundleRefused, refuse
from consilium.ingest.validation.sender_addresses import sender_base
from consilium.ledger.errors import Refused
from consilium.runtime.light_work import LIGHT_BYTES, compute
from consilium.runtime.transient_errors import is_transient_error

PLANS_MAX: Final = 4
"""The maximum number of times that a request is planned.

A request is planned again if concurrent writes change its patients while it waits for their locks.
"""
SHARED_LOCKS: Final = 8
"""Patients share this many locks among gateways, because each lock that is held costs a database connection."""
NEW_PATIENTS: Final = b""
"""The subject of the lock for patients who have no account yet."""
NOT_STORED: Final = (
    "The resource was not stored, because it names no patient and no patient's record refers to it."
)
_log: Final = structlog.get_logger("gateway")


class ResourceWriter:
    """Performs writes. `is_shared` means that other gateways use the same database."""

    def __init__(self, sender_ids: SenderIds, finder: TargetFinder, *, is_shared: bool) -> None:
        self._sender_ids = sender_ids
        self._pending_writes = sender_ids.writes
        self._finder = finder
        config = self._pending_writes.store.database.config
        self._table = network_table_of(config)
        self._gathers_results = config is not None and config.gateway.recorder_process
        self._is_shared = is_shared
        self._secrets = SecretCache(self._pending_writes.store.database)
        self.stored_files: StoredFiles | None = None
        self._locks: WeakValueDictionary[bytes, asyncio.Lock] = WeakValueDictionary()

    async def write(
        self, requester: FhirRequester, requests: Sequence[WriteRequest], base: str
    ) -> list[WriteResult]:
        """Carry out all requests or none, and return their results. Raises Refused with an HTTP status."""
        try:
            results = await self._write(requester, requests, base)
        except Refused as refusal:
            if kind_of(refusal.code) == IDENTITY_CONFLICT and doubtful.is_worth_holding(requester, requests):
                await self._hold_doubtful(requester, requests, base, refusal.code)
            raise
        database, queue = self._pending_writes.store.database, self._pending_writes.queue
        return [
            await opt_outs.confirmed(requester, database, queue, request.value, result)
            for request, result in zip(requests, results, strict=True)
        ]

    async def _hold_doubtful(
        self, requester: FhirRequester, requests: Sequence[WriteRequest], base: str, code: str
    ) -> None:
        """Put a refused request in the review queue, unless it has a further error. Raises only transient errors."""
        digest, requests = _digest(requester, requests), doubtful.with_patients_written(requests)
        record_ids, database = self._record_ids(requester, digest), self._pending_writes.store.database
        try:
            steps = await WritePlanner(
                self._sender_ids, self._finder, requester, requests, record_ids, base
            ).plan()
            await self._require_allowed(requester, steps)
            # A stored file cannot be copied before its patient is known.
            changes = [
                (step, change)
                for step in steps
                if not stored_ids(step)
                for change in _changes(requester, step, None, has_subject=True)
            ]
            await doubtful.hold_doubtful(database, self._finder, requester, digest, changes, code)
        except Refused as refusal:
            if is_transient_error(refusal) and refusal.code != "review.full":
                raise
            _log.warning(
                "gateway.refused", code=refusal.code, detail="a doubtful write was not held for review"
            )

    async def _write(
        self, requester: FhirRequester, requests: Sequence[WriteRequest], base: str
    ) -> list[WriteResult]:
        for request in requests:
            with located_at(request):
                require_well_formed(requester, request)
        validations = await require_valid(requests)
        digest = _digest(requester, requests)

        async def plan() -> list[Step]:
            return await WritePlanner(
                self._sender_ids, self._finder, requester, requests, self._record_ids(requester, digest), base
            ).plan()

        only_creates = all(request.method == "POST" and request.condition is None for request in requests)
        has_patient = any(request.kind == "Patient" for request in requests)
        if only_creates and has_patient:
            # A new patient's transaction needs only this lock, so one plan suffices.
            async with self._lock_patients([NEW_PATIENTS]):
                steps = await plan()
                if _patients(steps) == {NEW_PATIENTS}:
                    return await self._commit(requester, steps, validations)
        else:
            steps = await plan()
        result_count = len(requests)
        if (stored_files := self.stored_files) is not None:
            if patches := await stored_files.label_changes(self._finder, requester, steps, base):
                requests, validations = [*requests, *patches], [*validations, *[None] * len(patches)]
                steps = await plan()
            if any(map(stored_ids, steps)):  # A copy can take minutes, so it holds no lock.
                await self._require_allowed(requester, steps)
                requests = [
                    await stored_files.with_copies(requester.session.identity, step, steps) for step in steps
                ]
        if only_creates and not has_patient and len(requests) == result_count and not _retry_seed(steps):
            return await self._commit(requester, steps, validations)
        # A retry can see a new account before the first attempt has stored its seed, so both also lock the request.
        locked_patients = {digest} if any(step.subject for step in steps) else set()
        for _ in range(PLANS_MAX):
            locked_patients |= _patients(steps)
            async with self._lock_patients(locked_patients):
                steps = await plan()
                if _patients(steps) <= locked_patients:
                    return (await self._commit(requester, steps, validations))[:result_count]
        raise HttpError("gateway.stale", "other requests keep changing the same resources", CONFLICT)

    async def rehearse(self, requester: FhirRequester, request: WriteRequest, base: str) -> Step:
        """Check and plan a write without storing it. Raises like `write`."""
        require_well_formed(requester, request)
        await require_valid([request])
        planner = WritePlanner(
            self._sender_ids,
            self._finder,
            requester,
            [request],
            self._record_ids(requester, _digest(requester, [request])),
            base,
        )
        (step,) = await planner.plan()
        await self._require_allowed(requester, [step])
        return step

    def _record_ids(self, requester: FhirRequester, digest: bytes) -> RequestIds:
        return RequestIds(self._secrets, self._pending_writes.queue, requester.session, digest)

    async def _require_allowed(self, requester: FhirRequester, steps: Sequence[Step]) -> None:
        require_no_decision(steps)
        require_same_images(steps)
        require_own_content(steps)
        if isinstance(requester.scopes, RoleScopes):
            await asyncio.to_thread(require_categories, requester.access, steps, self._table)
        await opt_outs.require_applicable(requester, self._pending_writes.store.database, steps)

    @asynccontextmanager
    async def _lock_patients(self, patients: Collection[bytes]) -> AsyncIterator[None]:
        database = self._pending_writes.store.database
        async with AsyncExitStack() as stack:
            for patient in sorted(patients):
                await stack.enter_async_context(self._locks.setdefault(patient, asyncio.Lock()))
            lock_numbers = {
                database.lookup("writes.lock", patient_id)[0] % SHARED_LOCKS for patient_id in patients
            }
            for number in sorted(lock_numbers) if self._is_shared else ():
                await stack.enter_async_context(database.exclusive(f"writes-{number}", LOCK_TIMEOUT_S))
            yield

    async def _commit(
        self, requester: FhirRequester, steps: Sequence[Step], validations: Sequence[ValidatedResource | None]
    ) -> list[WriteResult]:
        await self._require_allowed(requester, steps)
        for step in filter(stored_ids, steps):
            if not step.request.record:
                raise HttpError("gateway.stale", "another request has changed the stored file", CONFLICT)
            await asyncio.to_thread(name_copies, step)
        has_subject = any(planned_step.record and not planned_step.is_shared for planned_step in steps)
        changes = [
            (step, change)
            for step, validated_resource in zip(steps, validations, strict=True)
            for change in _changes(requester, step, validated_resource, has_subject=has_subject)
        ]
        batch_key = hashlib.sha256(b"".join(change.record or new_id() for _, change in changes)).digest()
        await self._pending_writes.retry_held(
            planned_step.before.accepted
            for planned_step in steps
            if planned_step.before and planned_step.before.accepted
        )

        def finish() -> tuple[WriteEffects, list[WriteResult]]:
            effects = _Effects(requester, batch_key, self._pending_writes.clock_ms())
            versions_by_step = {
                step: self._current(step, effects.add(step)) for step in steps if step.same_as is None
            }
            results = [_result(requester, step, versions_by_step[step.same_as or step]) for step in steps]
            return WriteEffects(effects.versions, effects.names, effects.moves), results

        # The effects of a small create do not depend on the queue's answer, so they can share its commit.
        early_outcome = (
            finish() if size_of(steps) < LIGHT_BYTES and all(map(_is_plain_create, steps)) else None
        )
        if any(step.request.right_patient for step in steps):
            # A crash must not separate a staff member's move from the names that keep the record from returning.
            early_outcome = await compute(finish, size_of(steps))
        if changes:
            companion = early_outcome and Companion(self._pending_writes.store.save, early_outcome[0])
            accepted_batch = await self._enqueue(requester, batch_key, changes, companion)
            if early_outcome and accepted_batch.has_companion:
                request_facts.report(patients=_patients(steps))
                return early_outcome[1]
            await self._assign_patients(steps, changes, accepted_batch)
        request_facts.report(patients=_patients(steps) - {NEW_PATIENTS})
        effects, results = await compute(finish, size_of(steps))
        if any(effects):
            await self._pending_writes.save(effects)
        return results

    async def _enqueue(
        self,
        requester: FhirRequester,
        batch_key: bytes,
        changes: Sequence[tuple[Step, Change]],
        companion: Companion | None,
    ) -> AcceptedBatch:
        source = doubtful.SOURCE_PREFIX + requester.sender.hex()
        batch = IngestionBatch(
            batch_key,
            source,
            tuple(change for _, change in changes),
            requester.session,
            companion=companion,
            retry_seed=_retry_seed(step for step, _ in changes),
            is_routine=self._gathers_results
            and requester.is_service
            and all(_is_new_result(step) for step, _ in changes),
        )
        try:
            accepted_batch = await self._pending_writes.queue.take(batch)
        except BundleRefused as refusal:
            request_indexes = {
                f"entry[{index}]": step.request.index for index, (step, _) in enumerate(changes)
            }
            request_indexes[""] = changes[0][0].request.index if len(changes) == 1 else None
            problems = [
                replace(
                    problem,
                    place="" if (index := request_indexes.get(problem.place)) is None else f"entry[{index}]",
                )
                for problem in refusal.problems
            ]
            raise as_http_error(refuse(problems) if problems else refusal) from None
        except Refused as refusal:
            raise as_http_error(refusal) from None
        if accepted_batch.status is QueuedBatchStatus.REFUSED:
            raise HttpError(accepted_batch.code, "the ledger has rejected this request before", INVALID)
        if not any(accepted_batch.records) and any(step.record for step, _ in changes):
            detail = (
                f"{changes[0][0].kind}: the resource names no patient, but every record must belong to one"
            )
            raise as_http_error(Refused("bundle.no_patient", detail))
        request_facts.report(patients=accepted_batch.patients, records=filter(None, accepted_batch.records))
        return accepted_batch

    async def _assign_patients(
        self, steps: Sequence[Step], changes: Sequence[tuple[Step, Change]], accepted_batch: AcceptedBatch
    ) -> None:
        """For each write whose patient was unknown, set the patient in whose chart the ingestion pipeline stored the
        resource.
        """
        for (step, change), record_id in zip(changes, accepted_batch.records, strict=True):
            if change.resource is not None and record_id is None:
                step.record, step.before, step.status, step.warning = b"", None, 204, NOT_STORED
        for step in sorted(
            (written_step for written_step in steps if written_step.record),
            key=lambda written_step: written_step.kind != "Patient",
        ):
            if step.patient is None and step.subject is not None:
                step.patient = (step.subject.same_as or step.subject).patient
            if step.patient is None and len(accepted_batch.patients) == 1:
                step.patient = accepted_batch.patients[0]
            if (
                step.patient is None
                and (queued_record := await self._pending_writes.queue.find(step.record)) is not None
            ):
                step.patient = queued_record.patient

    def _current(self, step: Step, version: AcceptedVersion | None) -> CurrentVersion | None:
        if version is None:
            return step.before
        if step.request.returns_resource or not _is_plain_create(step):
            return CurrentVersion(version.patient, self._pending_writes.entry_of(version), version)
        entry = Entry(
            type=version.kind,
            id=version.id,
            version=str(version.number),
            resource={},
            original=version.original,
            record=version.record,
            author=self._pending_writes.institution,
            recorded_ms=version.accepted_ms,
            patient=version.patient,
        )
        return CurrentVersion(version.patient, entry, version)


class _Effects:
    """Collects what one accepted request adds to the write store: resource versions, and the sender's ids and
    identifiers for them.
    """

    def __init__(self, requester: FhirRequester, batch_key: bytes, now_ms: int) -> None:
        self._requester = requester
        self._batch_key = batch_key
        self._now_ms = now_ms
        self.versions: list[AcceptedVersion] = []
        self.names: list[NamedResource] = []
        self.moves: list[Move] = []

    def add(self, step: Step) -> AcceptedVersion | None:
        """Add the effects of one planned write, and return the resource version that it has written, if any."""
        previous_version, version = step.before, None
        if previous_version is not None and (
            step.deletes or (step.moves and not previous_version.entry.deleted)
        ):
            empty_resource = encode({"resourceType": step.kind})
            version = self._version(
                step,
                previous_version.patient,
                previous_version.entry.id,
                previous_version.entry.record,
                empty_resource,
                deleted=True,
            )
            if step.request.right_patient is not None:
                self.names += misfiled_names(previous_version.entry, step.record.hex(), self._now_ms)
        patient = step.patient if step.record or previous_version is None else previous_version.patient
        if patient is None or step.request.method == "DELETE":
            return version
        if step.record:
            served_json = encode(served_form(step))
            version = self._version(
                step, patient, step.id, step.record, step.raw, b"" if served_json == step.raw else served_json
            )
        if previous_version is not None and step.moves:
            self.moves.append(
                Move(
                    previous_version.entry.id,
                    self._named_resource(Name(step.kind, OWN_ID, previous_version.entry.id), step, patient),
                )
            )
        self.names += [self._named_resource(name, step, patient) for name in self._new_names(step)]
        if step.record:
            self.names += [
                NamedResource(name, self._requester.sender, patient, patient.hex(), at_ms=self._now_ms)
                for name in step.names
            ]
        return version

    def _new_names(self, step: Step) -> Iterator[Name]:
        is_matched = step.request.method == "POST" and step.status == 200
        if not step.record and not is_matched and (step.is_named or not (step.own_id or step.alias)):
            return
        if step.own_id or step.alias:
            yield Name(step.kind, OWN_ID, step.own_id or step.alias)
        if "://" in step.request.full_url:
            yield Name(step.kind, FULL_URL, reference_names.normalise_reference(step.request.full_url))
        names = identifier_names(step.kind, step.value)
        if is_matched and step.before is not None:  # The body was ignored.
            stored_names = identifier_names(step.kind, step.before.entry.resource)
            names = [name for name in names if name in stored_names]
        yield from names

    def _named_resource(self, name: Name, step: Step, patient: bytes) -> NamedResource:
        return NamedResource(name, self._requester.sender, patient, step.id, step.address, self._now_ms)

    def _version(
        self,
        step: Step,
        patient: bytes,
        resource_id: str,
        record_id: bytes,
        original_json: bytes,
        served_json: bytes = b"",
        *,
        deleted: bool = False,
    ) -> AcceptedVersion:
        version = AcceptedVersion(
            patient=patient,
            kind=step.kind,
            id=resource_id,
            number=step.number,
            record=record_id,
            original=original_json,
            served=served_json,
            address=step.address,
            writer=self._requester.session.identity,
            sender=self._requester.sender,
            batch=self._batch_key,
            accepted_ms=self._now_ms,
            deleted=deleted,
        )
        self.versions.append(version)
        return version


def _changes(
    requester: FhirRequester, step: Step, validated_resource: ValidatedResource | None, *, has_subject: bool
) -> Iterator[Change]:
    """Yield the changes that one planned write submits to the ingestion queue.

    If the write moves a resource to another patient, the record in the original chart is marked as entered in error.
    `has_subject` means that the batch contains a record about a patient, which determines the chart for the resources
    that have no subject.
    """
    previous_version = step.before
    if previous_version is not None and (step.deletes or (step.moves and not previous_version.entry.deleted)):
        yield Change(
            f"{sender_base(requester.sender)}/{step.kind}/{previous_version.entry.id}",
            None,
            is_error=step.moves or step.request.right_patient is not None,
            condition=Condition(record=previous_version.entry.record),
            patient=f"Patient/{previous_version.patient.hex()}",
        )
    if step.record:
        replaced_record_id = b"" if previous_version is None or step.moves else previous_version.entry.record
        condition = (
            Condition(is_update=True, record=replaced_record_id)
            if replaced_record_id or step.own_id
            else None
        )
        needs_explicit_patient = step.is_shared and (
            step.moves or bool(replaced_record_id) or not has_subject
        )
        patient_reference = (
            f"Patient/{step.patient.hex()}" if needs_explicit_patient and step.patient is not None else ""
        )
        yield Change(
            step.address,
            step.raw,
            record=step.record,
            condition=condition,
            patient=patient_reference,
            validated=validated_resource,
        )


def _result(requester: FhirRequester, step: Step, current_version: CurrentVersion | None) -> WriteResult:
    if current_version is None:
        return WriteResult(step.status, warning=step.warning)
    # A patch's result contains what others wrote, and so does an unchanged resource's `meta`.
    is_visible = current_version.is_visible_to(requester) and (
        step.request.method != "PATCH" or step.before is None or step.before.is_visible_to(requester)
    )
    is_readable = (
        step.request.returns_resource
        and is_visible
        and may_read(requester, step.kind)
        and requester.scopes.covers(current_version.entry)
    )
    entry = current_version.entry
    if step.alias:
        # The content is the user's own, but its version number would show that the patient is not new.
        resource = {**entry.resource, "meta": {**entry.resource.get("meta", {}), "versionId": "1"}}
        entry = replace(entry, version="1", resource=resource, body=b"")
    return WriteResult(step.status, entry, is_readable, step.warning)


def _is_plain_create(step: Step) -> bool:
    """Return whether a step adds a new resource other than a Patient to a chart that is already known."""
    return (
        step.request.method == "POST"
        and step.kind != "Patient"
        and bool(step.record)
        and step.before is None
        and step.patient is not None
    )


def _is_new_result(step: Step) -> bool:
    return step.kind in ("Observation", "DiagnosticReport", "Specimen") and step.before is None


def _retry_seed(steps: Iterable[Step]) -> RetrySeed | None:
    return next((step.retry_seed for step in steps if step.retry_seed), None)


def _patients(steps: Sequence[Step]) -> set[bytes]:
    previous_patients = {step.before.patient for step in steps if step.before is not None}
    return previous_patients | {step.patient or NEW_PATIENTS for step in steps}


def _digest(requester: FhirRequester, requests: Sequence[WriteRequest]) -> bytes:
    """Return a hash of the requester's identity and the content of the requests."""
    digest = hashlib.sha256(requester.session.identity + requester.sender)
    for request in requests:
        header = encode([request.method, request.kind, request.id, request.full_url, len(request.raw)])
        digest.update(
            header + (request.condition or "").encode("utf-8", "surrogatepass") + b"\0" + request.raw
        )
    return digest.digest()
