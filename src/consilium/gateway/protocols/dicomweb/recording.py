"""Add received files to a patient's chart.

Suppose that a scanner sends 2,000 images one at a time. The first creates the ImagingStudy. The others wait in the
database until they fill several records or the scanner pauses, so the chart gains a few versions instead of 2,000.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any, Final
from weakref import WeakValueDictionary

import msgspec
import structlog

from consilium.appkit.policy.operations import OperationClass
from consilium.client.content_ids import content_ids_in, with_copies
from consilium.client.continuations import counterpart
from consilium.client.operations.records import corrections
from consilium.client.operations.records.contents import copy_of, own_key
from consilium.client.operations.records.records import Payload
from consilium.client.session import Session, new_id
from consilium.contracts.kernel.classes import GENERAL, RESTRICTED
from consilium.contracts.records import records, tombstones
from consilium.contracts.writing.corrections import VERSIONS
from consilium.database.imaging import ImagingStore, Part
from consilium.database.people import People
from consilium.formats.dicom.imaging_study import with_series
from consilium.formats.dicom.layout import PACK_BYTES, UID_SYSTEM, Batch, batches_of
from consilium.gateway.protocols.dicomweb.packing import pack
from consilium.gateway.protocols.dicomweb.uploads import ReceivedFile, Upload
from consilium.gateway.protocols.rest.files import allow_transfer
from consilium.gateway.protocols.writes.misfiled import was_misfiled
from consilium.gateway.protocols.writes.store import WriteStore
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester, sender_of
from consilium.gateway.shared.files.storing import ContentStore
from consilium.gateway.shared.state.locks import exclusive
from consilium.ingest.classification.imaging import security_labels
from consilium.ingest.classification.institution_table import table_of
from consilium.ingest.intake_classifier import ImportClassifier
from consilium.ingest.matching.catching_up import has_recent_block
from consilium.ingest.matching.earlier_records import EarlierClasses
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.reconciliation import read_own_record
from consilium.ingest.queue.api import Change, IngestionBatch, IngestionQueue, QueuedBatchStatus
from consilium.ingest.queue.patients import document, minimal_patient
from consilium.ingest.validation.bundle import Entry
from consilium.ingest.validation.conditions import Condition
from consilium.ingest.validation.sender_addresses import sender_base
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s
from consilium.runtime.retry import Retry

WAITING_BYTES_MAX: Final = 8 * PACK_BYTES
LOCK_TIMEOUT_S: Final = 600.0
"""The wait for another gateway that is storing a large request of the same study."""
RECORDING_WAIT_S: Final = 30.0
"""After this time, a request is answered while its ImagingStudy is still in the ingestion queue."""
CERTIFICATION: Final = Retry(first_s=0.02, max_s=0.5)
FLUSH_BACKOFF: Final = Retry(first_s=5.0, max_s=3_600.0)
_SENDER: Final = sender_of("the DICOMweb service")

_log = structlog.get_logger("gateway")


class StudyConflict(Refused):
    """The error for a study that the charts of other people, `accounts`, already have."""

    def __init__(self, accounts: Sequence[bytes]) -> None:
        super().__init__("dicom.unmatched_patient", "another patient's chart has a study with this UID")
        self.accounts = accounts


class StudyRecorder:
    """Classifies files, stores them as content records, and writes their ImagingStudy. The constructor blocks."""

    def __init__(
        self,
        session: Session,
        queue: IngestionQueue,
        store: ImagingStore,
        contents: ContentStore,
        on_change: Callable[[bytes], None] = lambda patient: None,
    ) -> None:
        self._session = session
        self._database = store.database
        self._queue = queue
        self._write_store = WriteStore(store.database)
        self._journal = IntakeJournal(store.database)
        self._store = store
        self._contents = contents
        self._on_change = on_change
        self._people = People(session, store.database)
        self._classifier = ImportClassifier(session, self._journal, table_of(store.database.config))
        self._earlier_classes = EarlierClasses(self._journal, session.wallet)
        self._locks: WeakValueDictionary[bytes, asyncio.Lock] = WeakValueDictionary()
        self._failed_flushes: dict[bytes, tuple[int, float]] = {}
        """For each part whose files could not be recorded, the number of failures and the time of the next attempt."""

    @asynccontextmanager
    async def upload(self, size_bytes: int = 0) -> AsyncIterator[Upload]:
        """Yield an empty upload, and discard it afterwards. Raises Refused `gateway.too_large` or `vault.no_room`."""
        await self._contents.require_room(size_bytes)
        async with self._contents.spool() as contents, self._contents.spool() as details:
            yield Upload(contents, details, self._classifier.table)

    async def add(
        self,
        requester: FhirRequester | None,
        patient: bytes,
        upload: Upload,
        files: Sequence[ReceivedFile],
        *,
        is_assigned: bool = False,
    ) -> list[ReceivedFile]:
        """Store a study's new files durably, and return those that an erasure keeps out. A replay has no requester.

        Raises:
            Refused: `StudyConflict` unless a reviewer has assigned the study, and the errors of a write.
        """
        study_uid = files[0].summary.study_uid
        if await self.was_moved(patient, study_uid):
            raise Refused("dicom.unmatched_patient", "staff have moved this study to another patient's chart")
        recorder = requester.session if requester else None
        async with self._locked(study_uid):
            if not is_assigned and (other_parts := await self._parts_elsewhere(patient, study_uid)):
                raise StudyConflict(list(dict.fromkeys(part.patient for part in other_parts)))
            parts = await self._current_parts(patient, study_uid)
            erased_kinds = await self._database.query(self._store.erased_kinds, patient, study_uid)
            erased_files = [file for file in files if file.summary.is_document in erased_kinds]
            files = [file for file in files if file.summary.is_document not in erased_kinds]
            categories = await self._study_categories(patient, parts, files)
            files, changed_uids = await self._without_repeats(parts, files)
            underprotected_ids = {part.id for part in parts if not categories <= part.categories}
            parts = [msgspec.structs.replace(part, categories=part.categories | categories) for part in parts]
            additions = []
            for has_documents in (False, True):
                if own_files := [file for file in files if file.summary.is_document == has_documents]:
                    own_categories = categories | {RESTRICTED} if has_documents else categories
                    new_part = Part(new_id(), patient, study_uid, own_categories, has_documents)
                    part = next((part for part in parts if part.categories == own_categories), new_part)
                    if requester and not requester.access.is_unlimited:
                        payload = await self._classify(part, self._describe(part, own_files, Counter()))
                        requester.access.require(OperationClass.WRITE, "ImagingStudy", payload.classes)
                    additions.append((part, own_files))
            for part in parts:
                if part.id in underprotected_ids:
                    await self._relabel(part, requester)
            for part, own_files in additions:
                if (
                    part.record
                    and not changed_uids
                    and sum(file.entry.size for file in own_files) < PACK_BYTES
                ):
                    await self._hold(part, upload, own_files)
                else:
                    await self._record(part, upload, own_files, recorder)
        return erased_files

    async def withdraw_elsewhere(self, patient: bytes, study_uid: str) -> int:
        """Take a study out of the charts of all other people, as a move does, and return the number of those charts."""
        async with self._locked(study_uid):
            for part in await self._parts_elsewhere(patient, study_uid):
                await self._record_waiting(part, part)
            parts = await self._parts_elsewhere(patient, study_uid)
            for part in parts:
                change = Change(
                    _address(part),
                    None,
                    is_error=True,
                    condition=Condition(record=part.record),
                    patient=f"Patient/{part.patient.hex()}",
                )
                key = hashlib.sha256(b"withdrawal" + part.record).digest()
                await self._queue.take(IngestionBatch(key, f"FHIR {_SENDER.hex()}", (change,)))
                try:
                    batch = await asyncio.wait_for(self._queue.settled(key), RECORDING_WAIT_S)
                except TimeoutError:
                    raise Refused("gateway.unreachable", "the study is still being withdrawn") from None
                if batch is not None and batch.code:
                    raise Refused(batch.code)
            accounts = {part.patient for part in parts}
            for account in accounts:
                await self._database.run(self._store.forget_study, account, study_uid)
            return len(accounts)

    async def _parts_elsewhere(self, patient: bytes, study_uid: str) -> list[Part]:
        """Return the parts of a study that the institution has stored for other people. The caller holds the lock."""
        if not (accounts := set(await self._database.query(self._store.patients_of, study_uid)) - {patient}):
            return []
        accounts.difference_update((await self._people.of(patient)).accounts)
        return [
            part for account in sorted(accounts) for part in await self._current_parts(account, study_uid)
        ]

    async def was_moved(self, patient: bytes, study_uid: str) -> bool:
        """Return whether staff have moved a study out of this patient's chart."""
        token = f"{UID_SYSTEM}|urn:oid:{study_uid}"
        return await self._database.query(was_misfiled, self._write_store, patient, "ImagingStudy", [token])

    async def record_waiting(self, waiting_part: Part) -> None:
        """Record a study's waiting files. If that fails, keep them and raise Refused."""
        async with self._locked(waiting_part.study_uid):
            for part in await self._current_parts(waiting_part.patient, waiting_part.study_uid):
                await self._record_waiting(part, part)
        self._failed_flushes.pop(waiting_part.id, None)

    async def flush(self, waiting_part: Part) -> bool:
        """Record a study's waiting files before a read. If that fails, log the reason and return False."""
        failure_count, next_attempt_s = self._failed_flushes.get(waiting_part.id, (0, 0.0))
        if monotonic_s() < next_attempt_s:
            return False
        try:
            await self.record_waiting(waiting_part)
        except Refused as refusal:
            _log.warning("gateway.images_waiting", code=refusal.code)
            next_attempt_s = monotonic_s() + FLUSH_BACKOFF.delay_s(failure_count + 1)
            self._failed_flushes[waiting_part.id] = (failure_count + 1, next_attempt_s)
            return False
        return True

    @asynccontextmanager
    async def _locked(self, study_uid: str) -> AsyncIterator[None]:
        subject = study_uid.encode()
        async with (
            self._locks.setdefault(subject, asyncio.Lock()),
            exclusive(self._database, "imaging", subject, LOCK_TIMEOUT_S),
        ):
            yield

    async def _current_parts(self, patient: bytes, study_uid: str) -> list[Part]:
        """Return a study's parts, after catching up with their records, which staff may have changed or deleted.

        The ledger can also be ahead after a crash or a restore.
        """
        for part in await self._database.query(self._store.parts_of, patient, study_uid):
            is_behind = not await has_recent_block(self._session)
            record, continuation = await self._session.states(
                records.RECORDS, [part.record, counterpart(part.record)]
            )
            version = await self._session.state(VERSIONS, part.record)
            if record is None:
                queued = await self._queue.find(part.record)
                if queued and queued.batch.status is QueuedBatchStatus.PENDING:
                    raise Refused(
                        "gateway.unreachable", "the study's earlier images are still being recorded"
                    )
                if is_behind:
                    raise Refused("rpc.behind", "the node may not have the study's earlier images yet")
            if record and record.envelope == tombstones.BLANK:
                await self._database.run(self._store.erase, part)
            elif record is None or (version and (version.later or (continuation and version.earlier))):
                if record and (newest_part := await self._newest_version(part)):
                    await self._database.run(self._store.save, newest_part, {})
                    continue
                await self._record_waiting(
                    part, Part(new_id(), patient, study_uid, part.categories, part.has_documents)
                )
                await self._database.run(self._store.forget, part)
        return await self._database.query(self._store.parts_of, patient, study_uid)

    async def _newest_version(self, part: Part) -> Part | None:
        """Return a part with its newest record and that record's categories, or None if it has been withdrawn."""
        (record_id,) = await corrections.newest(self._session, [part.record])
        record = await read_own_record(self._session, record_id)
        if (
            record is None
            or record.resource.get("status") == "entered-in-error"
            or not batches_of(record.resource)
        ):
            return None
        names = [f"ImagingStudy/{record_id.hex()}"]
        noted = await self._database.query(self._earlier_classes.by_reference, part.patient, names)
        categories = frozenset((await self._classify(part, record.resource)).classes).union(*noted.values())
        return msgspec.structs.replace(
            part, categories=categories - {GENERAL}, resource=record.raw, record=record_id
        )

    async def _relabel(self, part: Part, requester: FhirRequester | None) -> None:
        """Copy a part's images to the categories that it has gained, and write a version that names the copies."""
        study = self._describe(part, (), Counter())
        payload, copies = await self._classify(part, study), {}
        if requester:
            requester.access.require(OperationClass.WRITE, "ImagingStudy", payload.classes)
        for source_id in content_ids_in(part.resource):
            if (record := await self._session.state(records.RECORDS, source_id)) is None:
                raise Refused("gateway.records_missing", "the ledger lacks some of the study's images")
            copies[source_id] = copy_of(*await own_key(self._session, source_id, record), payload.header)
        allow_transfer(sum(copy.size for copy in copies.values()))
        copy_ids = await self._contents.store(part.patient, payload.classes, list(copies.values()))
        resource = with_copies(msgspec.json.encode(study), dict(zip(copies, copy_ids, strict=True)))
        await self._save_version(part, resource, (), requester.session if requester else None)

    async def _study_categories(
        self, patient: bytes, parts: Sequence[Part], files: Sequence[ReceivedFile]
    ) -> frozenset[int]:
        """Return the sensitive categories of a study's files, its order, its visit and its earlier files."""
        names = {name for file in files for name in file.summary.linked_names}
        inherited = await self._database.query(self._earlier_classes.by_reference, patient, names)
        return frozenset[int]().union(
            *inherited.values(),
            *(file.summary.categories for file in files),
            *(part.categories - {RESTRICTED} if part.has_documents else part.categories for part in parts),
        )

    async def _without_repeats(
        self, parts: Sequence[Part], files: Sequence[ReceivedFile]
    ) -> tuple[list[ReceivedFile], set[str]]:
        """Return the files that are not recorded yet, and the UIDs that are recorded with other content."""
        files_by_uid, known_uids = {file.entry.uid: file for file in files}, set[str]()
        for part in parts:
            is_same = await self._database.query(self._store.compare, part, _digests(files))
            files_by_uid = {uid: file for uid, file in files_by_uid.items() if not is_same.get(uid)}
            known_uids.update(is_same)
        return list(files_by_uid.values()), known_uids & files_by_uid.keys()

    async def _hold(self, part: Part, upload: Upload, files: Sequence[ReceivedFile]) -> None:
        if await self._database.query(self._store.waiting_bytes, part) >= WAITING_BYTES_MAX:
            await self._record_waiting(part, part)
            files, _ = await self._without_repeats([part], files)
        pieces_by_uid = {
            file.entry.uid: upload.contents.read(file.content[: file.entry.size]) for file in files
        }
        await self._database.run(self._store.add_waiting, part, pieces_by_uid, self._session.clock_ms)

    async def _record_waiting(self, source: Part, target: Part) -> None:
        async def pieces(key: bytes) -> AsyncIterator[bytes]:
            if (file := await self._database.query(self._store.waiting_file, source, key)) is None:
                raise Refused("database.erased")
            yield file

        if keys := await self._database.query(self._store.waiting_keys, source):
            async with self.upload() as upload:
                await self._record(target, upload, [await upload.receive(pieces(key)) for key in keys], None)

    async def _record(
        self, part: Part, upload: Upload, files: Sequence[ReceivedFile], recorder: Session | None
    ) -> None:
        saved_parts = await self._database.query(self._store.parts_of, part.patient, part.study_uid)
        part = next((saved_part for saved_part in saved_parts if saved_part.id == part.id), part)
        known_uids = await self._database.query(self._store.compare, part, _digests(files))
        added_counts = Counter(file.entry.series for file in files if file.entry.uid not in known_uids)
        study = self._describe(part, files, added_counts)
        payload = await self._classify(part, study)
        contents = await asyncio.to_thread(pack, upload, files, payload.header)
        index_id, *content_ids = await self._contents.store(part.patient, payload.classes, contents)
        study["extension"] = [*study.get("extension", ()), Batch(index_id, tuple(content_ids)).extension()]
        await self._save_version(part, msgspec.json.encode(study), files, recorder)

    async def _save_version(
        self, part: Part, resource: bytes, files: Sequence[ReceivedFile], recorder: Session | None
    ) -> None:
        record_id = await self._write(part, resource, recorder)
        new_version = msgspec.structs.replace(part, resource=resource, record=record_id)
        await self._database.run(self._store.save, new_version, _digests(files))
        self._on_change(part.patient)
        request_facts.report(records=[record_id])

    def _describe(
        self, part: Part, files: Sequence[ReceivedFile], added_counts: Counter[str]
    ) -> dict[str, Any]:
        study = msgspec.json.decode(part.resource)
        if files:
            study |= {name: value for name, value in files[0].summary.study.items() if name not in study}
        study |= {"id": part.id.hex(), "subject": {"reference": f"Patient/{part.patient.hex()}"}}
        if part.categories:
            labels = [
                label for label in study.get("meta", {}).get("security", ()) if label.get("code") != "N"
            ]
            new_labels = security_labels(part.categories, self._classifier.table)
            study.setdefault("meta", {})["security"] = labels + [
                label for label in new_labels if label not in labels
            ]
        return with_series(study, {file.entry.series: file.summary.series for file in files}, added_counts)

    async def _classify(self, part: Part, study: Mapping[str, Any]) -> Payload:
        """Classify an ImagingStudy as the ingestion queue will, so that its images get the same categories."""
        # The recorded version will name a batch, which tells the classifier that its series are already labelled.
        extensions = [*study.get("extension", ()), Batch(part.id, ()).extension()]
        raw = msgspec.json.encode({**study, "extension": extensions})
        entry = Entry(0, _address(part), "ImagingStudy", part.id.hex(), (0, len(raw)), raw)
        bundle = document(minimal_patient(part.patient).person, [entry]).bundle
        (payload,) = (await self._classifier.prepare(bundle, part.patient)).payloads
        if payload.classes != (GENERAL,):  # The patient's age matters only for a sensitive record.
            birth_date = await self._database.query(self._birth_date, part.patient)
            (payload,) = (await self._classifier.prepare(bundle, part.patient, birth_date)).payloads
        return payload

    def _birth_date(self, patient: bytes) -> str:
        birth_dates = (fingerprint.birth_date for fingerprint in reversed(self._journal.recorded(patient)))
        return next(filter(None, birth_dates), "")

    async def _write(self, part: Part, resource: bytes, recorder: Session | None) -> bytes:
        """Queue a version of an ImagingStudy, wait until it can be read, and return its record id."""
        record_id = new_id()
        change = Change(
            _address(part),
            resource,
            record=record_id,
            condition=Condition(is_update=True, record=part.record),
        )
        key = hashlib.sha256(record_id).digest()
        await self._queue.take(IngestionBatch(key, f"FHIR {_SENDER.hex()}", (change,), recorder))
        with suppress(TimeoutError):
            async with asyncio.timeout(RECORDING_WAIT_S):
                batch = await self._queue.settled(key)
                if batch is not None and batch.status is QueuedBatchStatus.REFUSED:
                    raise Refused(batch.code)
                # A version that continues a full chain of versions gets another id.
                record_id = queued.record if (queued := await self._queue.find(record_id)) else record_id
                await CERTIFICATION.poll(lambda: self._session.state(records.RECORDS, record_id))
        return record_id


def _address(part: Part) -> str:
    return f"{sender_base(_SENDER)}/ImagingStudy/{part.id.hex()}"


def _digests(files: Sequence[ReceivedFile]) -> dict[str, str]:
    return {file.entry.uid: file.entry.digest for file in files}
