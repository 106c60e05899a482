"""Find studies in the charts that a requester may read, and open their instances."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from aiohttp import web

from consilium.database.imaging import ImagingStore
from consilium.formats.dicom import attributes as tags
from consilium.formats.dicom.layout import batches_of, uid_of
from consilium.formats.dicom.rejection_notes import KEY_OBJECT_SELECTION, rejected_uids
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.dicomweb.batches import BatchReader, StoredInstance
from consilium.gateway.protocols.dicomweb.held_studies import HeldStudies
from consilium.gateway.protocols.dicomweb.moved_studies import right_patient, was_moved
from consilium.gateway.protocols.dicomweb.patients import PatientFinder
from consilium.gateway.protocols.dicomweb.recording import StudyRecorder
from consilium.gateway.protocols.rest.bundles import declare_entry
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.charts.merged import (
    joined,
    other_accounts,
    with_other_accounts,
    without_blocked,
)
from consilium.gateway.shared.charts.shared import opened_anywhere
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.files.reading import ContentReader
from consilium.ledger.errors import Refused

FLUSH_WAIT_S: Final = 20.0


@dataclass(frozen=True, slots=True)
class Study:
    """The ImagingStudy resources with one UID that the requester may read, oldest first."""

    uid: str
    chart: OpenChart
    entries: list[Entry]


def studies_in(chart: OpenChart) -> dict[str, Study]:
    """Return the studies whose images are stored in a chart, by UID."""
    studies: dict[str, Study] = {}
    for entry in chart.of_types(["ImagingStudy"]):
        is_withdrawn = entry.resource.get("status") == "entered-in-error"
        if not is_withdrawn and (uid := uid_of(entry.resource)) and batches_of(entry.resource):
            studies.setdefault(uid, Study(uid, chart, [])).entries.append(entry)
    return studies


def stated_patient(request: web.Request) -> tuple[str, tuple[str, ...]]:
    """Return the Patient ID in a request's query, which may be empty, and its issuer if there is one."""
    query = request.query
    issuer = query.get("IssuerOfPatientID") or query.get(tags.PATIENT_ID_ISSUER)
    return (query.get("PatientID") or query.get(tags.PATIENT_ID, "")).strip(), (issuer,) if issuer else ()


@dataclass(frozen=True, slots=True)
class Studies:
    """Gives requests access to studies. Its methods raise Refused `gateway.*`."""

    services: Services
    store: ImagingStore
    patients: PatientFinder
    recorder: StudyRecorder
    contents: ContentReader
    batches: BatchReader
    held: HeldStudies

    async def chart(self, requester: FhirRequester, patient: bytes, study_uid: str = "") -> OpenChart:
        """Open a chart with the person's other accounts, after recording the waiting files of one study or of all."""
        # This query comes first, because the background job may record the files while the chart opens.
        parts = await self.services.database.query(self.store.waiting_parts, patient)
        chart = await self._open(requester, patient)
        if not (waiting_parts := [part for part in parts if study_uid in ("", part.study_uid)]):
            return chart
        is_flushed = False
        with suppress(TimeoutError):
            flushes = asyncio.shield(asyncio.gather(*map(self.recorder.flush, waiting_parts)))
            is_flushed = all(await asyncio.wait_for(flushes, FLUSH_WAIT_S))
        if not is_flushed and study_uid in studies_in(chart):
            raise Refused("gateway.unreachable", "some of the study's images are still being recorded")
        return await self._open(requester, patient) if is_flushed else replace(chart, is_incomplete=True)

    async def _open(self, requester: FhirRequester, patient: bytes) -> OpenChart:
        charts, gate = self.services.senders.writes.charts, self.services.gate
        requester = requester.for_excerpt("ImagingStudy")
        person_charts = await with_other_accounts(
            charts, gate, requester, await charts.open(requester, patient)
        )
        return joined([await without_blocked(gate, requester, chart) for chart in person_charts])

    async def named_patients(self, request: web.Request, requester: FhirRequester) -> list[bytes] | None:
        """Return the accounts (at most one) that match the query or the token, or None if neither names a patient."""
        patient_id, issuers = stated_patient(request)
        if not patient_id:
            return None if requester.patient is None else [requester.patient]
        if "*" in patient_id or "?" in patient_id:
            raise Refused("gateway.bad_request", "PatientID must name one patient, without wildcards")
        account = await self.patients.named(patient_id, issuers)
        if account is not None and account.hex() == patient_id:
            return [account]
        self.services.directory.count_lookup(requester, patient_id.encode())
        return await self.services.directory.findable(requester, [account] if account else [])

    async def find(self, request: web.Request, requester: FhirRequester, uid: str) -> Study | None:
        """Return a study of the named patient, or else one that was seen here before or is in an open chart."""
        patients = await self.named_patients(request, requester)
        if patients is None:
            patients = await self.services.database.query_shared(self.store.patients_of, uid)
            if len(patients) > 1:  # The chart that a study was moved from must not be opened.
                patients = [
                    patient for patient in patients if not await self.recorder.was_moved(patient, uid)
                ] or patients
            if not patients:
                charts = self.services.senders.writes.charts
                open_charts = await opened_anywhere(charts, requester, lambda chart: uid in studies_in(chart))
                patients = [chart.patient for chart in open_charts if uid in studies_in(chart)]
        studies, searched_accounts = [], set[bytes]()
        for patient in patients:
            if patient in searched_accounts:
                continue
            chart = await self.chart(requester, patient, uid)
            if study := studies_in(chart).get(uid):
                studies.append(study)
                if len(patients) > 1:  # Several accounts of one person can have the same study.
                    searched_accounts.update(await other_accounts(self.services.gate, requester, patient))
            elif chart.is_incomplete:
                raise chart.incompleteness_error()
        if len(studies) > 1:
            raise Refused(
                "gateway.bad_request", "several patients have a study with this UID, so add PatientID"
            )
        return studies[0] if studies else None

    async def instances(
        self, requester: FhirRequester, study: Study, series_uid: str = "", instance_uid: str = ""
    ) -> list[StoredInstance]:
        """Open a study under one decision for each author, and return the selected instances in viewing order.

        An author's later file replaces an earlier one with the same UID, but never replaces another author's file.
        A moved file that names the wrong patient never replaces a corrected one. An author's rejection note hides
        the instances of that author that it names.
        """
        instances: dict[str, StoredInstance] = {}
        for patient, author in dict.fromkeys((entry.patient, entry.author) for entry in study.entries):
            entries = [entry for entry in study.entries if (entry.patient, entry.author) == (patient, author)]
            for entry in entries:
                declare_entry(entry)
            batches = [batch for entry in entries for batch in batches_of(entry.resource)]
            record_ids = [
                record_id for batch in batches for record_id in (batch.index_id, *batch.content_ids)
            ]
            contents = await self.contents.open(requester, patient, author, record_ids)
            moved_entries = {
                batch: entry
                for entry in entries
                if was_moved(study.chart, entry)
                for batch in batches_of(entry.resource)
            }
            own_instances: dict[str, StoredInstance] = {}
            rejected: set[str] = set()
            for batch, index in zip(batches, await self.batches.indexes(contents, batches), strict=True):
                for note in (
                    indexed for indexed in index.instances if indexed.sop_class == KEY_OBJECT_SELECTION
                ):
                    # An earlier release's index lacks `rejects`.
                    note_details = await self.batches.details(StoredInstance(note, index, batch, contents))
                    rejected.update(rejected_uids(note_details.attributes))
                selected = [
                    StoredInstance(indexed, index, batch, contents)
                    for indexed in index.instances
                    if instance_uid in ("", indexed.uid) and series_uid in ("", indexed.series)
                ]
                if selected and (moved_entry := moved_entries.get(batch)):
                    attributes = (await self.batches.details(selected[0])).attributes
                    if details := right_patient(study.chart, moved_entry, attributes):
                        selected = [
                            instance._replace(right_patient=details)
                            for instance in selected
                            if (other := own_instances.get(instance.entry.uid)) is None or other.right_patient
                        ]
                own_instances |= {instance.entry.uid: instance for instance in selected}
            instances = {uid: own for uid, own in own_instances.items() if uid not in rejected} | instances
        return sorted(instances.values(), key=lambda instance: instance.entry.viewing_order(instance.series))
