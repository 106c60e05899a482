"""STOW-RS: store instances. Nothing is stored before the whole body has arrived.

Source: DICOM PS3.18, section 10.5 and annex I.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import Any, Final

import msgspec
from aiohttp import hdrs, web

from consilium.formats.dicom import attributes as tags
from consilium.formats.dicom.attributes import element
from consilium.gateway.protocols.dicomweb import media
from consilium.gateway.protocols.dicomweb.held_studies import StatedStudy
from consilium.gateway.protocols.dicomweb.recording import StudyConflict
from consilium.gateway.protocols.dicomweb.studies import Studies, stated_patient, studies_in
from consilium.gateway.protocols.dicomweb.uploads import ReceivedFile, Upload
from consilium.gateway.protocols.rest.files import body_pieces
from consilium.gateway.protocols.rest.outcomes import kind_of, reportable
from consilium.gateway.protocols.rest.responses import PRIVATE
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate import disclosures
from consilium.gateway.shared.gate.token_limits import may_read, require_patient
from consilium.ledger.errors import Refused

FILES_MAX: Final = 50_000
_FAILED, _STORED, _OTHER_FAILURES = "00081198", "00081199", "0008119A"
_FAILURE_REASON, _ERROR_COMMENT = "00081197", "00000902"
_PROCESSING_FAILURE, _CANNOT_UNDERSTAND = 0x0110, 0xC000
_UNMATCHED: Final = "dicom.unmatched_patient"
_INSTANCE_ERRORS: Final = ("dicom.invalid", _UNMATCHED, "erasure.erased")


class _Report:
    """The outcome for each file of a request."""

    def __init__(self, request: web.Request) -> None:
        self._request = request
        self._media_type = media.json_type(request)
        self._sequences: dict[str, list[dict[str, Any]]] = {}
        self._study_uids: set[str] = set()
        self._request_error: Refused | None = None

    def stored(self, files: Sequence[ReceivedFile]) -> None:
        for file in files:
            self._study_uids.add(file.summary.study_uid)
            url = media.url_of(self._request, file.summary.study_uid, file.entry.series, file.entry.uid)
            self._sequences.setdefault(_STORED, []).append(
                _reference(file) | {tags.RETRIEVE_URL: element("UR", url)}
            )

    def failed(self, files: Sequence[ReceivedFile], refusal: Refused) -> None:
        if refusal.code not in _INSTANCE_ERRORS:
            self._request_error = refusal
        failure = _failure(_PROCESSING_FAILURE, reportable(refusal)[0])
        self._sequences.setdefault(_FAILED, []).extend(
            dict(sorted((failure | _reference(file)).items())) for file in files
        )

    def unreadable(self, number: int, refusal: Refused) -> None:
        failure = _failure(_CANNOT_UNDERSTAND, Refused(refusal.code, f"part {number}: {refusal.detail}"))
        self._sequences.setdefault(_OTHER_FAILURES, []).append(failure)

    def response(self) -> web.Response:
        """Return the response. A denial or an outage keeps its status, so that the sender knows whether to retry."""
        error = self._request_error
        if error is not None and (not self._study_uids or kind_of(error).status >= 500):
            raise error
        if not self._sequences:
            raise Refused("gateway.bad_request", "the multipart body has no part")
        url = media.url_of(self._request, *self._study_uids) if len(self._study_uids) == 1 else ""
        body = {tags.RETRIEVE_URL: element("UR", url)}
        body |= {tag: element("SQ", *outcomes) for tag, outcomes in sorted(self._sequences.items())}
        status = 409 if not self._study_uids else 200 if len(self._sequences) == 1 else 202
        return web.Response(
            status=status, body=msgspec.json.encode(body), content_type=self._media_type, headers=PRIVATE
        )


async def store(studies: Studies, request: web.Request, requester: FhirRequester) -> web.StreamResponse:
    """Store a request's files. `?PatientID=` replaces the number in the files, as for images from a patient's disc."""
    report = _Report(request)
    async with studies.recorder.upload(request.content_length or 0) as upload:
        files_by_study: dict[bytes, tuple[StatedStudy, list[ReceivedFile]]] = {}
        for files in await _receive(request, upload, report):
            summary, (patient_id, issuers) = files[0].summary, stated_patient(request)
            if not patient_id:
                patient_id, issuers = summary.patient_id, summary.issuers
            if request.match_info.get("study", summary.study_uid) != summary.study_uid:
                report.failed(
                    files, Refused("dicom.invalid", "it belongs to another study than the URL names")
                )
                continue
            study = StatedStudy(summary.study_uid, patient_id, issuers, summary.demographics)
            files_by_study.setdefault(study.key, (study, []))[1].extend(files)
        for study, files in files_by_study.values():
            try:
                erased_files = await _store_or_hold(studies, requester, study, upload, files)
            except Refused as refusal:
                report.failed(files, refusal)
                continue
            erased_uids = {file.entry.uid for file in erased_files}
            report.stored([file for file in files if file.entry.uid not in erased_uids])
            if erased_files:
                report.failed(erased_files, Refused("erasure.erased", "an erased study is not stored again"))
    return report.response()


async def _store_or_hold(
    studies: Studies,
    requester: FhirRequester,
    study: StatedStudy,
    upload: Upload,
    files: Sequence[ReceivedFile],
) -> list[ReceivedFile]:
    """Store a study's files, and return those that an erasure keeps out. A doubtful patient's wait for review."""

    async def store_for(patient: bytes) -> list[ReceivedFile]:
        require_patient(requester, patient)
        request_facts.report(patients=[patient])
        retrieved_digests = await _retrieved_digests(studies, requester, patient, study.study_uid)
        new_files = [file for file in files if file.entry.digest not in retrieved_digests]
        return await studies.recorder.add(requester, patient, upload, new_files) if new_files else []

    patient = await studies.services.database.query(studies.held.assigned_account, study)
    try:
        if patient is None:
            patient = await studies.patients.match(
                requester, study.patient_id, study.issuers, study.demographics
            )
        return await store_for(patient)
    except Refused as refusal:
        # Staff have already decided on a study that they moved.
        if refusal.code == _UNMATCHED and (patient is None or isinstance(refusal, StudyConflict)):
            await asyncio.to_thread(studies.held.hold, study, upload, files, refusal)
        raise


async def _receive(request: web.Request, upload: Upload, report: _Report) -> list[list[ReceivedFile]]:
    """Read the whole body, and return its valid files in groups that share a summary."""
    files_by_summary: dict[int, list[ReceivedFile]] = {}
    number = 0
    async for pieces in _parts(request):
        if (number := number + 1) > FILES_MAX:
            raise Refused(
                "gateway.too_large", f"a request has at most {FILES_MAX} files, so send several requests"
            )
        try:
            file = await upload.receive(pieces)
            files_by_summary.setdefault(id(file.summary), []).append(file)
        except Refused as refusal:
            if refusal.code != "dicom.invalid":
                raise
            report.unreadable(number, refusal)
    return list(files_by_summary.values())


async def _parts(request: web.Request) -> AsyncIterator[AsyncIterator[bytes]]:
    media_type, parameters = media.parse_type(request.headers.get(hdrs.CONTENT_TYPE, ""))
    has_files = media_type == media.MULTIPART and parameters.get("type", media.DICOM).lower() == media.DICOM
    if media_type == media.DICOM:
        yield body_pieces(request)
    elif has_files and parameters.get("boundary"):
        async for pieces in media.MultipartReader(body_pieces(request), parameters["boundary"]).parts():
            yield pieces
    else:
        raise Refused(
            "gateway.unsupported_media", f'expected {media.MULTIPART}; type="{media.DICOM}"; boundary=…'
        )


async def _retrieved_digests(
    studies: Studies, requester: FhirRequester, patient: bytes, study_uid: str
) -> set[str]:
    """Return the digests of another member's study that was found here. An archive may forward what it retrieves."""
    query, tables = studies.services.database.query, studies.store
    if (
        not may_read(requester, "ImagingStudy")
        or patient not in await query(tables.patients_of, study_uid)
        or len(await query(tables.parts_of, patient, study_uid)) > 0
    ):
        return set()
    try:
        with disclosures.collecting():  # The response contains nothing of what is read here.
            study = studies_in(await studies.chart(requester, patient)).get(study_uid)
            instances = await studies.instances(requester, study) if study else []
    except Refused as refusal:
        if kind_of(refusal).status >= 500:
            raise
        return set()
    return {instance.entry.digest for instance in instances}


def _reference(file: ReceivedFile) -> dict[str, Any]:
    return {"00081150": element("UI", file.entry.sop_class), "00081155": element("UI", file.entry.uid)}


def _failure(reason: int, refusal: Refused) -> dict[str, Any]:
    comment = f"{refusal.code}: {refusal.words.rstrip('.')}. {refusal.entry.remedy}"
    return {_ERROR_COMMENT: element("LT", comment), _FAILURE_REASON: element("US", reason)}
