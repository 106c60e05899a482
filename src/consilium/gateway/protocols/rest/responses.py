"""Encode FHIR responses with content negotiation and compression, and read request bodies.

Decimals keep their digits (`1.10` stays `1.10`). Responses hold patient data, so caching is forbidden.

Source: FHIR R4 http.html, sections 3.1.0.1.10 (mime types), 3.1.0.1.11 (`_format`), 3.1.0.1.3 (ETag); json.html.
"""

from __future__ import annotations

import asyncio
import re
from codecs import BOM_UTF8
from collections.abc import Callable, Iterable, Mapping
from decimal import Decimal
from email.utils import formatdate
from typing import Any, Final

import msgspec
from aiohttp import hdrs, web

from consilium.formats.fhir import xml
from consilium.formats.fhir.strict_json import parse_decimal
from consilium.formats.input_limits import XML_DEPTH_MAX
from consilium.gateway.protocols.rest.request_limits import decode_json
from consilium.gateway.protocols.rest.senders import SENDER, SENDERS
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.core import partial_results
from consilium.ledger.errors import Refused

JSON: Final = "application/fhir+json"
XML: Final = xml.MEDIA_TYPE
JSON_TYPES: Final = (JSON, "application/json")
XML_TYPES: Final = (XML, "application/xml", "text/xml")
FHIR_VERSION: Final = "4.0"
CONTENT_CODINGS: Final = ("", "identity", "gzip", "deflate")
COMPRESSED_BYTES_MIN: Final = 2_048
HEAVY_BYTES: Final = 256 * 1024
"""Larger responses are compressed and pretty-printed in a worker thread."""
HEAVY_XML_BYTES: Final = 16 * 1024
"""Larger JSON is converted to XML in a worker thread."""
BODY_BYTES_MAX: Final = 1024 * 1024
XML_ELEMENTS_MIN: Final = 2_000
XML_BYTES_PER_ELEMENT_MIN: Final = 20
"""Beyond XML_ELEMENTS_MIN, a body may have one more element per this many bytes, so memory use is bounded by its size.
"""

PRIVATE: Final = {hdrs.CACHE_CONTROL: "no-store", "X-Content-Type-Options": "nosniff"}
"""Headers that forbid caching and MIME sniffing, for every response with patient data."""

OUTCOME_AS_TAG: Final = web.RequestKey("outcome as tag", bool)
"""Whether the client's registration moves the standard warning of search results to `Bundle.meta.tag`."""
FORM_FORMAT: Final = web.RequestKey("form format", str)
"""The `_format` in the body of a search by POST."""
SUBSET: Final = web.AppKey[Callable[[Entry, Iterable[tuple[str, str]]], dict[str, Any] | None]]("subset")
"""Applies the `_summary` and `_elements` of a read. The search package implements it."""

_FORMATS: Final[Mapping[str, str]] = {
    "json": JSON,
    "text/json": JSON,
    "application/json": JSON,
    JSON: JSON,
    "application/*": JSON,
    "*/*": JSON,
    "xml": XML,
    "text/xml": XML,
    "application/xml": XML,
    XML: XML,
}
_MEDIA_TYPE: Final = re.compile(r"[\w.+-]{1,60}/[\w.+-]{1,60}", re.ASCII)
_VERSION: Final = re.compile(r"4\.0(\.[0-9]+)?")
_encoder: Final = msgspec.json.Encoder(decimal_format="number")
_decoder: Final = msgspec.json.Decoder(float_hook=Decimal)
_request_decoder: Final = msgspec.json.Decoder(float_hook=parse_decimal)


def encode(value: Any) -> bytes:
    """Encode a value as JSON, preserving decimal digits."""
    return _encoder.encode(value)


def decode(raw: bytes) -> Any:
    """Decode JSON, with fractional numbers as Decimal. Raises msgspec.DecodeError."""
    return _decoder.decode(raw)


def format_of(request: web.Request) -> str:
    """Choose JSON or XML from `_format` or the Accept header. Raises Refused `gateway.no_format`."""
    requested_format = request.query.get("_format", request.get(FORM_FORMAT))
    if requested_format is not None:
        # An unescaped plus arrives as a space.
        media_type = _format(requested_format.strip().replace(" ", "+"))
        if media_type is None:
            raise Refused("gateway.no_format", f"_format={requested_format[:100]}")
        return media_type
    for media_range in accepted_ranges(request):
        if (media_type := _format(media_range)) is not None:
            return media_type
    raise Refused("gateway.no_format", f"Accept: {request.headers.get(hdrs.ACCEPT, '')[:100]}")


def accepted_ranges(request: web.Request) -> list[str]:
    """Return the media ranges in the Accept header, most preferred first."""
    accept_header = request.headers.get(hdrs.ACCEPT, "") or "*/*"
    ranked_ranges = sorted(
        (
            (-weight, position, media_range)
            for position, part in enumerate(accept_header.split(","))
            for media_range, weight in [_parse_accept_item(part)]
            if weight > 0
        )
    )
    return [media_range for _, _, media_range in ranked_ranges]


def _parse_accept_item(accept_item: str) -> tuple[str, float]:
    """Split an Accept item into its media range and its q weight."""
    media_type, *parameters = (segment.strip() for segment in accept_item.split(";"))
    weight, range_parts = 1.0, [media_type]
    for parameter in parameters:
        key, _, value = parameter.partition("=")
        if key.strip().lower() == "q":
            try:
                weight = float(value)
            except ValueError:
                weight = 0.0
        else:
            range_parts.append(parameter)
    return ";".join(range_parts), weight


def _format(media_range: str) -> str | None:
    """Return the response format for a media type, or None if the type or its FHIR version is unsupported."""
    media_type, *parameters = (segment.strip() for segment in media_range.lower().split(";"))
    for parameter in parameters:
        key, _, value = parameter.partition("=")
        if key.strip() == "fhirversion" and not _VERSION.fullmatch(value.strip('" ')):
            return None
    return _FORMATS.get(media_type)


async def fhir_response(
    request: web.Request,
    resource: Any,
    *,
    status: int = 200,
    headers: Mapping[str, str] | None = None,
) -> web.Response:
    """Build a response from a resource or its `msgspec.Raw` JSON. Raises Refused `gateway.no_format`."""
    media_type = format_of(request)
    if request.get(OUTCOME_AS_TAG) and isinstance(resource, dict) and resource.get("type") == "searchset":
        resource = partial_results.as_tag(resource)
    body = encode(resource)
    if (sender := request.get(SENDER)) is not None and SENDERS in request.app:
        body = await request.app[SENDERS].with_own_ids(sender, body, request.path_qs)
    if media_type == XML:
        body = await _run_in_thread_if(len(body) >= HEAVY_XML_BYTES, lambda: _as_xml(body))
    elif request.query.get("_pretty") == "true":
        body = await _run_in_thread_if(
            len(body) >= HEAVY_BYTES, lambda: msgspec.json.format(body, indent=2) + b"\n"
        )
    response = web.Response(
        status=status,
        body=body,
        headers={
            hdrs.CONTENT_TYPE: f"{media_type}; fhirVersion={FHIR_VERSION}; charset=utf-8",
            **PRIVATE,
            **(headers or {}),
        },
        zlib_executor_size=HEAVY_BYTES,
    )
    if len(body) >= COMPRESSED_BYTES_MIN and "gzip" in request.headers.get(hdrs.ACCEPT_ENCODING, "").lower():
        response.enable_compression(web.ContentCoding.gzip)
        response.headers[hdrs.VARY] = hdrs.ACCEPT_ENCODING
    return response


def _as_xml(body: bytes) -> bytes:
    try:
        return xml.xml_of(decode(body)).encode()
    except KeyError as error:
        raise Refused("gateway.no_format", f"R4 does not define {error}, so use JSON") from None


def attachment(raw: bytes, media_type: str, file_name: str = "") -> web.Response:
    """Return bytes as a download, sandboxed so that a browser cannot render them on this origin."""
    headers = {
        hdrs.CONTENT_TYPE: media_type if _MEDIA_TYPE.fullmatch(media_type) else "application/octet-stream",
        hdrs.CONTENT_DISPOSITION: f'attachment; filename="{file_name}"' if file_name else "attachment",
        "Content-Security-Policy": "sandbox",
        **PRIVATE,
    }
    return web.Response(body=raw, headers=headers)


def http_date(time_ms: int) -> str:
    """Format a time as an HTTP date."""
    return formatdate(time_ms / 1000, usegmt=True)


async def _run_in_thread_if(is_heavy: bool, work: Callable[[], bytes]) -> bytes:
    return await asyncio.to_thread(work) if is_heavy else work()


def require_utf8(request: web.Request) -> None:
    """Raise Refused `gateway.unsupported_media` if the body declares a character set other than UTF-8."""
    if (request.charset or "utf-8").lower() not in ("utf-8", "utf8", "us-ascii"):
        raise Refused("gateway.unsupported_media", "the character set must be UTF-8")


def require_readable_body(request: web.Request) -> None:
    """Raise Refused `gateway.unsupported_media` if a body declares an unsupported compression or FHIR version."""
    if not request.body_exists:
        return
    coding = request.headers.get(hdrs.CONTENT_ENCODING, "identity")
    if coding.lower() not in CONTENT_CODINGS:
        raise Refused("gateway.unsupported_media", f"Content-Encoding: {coding[:100]}; expected gzip or none")
    media_type = request.headers.get(hdrs.CONTENT_TYPE, "")
    if request.content_type in (*JSON_TYPES, *XML_TYPES) and _format(media_type) is None:
        raise Refused("gateway.unsupported_media", f"Content-Type: {media_type[:100]}; expected FHIR R4")


async def json_of_xml(raw: bytes) -> bytes:
    """Convert a body from FHIR XML to JSON. Raises Refused `bundle.not_xml`, `bundle.too_deep`, `bundle.oversized`."""
    elements_max = XML_ELEMENTS_MIN + len(raw) // XML_BYTES_PER_ELEMENT_MIN
    return await _run_in_thread_if(
        len(raw) >= HEAVY_XML_BYTES, lambda: xml.json_of(raw, elements_max, XML_DEPTH_MAX, strict=True)
    )


async def body_of(request: web.Request) -> bytes:
    """Return a request's body as JSON without a byte order mark. Raises the same errors as `json_of_xml`."""
    raw = (await request.read()).removeprefix(BOM_UTF8)
    return await json_of_xml(raw) if request.content_type in XML_TYPES else raw


async def read_resource(request: web.Request) -> Any:
    """Parse the JSON or XML resource in a request's body.

    Raises Refused `gateway.unsupported_media`, `gateway.bad_request`, or as `json_of_xml`.
    """
    if request.content_type not in (*JSON_TYPES, *XML_TYPES):
        raise Refused("gateway.unsupported_media", f"Content-Type: {request.content_type[:100]}")
    return decode_resource(await body_of(request))


def decode_resource(raw: bytes) -> Any:
    """Check and decode the JSON of a request's resource. Raises Refused `gateway.bad_request`, `bundle.too_deep`."""
    try:
        return decode_json(raw, _request_decoder.decode)
    except msgspec.ValidationError as error:
        raise Refused("gateway.bad_request", str(error)) from None
