"""WADO-RS: retrieve the original files of a study, a series or an instance, or their metadata.

Source: DICOM PS3.18, section 10.4.
"""

from __future__ import annotations

import asyncio
import io
import zipfile
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from typing import Any, Final

import msgspec
from aiohttp import hdrs, web

from consilium.formats.dicom.layout import EXPLICIT_LITTLE_ENDIAN, IndexedInstance
from consilium.formats.dicom.transcoding import can_convert, to_default_syntax
from consilium.gateway.protocols.dicomweb import media
from consilium.gateway.protocols.dicomweb.batches import StoredInstance
from consilium.gateway.protocols.dicomweb.media import PartStart
from consilium.gateway.protocols.dicomweb.studies import Studies
from consilium.gateway.protocols.rest.files import StreamedDownload
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused

ZIP: Final = "application/zip"


async def requested_instances(
    studies: Studies, request: web.Request, requester: FhirRequester
) -> list[StoredInstance]:
    """Return the instances that a URL names, in viewing order. Raises Refused `gateway.*`."""
    study_uid, *uids = (request.match_info.get(level, "") for level in ("study", "series", "instance"))
    if (study := await studies.find(request, requester, study_uid)) is None:
        raise Refused(
            "gateway.not_found", "no study with this UID was found; first search with its PatientID"
        )
    if not (instances := await studies.instances(requester, study, *uids)):
        raise Refused("gateway.not_found", "the study has no such series or instance")
    return instances


def instance_url(request: web.Request, instance: StoredInstance) -> str:
    """Return the URL of an instance in the requested study."""
    return media.url_of(request, request.match_info["study"], instance.entry.series, instance.entry.uid)


async def files(studies: Studies, request: web.Request, requester: FhirRequester) -> web.StreamResponse:
    """Return files exactly as they were stored, unless the client accepts only the default transfer syntax."""
    instances = _in_stored_order(await requested_instances(studies, request, requester))
    if held_count := sum(instance.right_patient is not None for instance in instances):
        raise Refused("dicom.wrong_patient", f"files that must be sent again: {held_count}")
    media_type = media.choose(request, media.DICOM, ZIP)
    ranges = [media_range for media_range in media.accepted(request) if media_range.covers(media_type)]
    accepted_syntaxes = {media_range.transfer_syntax or "*" for media_range in ranges}
    unaccepted = [
        instance.entry
        for instance in instances
        if accepted_syntaxes.isdisjoint((instance.entry.transfer_syntax, "*"))
    ]
    for entry in unaccepted:
        if EXPLICIT_LITTLE_ENDIAN not in accepted_syntaxes or media_type == ZIP or not can_convert(entry):
            raise Refused(
                "dicom.not_acceptable", f"some files have the transfer syntax {entry.transfer_syntax}"
            )
    if unaccepted:
        return _response(request, ranges[0], await _converted_parts(studies, request, instances, unaccepted))
    pieces = studies.batches.stream([instance.extent() for instance in instances])

    async def parts() -> AsyncGenerator[PartStart | bytes]:
        current_position = None
        async with aclosing(pieces):
            async for position, piece in pieces:
                if position != current_position:
                    current_position, instance = position, instances[position]
                    part_type = f"{media.DICOM}; transfer-syntax={instance.entry.transfer_syntax}"
                    yield PartStart(part_type, instance.entry.size, instance_url(request, instance))
                yield piece

    if media_type == ZIP:
        headers = {"Content-Type": ZIP, "Content-Disposition": 'attachment; filename="study.zip"'}
        return StreamedDownload(_zipped(instances, pieces), headers)
    return _response(request, ranges[0], parts())


def _response(
    request: web.Request, preferred: media.MediaRange, parts: AsyncGenerator[PartStart | bytes]
) -> web.StreamResponse:
    if "instance" in request.match_info and preferred.name == media.DICOM and not preferred.is_multipart:
        return media.single_response(media.DICOM, parts)
    return media.multipart_response(media.DICOM, parts)


async def _converted_parts(
    studies: Studies,
    request: web.Request,
    instances: Sequence[StoredInstance],
    unaccepted: Sequence[IndexedInstance],
) -> AsyncGenerator[PartStart | bytes]:
    """Convert one file at a time. The first is converted now, so that a missing codec is still answered with 406."""

    async def convert(instance: StoredInstance) -> bytes:
        async with studies.batches.converters:
            return await asyncio.to_thread(to_default_syntax, await studies.batches.load([instance.extent()]))

    converted_uids = {entry.uid for entry in unaccepted}
    first = next(instance for instance in instances if instance.entry.uid in converted_uids)
    first_file = await convert(first)

    async def parts() -> AsyncGenerator[PartStart | bytes]:
        for instance in instances:
            entry, url = instance.entry, instance_url(request, instance)
            if entry.uid in converted_uids:
                file = first_file if instance is first else await convert(instance)
                yield PartStart(f"{media.DICOM}; transfer-syntax={EXPLICIT_LITTLE_ENDIAN}", len(file), url)
                yield file
                continue
            yield PartStart(f"{media.DICOM}; transfer-syntax={entry.transfer_syntax}", entry.size, url)
            async with aclosing(studies.batches.stream([instance.extent()])) as pieces:
                async for _, piece in pieces:
                    yield piece

    return parts()


async def metadata(studies: Studies, request: web.Request, requester: FhirRequester) -> web.StreamResponse:
    """Return the instances' attributes, with a URL in place of each large value."""
    media_type = media.json_type(request)
    instances = _in_stored_order(await requested_instances(studies, request, requester))

    async def body() -> AsyncGenerator[bytes]:
        for position, instance in enumerate(instances):
            details, url = await studies.batches.details(instance), instance_url(request, instance)
            for tag in details.bulk.keys() & details.attributes.keys():
                details.attributes[tag]["BulkDataURI"] = f"{url}/bulkdata/{tag}"
            yield (b"," if position else b"[") + msgspec.json.encode(details.attributes)
        yield b"]"

    return StreamedDownload(body(), {hdrs.CONTENT_TYPE: media_type})


def _in_stored_order(instances: Sequence[StoredInstance]) -> list[StoredInstance]:
    """Sort instances so that each record is read only once."""
    index_ids = dict.fromkeys(instance.batch.index_id for instance in instances)
    ranks = {index_id: rank for rank, index_id in enumerate(index_ids)}
    return sorted(instances, key=lambda instance: (ranks[instance.batch.index_id], instance.entry.offset))


class _Pipe(io.RawIOBase):
    """A file that cannot seek, and that keeps what is written until it is taken."""

    def __init__(self) -> None:
        self._pieces: list[bytes] = []

    def write(self, piece: Any) -> int:
        self._pieces.append(piece)
        return len(piece)

    def take(self) -> bytes:
        content, self._pieces = b"".join(self._pieces), []
        return content


async def _zipped(
    instances: Sequence[StoredInstance], pieces: AsyncGenerator[tuple[int, bytes]]
) -> AsyncGenerator[bytes]:
    pipe = _Pipe()
    async with aclosing(pieces):
        with zipfile.ZipFile(pipe, "w") as archive:
            for entry in (instance.entry for instance in instances):
                member = zipfile.ZipInfo(f"{entry.series}/{entry.uid}.dcm")
                member.file_size = remaining_bytes = entry.size
                with archive.open(member, "w") as file:
                    while remaining_bytes:
                        _, piece = await anext(pieces)
                        remaining_bytes -= file.write(piece)
                        yield pipe.take()
    yield pipe.take()
