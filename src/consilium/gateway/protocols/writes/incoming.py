"""Read the body and headers of a write request, with size limits and strict parsing.

JSON is kept as it was received, because records are stored that way. XML is converted to JSON.
"""

from __future__ import annotations

import asyncio
from typing import Any, Final

from aiohttp import hdrs, web

from consilium.formats.fhir.strict_json import BYTE_ORDER_MARK, read_json
from consilium.formats.input_limits import DEPTH_MAX
from consilium.gateway.protocols.rest.outcomes import HttpError
from consilium.gateway.protocols.rest.request_limits import check_no_nul
from consilium.gateway.protocols.rest.responses import JSON, JSON_TYPES, XML_TYPES, json_of_xml, require_utf8
from consilium.gateway.protocols.writes.errors import TOO_LARGE
from consilium.ingest.validation.bundle import LIMITS
from consilium.ledger.errors import Refused

BODY_BYTES_MAX: Final = 16 * 1024 * 1024
HEAVY_BYTES: Final = 64 * 1024
"""Larger bodies are parsed in a worker thread."""
VALUES_MIN: Final = 10_000
BYTES_PER_VALUE_MIN: Final = 8
"""Beyond VALUES_MIN, a body may have one more value per this many bytes, so memory use is bounded by its size."""
VERSION_CHARS_MAX: Final = 64
PATCH: Final = "application/json-patch+json"
MERGES: Final = ("application/merge-patch+json", "application/json", JSON)


async def body(request: web.Request, *media_types: str) -> bytes:
    """Read a body of one of the given media types. Raises Refused `gateway.unsupported_media`, `bundle.oversized`."""
    if request.content_type not in media_types:
        detail = f"Content-Type: {request.content_type[:100]}; expected {media_types[0]}"
        raise Refused("gateway.unsupported_media", detail)
    require_utf8(request)
    if (request.content_length or 0) > BODY_BYTES_MAX:
        raise _too_long()
    chunks, size_bytes = [], 0
    async for chunk in request.content.iter_any():
        size_bytes += len(chunk)
        if size_bytes > BODY_BYTES_MAX:
            raise _too_long()
        chunks.append(chunk)
    return b"".join(chunks).removeprefix(BYTE_ORDER_MARK)


def _too_long() -> HttpError:
    return HttpError("bundle.oversized", f"the body has more than {BODY_BYTES_MAX} bytes", TOO_LARGE)


async def resource(request: web.Request) -> tuple[bytes, dict[str, Any]]:
    """Return the original bytes and parsed value of the body's resource. Raises Refused `bundle.*`, `gateway.*`."""
    raw = await body(request, *JSON_TYPES, *XML_TYPES)
    if request.content_type in XML_TYPES:
        raw = await json_of_xml(raw)
    parsed_resource = await parsed(raw)
    if not isinstance(parsed_resource, dict):
        raise Refused("gateway.bad_request", "the body is not a JSON object")
    return raw.strip(b" \t\r\n"), parsed_resource


async def parsed(raw: bytes) -> Any:
    """Parse strict JSON. Raises Refused `bundle.*` with the position of the error, or `gateway.bad_request`."""
    check_no_nul(raw)
    values_max = min(LIMITS.values_max, VALUES_MIN + len(raw) // BYTES_PER_VALUE_MIN)
    if len(raw) < HEAVY_BYTES:
        return read_json(raw, DEPTH_MAX, values_max)
    return await asyncio.to_thread(read_json, raw, DEPTH_MAX, values_max)


def preferred_return(request: web.Request, default: str) -> str:
    """Return the `Prefer: return` value: `minimal`, `representation` or `OperationOutcome`."""
    preferences = ";".join(request.headers.getall("Prefer", ())).replace(",", ";").split(";")
    requested_returns = [
        preference.partition("=")[2].strip(' "')
        for preference in preferences
        if preference.strip().startswith("return")
    ]
    supported_returns = ("minimal", "representation", "OperationOutcome")
    return next((option for option in supported_returns if option in requested_returns), default)


def expected_version(request: web.Request) -> str | None:
    """Return the version in `If-Match`, or None. Raises Refused `gateway.bad_request`."""
    return version_of(request.headers.get(hdrs.IF_MATCH))


def version_of(if_match: object) -> str | None:
    """Parse an `If-Match` or `ifMatch` value, which may be None. Raises Refused `gateway.bad_request`."""
    if if_match is None:
        return None
    version = if_match.strip().removeprefix("W/").strip('"') if isinstance(if_match, str) else ""
    if not version or len(version) > VERSION_CHARS_MAX:
        raise Refused("gateway.bad_request", 'If-Match must name a version, as in W/"3"')
    return version
