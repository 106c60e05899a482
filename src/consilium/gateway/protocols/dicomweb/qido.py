"""QIDO-RS: search for the studies, series and instances of one patient.

Source: DICOM PS3.18, sections 8.3.4 and 10.6.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from typing import Final

import msgspec
from aiohttp import hdrs, web

from consilium.formats.dicom import attributes as tags, geometry
from consilium.formats.dicom.attributes import element
from consilium.formats.dicom.imaging_study import study_attributes
from consilium.formats.dicom.instances import tag_of
from consilium.formats.dicom.layout import Elements
from consilium.formats.dicom.matching import matches
from consilium.gateway.protocols.dicomweb import media
from consilium.gateway.protocols.dicomweb.batches import StoredInstance
from consilium.gateway.protocols.dicomweb.studies import Studies, Study, stated_patient, studies_in
from consilium.gateway.protocols.rest.bundles import declare_entry
from consilium.gateway.protocols.rest.responses import PRIVATE
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.token_limits import may_read
from consilium.ledger.errors import Refused

RESPONSE_BYTES_MAX: Final = 32 * 1024 * 1024
"""A longer result ends early, with the standard's warning that more can be requested."""
ROWS_AT_ONCE: Final = 128
_AVAILABILITY, _SERIES_SIZE, _TRANSFER_SYNTAX = "00080056", "00201209", "00083002"


@dataclass(slots=True)
class _Query:
    """A parsed search. `keys` has the alternative values for each path of tags."""

    keys: dict[tuple[str, ...], list[str]] = field(default_factory=dict)
    included_tags: set[str] = field(default_factory=set)
    includes_all: bool = False
    paging: dict[str, int] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)

    def excludes(self, row: Elements, *, is_complete: bool = False) -> bool:
        """Return whether a row fails a key. An incomplete row is tested only for the attributes that it has."""
        return not all(
            any(matches(row, path, key) for key in keys)
            for path, keys in self.keys.items()
            if is_complete or path[0] in row
        )


async def search(studies: Studies, request: web.Request, requester: FhirRequester) -> web.StreamResponse:
    """Answer a search at the level that its path ends with."""
    media_type, query = media.json_type(request), _parse(request)
    rows: list[bytes] = []
    match_count = size_bytes = remaining_count = 0
    for study in await _candidates(studies, request, requester, query):
        async for row in _matching_rows(studies, request, requester, query, study):
            if (match_count := match_count + 1) <= query.paging.get("offset", 0):
                continue
            if len(rows) == query.paging.get("limit") or size_bytes > RESPONSE_BYTES_MAX:
                remaining_count += 1
            else:
                rows.append(msgspec.json.encode(row, order="sorted"))
                size_bytes += len(rows[-1])
    if remaining_count:
        query.warnings.append(f"There are {remaining_count} additional results that can be requested")
    # The standard prefers status 204 for no matches, but a client that always parses JSON can read only this.
    response = web.Response(body=b"[%b]" % b",".join(rows), content_type=media_type, headers=PRIVATE)
    for warning in query.warnings:
        response.headers.add(hdrs.WARNING, f"299 {media.url_of(request)}: {warning}")
    return response


def _parse(request: web.Request) -> _Query:
    query = _Query()
    for name, value in request.query.items():
        if name in ("limit", "offset"):
            if not re.fullmatch(r"[0-9]{1,10}", value):
                raise Refused("dicom.bad_key", f"{name} must be a whole number")
            query.paging[name] = int(value)
        elif name in ("fuzzymatching", "emptyvaluematching", "multiplevaluematching"):
            if value.lower() == "true":
                query.warnings.append(
                    f"The {name} parameter is not supported. Only literal matching has been performed."
                )
        elif name == "includefield":
            query.includes_all |= "all" in value.split(",")
            query.included_tags |= {
                _path(keyword)[0] for keyword in value.split(",") if keyword not in ("", "all")
            }
        elif name not in ("accept", "charset") and (path := _path(name))[0] not in (
            tags.PATIENT_ID,
            tags.PATIENT_ID_ISSUER,
        ):
            query.included_tags.add(path[0])
            if value.strip("*"):
                query.keys.setdefault(path, []).append(value)
    return query


def _path(name: str) -> tuple[str, ...]:
    path = tuple(tag_of(keyword.strip()) or "" for keyword in name.split("."))
    if not all(path):
        raise Refused("dicom.bad_key", f"{name[:100]} is not a DICOM attribute")
    return path


async def _candidates(
    studies: Studies, request: web.Request, requester: FhirRequester, query: _Query
) -> list[Study]:
    """Return the studies that the request names, or all studies of its patient, newest first."""
    uids = [uid for key in query.keys.get((tags.STUDY_UID,), ()) for uid in re.split(r"[,\\]", key)]
    if uids := [request.match_info["study"]] if "study" in request.match_info else uids:
        candidates = [
            study for uid in dict.fromkeys(uids) if (study := await studies.find(request, requester, uid))
        ]
        charts = [study.chart for study in candidates]
    elif (patients := await studies.named_patients(request, requester)) is None:
        raise Refused(
            "gateway.bad_request", "a search covers one patient, so give PatientID or StudyInstanceUID"
        )
    else:
        charts = [await studies.chart(requester, patient) for patient in patients]
        candidates = [study for chart in charts for study in studies_in(chart).values()]
    for chart in charts:
        await studies.services.database.run(studies.store.note_studies, chart.patient, studies_in(chart))
    if any(chart.is_incomplete for chart in charts):
        query.warnings.append("Some records cannot be retrieved at present, so the result may be incomplete.")
    return sorted(
        candidates, key=lambda study: str(study.entries[0].resource.get("started", "")), reverse=True
    )


async def _matching_rows(
    studies: Studies, request: web.Request, requester: FhirRequester, query: _Query, study: Study
) -> AsyncIterator[Elements]:
    level, study_row = request.path.rstrip("/").rpartition("/")[2], _study_row(request, requester, study)
    if query.excludes(study_row):
        return
    if level == "studies" and all(path[0] in study_row for path in query.keys):
        yield study_row  # A list of studies opens no images.
        return
    if "study" in request.match_info:
        study_row = tags.selected(study_row, {tags.STUDY_UID, _AVAILABILITY, *query.included_tags})
    instances = await studies.instances(requester, study, request.match_info.get("series", ""))
    for series_uid, group in groupby(instances, key=lambda instance: instance.entry.series):
        members = list(group)
        series_row = study_row | _series_row(members, media.url_of(request, study.uid, series_uid))
        for position, instance in enumerate(members if level == "instances" else members[:1]):
            if position % ROWS_AT_ONCE == 0:
                await asyncio.sleep(0)
            row, includes_all = series_row, query.includes_all and level == "instances"
            if level == "instances":
                row = row | _instance_row(
                    instance, media.url_of(request, study.uid, series_uid, instance.entry.uid)
                )
            if (includes_all or not query.included_tags <= row.keys()) and not query.excludes(row):
                details = await studies.batches.details(instance)
                wanted_tags = details.attributes.keys() if includes_all else query.included_tags
                row = tags.selected(details.attributes, wanted_tags - details.bulk.keys()) | row
            if query.excludes(row, is_complete=True):
                continue
            if level == "studies":
                yield tags.selected(row, query.included_tags) | study_row
                return
            yield row


def _study_row(request: web.Request, requester: FhirRequester, study: Study) -> Elements:
    account = study.chart.patient.hex()
    person = study.chart.find("Patient", account) if may_read(requester, "Patient") else None
    for entry in filter(None, (*study.entries, person)):
        declare_entry(entry)
    return study_attributes(
        [entry.resource for entry in study.entries], person.resource if person else {}
    ) | {
        tags.PATIENT_ID: element("LO", stated_patient(request)[0] or account),
        _AVAILABILITY: element("CS", "ONLINE"),
        tags.RETRIEVE_URL: element("UR", media.url_of(request, study.uid)),
    }


def _series_row(instances: Sequence[StoredInstance], url: str) -> Elements:
    return instances[0].series | {
        _SERIES_SIZE: element("IS", len(instances)),
        tags.RETRIEVE_URL: element("UR", url),
    }


def _instance_row(instance: StoredInstance, url: str) -> Elements:
    entry = instance.entry
    row = {
        tags.SOP_CLASS: element("UI", entry.sop_class),
        tags.INSTANCE_UID: element("UI", entry.uid),
        tags.INSTANCE_NUMBER: element("IS", entry.number),
        tags.RETRIEVE_URL: element("UR", url),
        _TRANSFER_SYNTAX: element("UI", entry.transfer_syntax),
    }
    if entry.frames:
        row |= {tags.ROWS: element("US", entry.rows), tags.COLUMNS: element("US", entry.columns)}
        row |= {tags.BITS_ALLOCATED: element("US", entry.bits), tags.FRAME_COUNT: element("IS", entry.frames)}
    if entry.orientation:
        row[geometry.PATIENT_ORIENTATION] = element("CS", *entry.orientation)
    if entry.laterality:
        row[geometry.IMAGE_LATERALITY] = element("CS", entry.laterality)
    return row
