"""Answer `Binary/[id]` with content that a chart has only listed.

Source: FHIR R4 binary.html#rest.
"""

from __future__ import annotations

import asyncio
import base64
import secrets
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing
from typing import Any

from aiohttp import hdrs, web

from consilium.client.content_ids import content_ids_in
from consilium.client.documents import listings
from consilium.gateway.protocols.rest.files import StreamedDownload
from consilium.gateway.protocols.rest.responses import attachment, fhir_response
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.charts.file_entries import is_plain_file
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.files.wiring import CONTENT_READER
from consilium.ledger.errors import Refused


def streamed_record(entry: Entry) -> bytes | None:
    """Return the record whose plaintext is a Binary's content, or None if the content is part of a resource."""
    if entry.type != "Binary" or entry.deleted or "data" in entry.resource:
        return None
    if is_plain_file(entry):
        return entry.record
    return next(iter(content_ids_in(listings.facts_of(entry.resource).source.encode())), None)


async def whole(request: web.Request, requester: FhirRequester, entry: Entry) -> Entry:
    """Return an entry with its files inline, like `ContentReader.whole`."""
    return await request.app[CONTENT_READER].whole(requester, entry) if entry.is_listed else entry


async def attached_file(
    request: web.Request, requester: FhirRequester, entry: Entry, binary_id: str
) -> dict[str, Any]:
    """Return the attachment that a listing names `RECORD.NUMBER` as a Binary. Raises Refused `gateway.not_found`."""
    resource = await asyncio.to_thread(
        listings.parse_object, (await whole(request, requester, entry)).original
    )
    if (file := listings.files_in(entry.record, resource).get(f"Binary/{binary_id}")) is None:
        raise Refused("gateway.not_found", f"the record has no attachment {binary_id}")
    media_type = file.get("contentType", "application/octet-stream")
    return {"resourceType": "Binary", "id": binary_id, "contentType": media_type, "data": file["data"]}


async def record_download(
    request: web.Request,
    requester: FhirRequester,
    entry: Entry,
    record_id: bytes,
    binary: Mapping[str, Any],
    *,
    is_wrapped: bool,
) -> web.StreamResponse:
    """Stream a record that an entry names, either raw or as the `data` of the resource `binary`."""
    contents = await request.app[CONTENT_READER].open(requester, entry.patient, entry.author, [record_id])
    size, pieces = (await contents.header(record_id)).payload_bytes, contents.stream(record_id)
    etag = {str(hdrs.ETAG): f'W/"{entry.version}"'}
    if not is_wrapped:
        return StreamedDownload(
            pieces, {**attachment(b"", str(binary.get("contentType"))).headers, **etag}, size
        )
    placeholder = secrets.token_hex(16)
    resource = {name: value for name, value in binary.items() if name != "_data"} | {"data": placeholder}
    frame = await fhir_response(request, resource)
    if not isinstance(frame.body, bytes):
        raise TypeError("a FHIR response has no body")
    before, _, after = frame.body.partition(placeholder.encode())
    headers = {hdrs.CONTENT_TYPE: frame.headers[hdrs.CONTENT_TYPE], **etag}
    return StreamedDownload(
        _as_base64(before, pieces, after), headers, len(before) + -(-size // 3) * 4 + len(after)
    )


async def _as_base64(before: bytes, pieces: AsyncGenerator[bytes], after: bytes) -> AsyncGenerator[bytes]:
    yield before
    pending = b""
    async with aclosing(pieces):
        async for piece in pieces:
            pending += piece
            end = len(pending) - len(pending) % 3
            yield await asyncio.to_thread(base64.b64encode, pending[:end])
            pending = pending[end:]
    yield base64.b64encode(pending) + after
