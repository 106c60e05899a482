"""Accept a Binary as raw content.

A small file becomes the `data` of an ordinary write, so the classifier reads it. A larger one is stored as a content
record first, and only a Binary that names it passes through the ingestion queue.

Source: FHIR R4 binary.html#rest.
"""

from __future__ import annotations

import asyncio
import base64
from dataclasses import replace
from email.message import Message
from typing import Any, Final

import msgspec
from aiohttp import hdrs, web

from consilium.client.content_ids import CONTENT_URN, new_content_id
from consilium.client.crypto.envelope import MEDIA_TYPE_CHARS_MAX
from consilium.client.documents.listings import FileFacts
from consilium.gateway.protocols.rest.addresses import base_of
from consilium.gateway.protocols.rest.files import body_pieces
from consilium.gateway.protocols.rest.responses import JSON_TYPES, XML_TYPES, encode
from consilium.gateway.protocols.writes.changes import ResourceWriter
from consilium.gateway.protocols.writes.requests import WriteRequest, WriteResult
from consilium.gateway.protocols.writes.steps import Step
from consilium.gateway.protocols.writes.stored_files import StoredFiles
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.files.spool import require_size
from consilium.gateway.shared.files.storing import Content, ContentStore
from consilium.ingest.classification.table import network_table
from consilium.ledger.errors import Refused

INLINE_BYTES_MAX: Final = 8 * 1024 * 1024
TITLE_CHARS_MAX: Final = 256
SECURITY_CONTEXT: Final = "X-Security-Context"
SECURITY_LABEL: Final = "X-Security-Label"


def is_raw_upload(request: web.Request) -> bool:
    """Return whether a request writes a Binary's content. Plain JSON or XML is content only with a security context."""
    if request.match_info.get("type") != "Binary" or request.method not in (hdrs.METH_POST, hdrs.METH_PUT):
        return False
    if request.content_type in (*JSON_TYPES, *XML_TYPES):
        return "fhir" not in request.content_type and SECURITY_CONTEXT in request.headers
    return True


class Uploads:
    """Writes raw Binaries."""

    def __init__(self, store: ContentStore, writer: ResourceWriter, files: StoredFiles) -> None:
        self._store = store
        self._writer = writer
        self._files = files

    async def write(
        self, request: web.Request, requester: FhirRequester, target: WriteRequest
    ) -> WriteResult:
        """Check the write, and only then read and store the body. Raises Refused with an HTTP status."""
        require_size(request.content_length or 0)
        base, binary, content_id = base_of(request), _binary(request, requester, target.id), new_content_id()

        def described(facts: FileFacts, **content: str) -> WriteRequest:
            resource = {**binary, "_data": facts.as_element(), **content}
            return replace(target, raw=encode(resource), value=resource, has_new_content=True)

        facts = FileFacts(CONTENT_URN + content_id.hex(), None, _title(request))
        await self._rehearse(requester, described(facts), base)
        if (request.content_length or 0) > INLINE_BYTES_MAX:
            await self._store.require_room(request.content_length or 0)
        async with self._store.spool() as spool:
            pieces, size = spool.read(await spool.extend(body_pieces(request))), spool.size
            if not size:
                raise Refused("gateway.bad_request", "the body is empty")
            if size <= INLINE_BYTES_MAX:
                data = await asyncio.to_thread(lambda: base64.b64encode(b"".join(pieces)).decode())
                write_request = described(FileFacts("", size, facts.title), data=data)
            else:
                write_request = described(facts._replace(size=size))
                patient, step = await self._rehearse(
                    requester, write_request, base
                )  # Much time may have passed.
                if step.record:
                    payload = await self._files.classified(patient, step, [step])
                    header = msgspec.structs.replace(
                        payload.header, media_type=request.content_type[:MEDIA_TYPE_CHARS_MAX]
                    )
                    await self._store.store(
                        patient, payload.classes, [Content(pieces, size, header, content_id)]
                    )
        (result,) = await self._writer.write(requester, [write_request], base)
        return result

    async def _rehearse(
        self, requester: FhirRequester, write_request: WriteRequest, base: str
    ) -> tuple[bytes, Step]:
        step = await self._writer.rehearse(requester, write_request, base)
        if step.patient is None:
            raise Refused(
                "gateway.bad_request", f"{SECURITY_CONTEXT} must name a known patient, as in Patient/123"
            )
        if any(target.patient != step.patient for target in step.targets.values()):
            raise Refused(
                "gateway.bad_request",
                "this Binary is in another patient's chart; upload the file under a new id",
            )
        return step.patient, step


UPLOADS: Final = web.AppKey("uploads", Uploads)


def _binary(request: web.Request, requester: FhirRequester, binary_id: str) -> dict[str, Any]:
    """Return the Binary that a request's headers describe."""
    own_patient = f"Patient/{requester.patient.hex()}" if requester.patient else ""
    context = request.headers.get(SECURITY_CONTEXT, own_patient)
    tokens = [
        token.strip() for line in request.headers.getall(SECURITY_LABEL, ()) for token in line.split(",")
    ]
    labels = [_label(token) for token in tokens]
    return {
        "resourceType": "Binary",
        **({"id": binary_id} if binary_id else {}),
        **({"meta": {"security": labels}} if labels else {}),
        "contentType": request.headers.get(hdrs.CONTENT_TYPE, request.content_type),
        **({"securityContext": {"reference": context}} if context else {}),
    }


def _label(token: str) -> dict[str, str]:
    system, _, code = token.rpartition("|")
    if not system and code not in ("N", "R", "V"):
        raise Refused(
            "gateway.bad_request", f"{SECURITY_LABEL}: {token[:100]!r} is not N, R, V or SYSTEM|CODE"
        )
    return {"system": system or network_table().confidentiality_system, "code": code}


def _title(request: web.Request) -> str:
    """Return the file's name, or else its media type."""
    message = Message()
    message["Content-Disposition"] = request.headers.get(hdrs.CONTENT_DISPOSITION, "")
    return (
        "".join(filter(str.isprintable, message.get_filename("")))[:TITLE_CHARS_MAX].strip()
        or request.content_type
    )
