"""Keep a stored file with the patient and the categories of the resource that it belongs to.

For example, staff restrict a study. Its images cannot leave the compartment that they were encrypted to, so the gateway
copies them, and the new version of the ImagingStudy names the copies.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

from consilium.client.content_ids import CONTENT_URN, content_ids_in, with_copies
from consilium.client.documents import part2_notice
from consilium.client.documents.listings import facts_of
from consilium.client.operations.records.contents import copy_of, own_key
from consilium.client.operations.records.records import Payload
from consilium.client.session import Session
from consilium.contracts.kernel.classes import GENERAL, RESTRICTED
from consilium.contracts.records.records import PATIENTS, RECORDS
from consilium.formats.dicom.layout import batches_of
from consilium.gateway.protocols.rest.files import allow_transfer
from consilium.gateway.protocols.rest.outcomes import HttpError
from consilium.gateway.protocols.rest.responses import decode, encode
from consilium.gateway.protocols.writes.errors import CONFLICT
from consilium.gateway.protocols.writes.requests import WriteRequest
from consilium.gateway.protocols.writes.steps import Step
from consilium.gateway.protocols.writes.targets import TargetFinder
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.charts.file_entries import OWNER_TYPES, is_plain_file
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.files.renaming import image_renamer
from consilium.gateway.shared.files.storing import Content, ContentStore
from consilium.ingest.classification.classifier import is_withheld_by_label
from consilium.ingest.classification.imaging import security_labels
from consilium.ingest.intake_classifier import ImportClassifier
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.queue.patients import document, minimal_patient
from consilium.ingest.revisions import RevisionResolver
from consilium.ingest.validation.bundle import Entry as BundleEntry
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

RECORDING_WAIT: Final = Retry(first_s=0.1, max_s=1.0, within_s=15.0)
"""The wait for a previous version that is still in the ingestion queue."""
_BINARY_URL: Final = re.compile(r"Binary/([A-Za-z0-9.-]{1,64})(?:/_history/[^/]+)?")

Reporting = Callable[
    [bytes, bytes, str, Sequence[Content], Callable[[Sequence[Content]], Awaitable[object]]], Awaitable[None]
]
"""Stores a copy and reports its progress, as `staff.copy_progress.CopyProgress.run` does."""


class StoredFiles:
    """Classifies and copies the files of planned writes. `session` is the institution's."""

    def __init__(
        self,
        session: Session,
        store: ContentStore,
        journal: IntakeJournal,
        classifier: ImportClassifier,
        reporting: Reporting,
    ) -> None:
        self._reporting = reporting
        self._session = session
        self._store = store
        self._journal = journal
        self._classifier = classifier
        self._revisions = RevisionResolver(session, classifier.table)

    async def classified(self, patient: bytes, step: Step, steps: Sequence[Step]) -> Payload:
        """Return the header and the categories that the queue will give to one of a request's resources."""
        written_steps = [other for other in steps if other.record and other.patient == patient]
        entries = [
            BundleEntry(
                index, other.address, other.kind, other.own_id or other.id, (0, len(other.raw)), other.raw
            )
            for index, other in enumerate(written_steps)
        ]
        bundle, position = (
            document(minimal_patient(patient).person, entries).bundle,
            written_steps.index(step),
        )
        payload = (await self._classifier.prepare(bundle, patient)).payloads[position]
        if set(payload.classes) - {
            GENERAL,
            RESTRICTED,
        }:  # The patient's age matters only for other categories.
            fingerprints = await self._journal.database.query(self._journal.recorded, patient)
            birth_date = next(
                filter(None, (fingerprint.birth_date for fingerprint in reversed(fingerprints))), ""
            )
            payload = (await self._classifier.prepare(bundle, patient, birth_date)).payloads[position]
        if step.before is None or step.moves:
            return payload
        earlier_id = step.before.entry.record
        if not await RECORDING_WAIT.poll(lambda: self._session.state(RECORDS, earlier_id)):
            raise HttpError(
                "gateway.stale", "the record is still being saved; try again in a moment", CONFLICT
            )
        return await self._revisions.as_update(
            patient, payload, earlier_id, await self._store.class_map_of(patient)
        )

    async def label_changes(
        self, finder: TargetFinder, requester: FhirRequester, steps: Sequence[Step], base: str
    ) -> list[WriteRequest]:
        """Return the patches that give uploaded Binaries the categories of the documents that refer to them."""
        classes_by_binary: dict[str, set[int]] = {}
        binaries: dict[str, Entry] = {}
        changed_ids = {step.id for step in steps if step.kind == "Binary"}
        for step in steps:
            if not step.record or step.patient is None or step.kind not in OWNER_TYPES:
                continue
            for link in step.links:
                match = _BINARY_URL.fullmatch(link.text.removeprefix(f"{base}/"))
                if not match or isinstance(step.targets.get(link.text), Step):
                    continue
                binary = await self._uploaded(finder, requester, match[1])
                if binary is None or binary.patient != step.patient or binary.id in changed_ids:
                    continue
                classes = set((await self.classified(step.patient, step, steps)).classes)
                if not is_withheld_by_label(step.value, self._classifier.table):
                    classes.discard(RESTRICTED)  # This says only that the classifier could not read the file.
                classes_by_binary.setdefault(match[1], set()).update(classes)
                binaries[match[1]] = binary
        return [
            WriteRequest(
                "PATCH",
                "Binary",
                name,
                patch={"meta": {"security": labels}},
                merges=True,
                returns_resource=False,
            )
            for name, classes in classes_by_binary.items()
            if (labels := self._new_labels(requester, binaries[name], classes))
        ]

    async def _uploaded(self, finder: TargetFinder, requester: FhirRequester, name: str) -> Entry | None:
        """Return the institution's Binary of this name, if it was uploaded as raw content."""
        with suppress(Refused):  # A document may refer to a file that is not here.
            version = await finder.by_id(
                requester, "Binary", name, await finder.own(requester, "Binary", name)
            )
            if version and version.entry.author == self._session.identity:
                entry = version.entry
                return (
                    entry if facts_of(entry.resource).title and "securityContext" in entry.resource else None
                )
        return None

    def _new_labels(self, requester: FhirRequester, binary: Entry, classes: set[int]) -> list[dict[str, str]]:
        """Return a Binary's labels for its documents' categories, or nothing if they stay. Restrictions remain."""
        table, labels = self._classifier.table, binary.resource.get("meta", {}).get("security", [])
        normal_label = {"system": table.confidentiality_system, "code": "N"}
        if classes == {GENERAL}:
            may_write = any(requester.scopes.may(letter, "Binary") for letter in "cu")
            return [normal_label] if may_write and not labels else []
        added_labels = [label for label in security_labels(classes - {GENERAL}, table) if label not in labels]
        return added_labels and [label for label in labels if label != normal_label] + added_labels

    async def with_copies(self, writer: bytes, step: Step, steps: Sequence[Step]) -> WriteRequest:
        """Copy the content of an update unless it is in the right place, and return the request with its copies."""
        if not (source_ids := stored_ids(step)) or step.before is None:
            return step.request
        if step.patient is None:
            raise Refused(
                "receiving.unknown_patient", "register the patient before you move a stored file to her"
            )
        payload = await self.classified(step.patient, step, steps)
        header = part2_notice.labelled(payload.header, payload.classes)
        place, copies = await self._store.place(step.patient, payload.classes), {}
        account = await self._session.state(PATIENTS, step.before.patient)
        for source_id, entry in zip(source_ids, await self._session.states(RECORDS, source_ids), strict=True):
            if entry is None or account is None or entry.compartment not in account.compartments:
                raise Refused("gateway.not_found", f"this chart has no content {source_id.hex()}")
            key, sources = await own_key(self._session, source_id, entry)
            allow_transfer(key.header.payload_bytes)
            copy = copy_of(key, sources, header)
            # Custodians apply a consent's conditions to the header.
            if {entry.compartment, *entry.also} != {
                place.compartment,
                *place.also,
            } or copy.header != key.header.fields:
                copies[source_id] = copy
        if copies and step.kind == "ImagingStudy" and step.patient != step.before.patient:
            renamer = image_renamer(self._session, self._journal, step.patient)
            await renamer.prepare(batches_of(step.value))
            copies = {source_id: renamer.renamed(source_id, copy) for source_id, copy in copies.items()}
        if copies:
            resource = f"{step.kind}/{step.id}"
            store = partial(self._store.store, step.patient, payload.classes)
            await self._reporting(writer, step.patient, resource, list(copies.values()), store)
        copy_ids = {source_id: copy.record_id for source_id, copy in copies.items()}
        return replace(step.request, version=step.before.entry.version, record=step.record, copies=copy_ids)


def stored_ids(step: Step) -> list[bytes]:
    """Return the records with the content that an update keeps. A file from `records send` is its own content."""
    if not step.record or step.before is None or step.request.has_new_content:
        return []
    return [step.before.entry.record] if is_plain_file(step.before.entry) else content_ids_in(step.raw)


def name_copies(step: Step) -> None:
    """Make a resource name the copies of its content. This is CPU-heavy."""

    def rewrite(raw: bytes) -> bytes:
        if step.before is not None and is_plain_file(step.before.entry):
            file_id = step.before.entry.record.hex()
            raw = raw.replace(f'"Binary/{file_id}"'.encode(), f'"{CONTENT_URN}{file_id}"'.encode())
        return with_copies(raw, step.request.copies)

    step.raw, step.value = rewrite(step.raw), decode(rewrite(encode(step.value)))
