"""Turn an HTTP request into the `Request` of an application's handler, and its result into a `Reply`."""

from __future__ import annotations

import asyncio
import re
from codecs import BOM_UTF8
from collections.abc import Callable, Mapping
from functools import cache, partial
from typing import Any, Final

import msgspec
from aiohttp import hdrs, web

from consilium.appkit.routes import FhirOperation, Request, Response, Route, RouteError
from consilium.formats.fhir.values import parts
from consilium.gateway.protocols.applications.idempotency import Reply
from consilium.gateway.protocols.rest import request_limits, responses
from consilium.gateway.protocols.rest.parameters import require_known
from consilium.ledger.errors import Refused
from consilium.runtime.encodings import as_utf8

_CREDENTIALS: Final = frozenset({"authorization", "cookie", "proxy-authorization"})
_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f]")
_LOCATION: Final = re.compile(r" - at `\$\.?(.*)`$")


async def parse(
    request: web.Request, route: Route | FhirOperation, path_parameters: Mapping[str, str]
) -> Request:
    """Read and decode a request. Raises Refused `gateway.bad_request`, `.too_large` or `.unsupported_media`."""
    query = {name: request.query.getall(name) for name in request.query}
    parameters = decoded_body = None
    if isinstance(route, FhirOperation):
        body, decoded_body = await _resource(request, route)
        if route.query_names is not None:
            require_known(request, query.keys() - {"_count"}, route.query_names)
            _require_no_values(request, route, decoded_body or {})
    else:
        parameters = None if route.query is None else _parameters(query, route.query)
        _require_media_type(request, route)
        body = await _read(request, route.bytes_max)
        if route.body is not None:
            decoded_body = await _run(
                partial(_decode, _json_decoder(route.body)), body.removeprefix(BOM_UTF8) or b"{}"
            )
        elif _is_json(request.content_type):
            await _run(lambda raw: request_limits.check_json(as_utf8(raw)), body)
    headers = {
        name.lower(): header_value
        for name, header_value in request.headers.items()
        if name.lower() not in _CREDENTIALS
    }
    return Request(
        request.method, path_parameters, query, headers, body, decoded_body, parameters, request.content_type
    )


def _require_no_values(request: web.Request, route: FhirOperation, body: Mapping[str, Any]) -> None:
    """Refuse the parameters in a body that the handler would not read. A submission takes only resources."""
    if route.path.endswith("/$submit"):
        parameters = parts(body.get("parameter")) if body.get("resourceType") == "Parameters" else ()
        names = [str(parameter.get("name")) for parameter in parameters if "resource" not in parameter]
        require_known(request, names, ("resource",))
    elif route.is_read and body.keys() - {"resourceType", "id", "meta"}:
        raise Refused("gateway.bad_request", "this operation takes no parameters in its body")


def encode(handler_result: Any, route: Route | FhirOperation) -> Reply:
    """Encode what a handler has returned."""
    response = handler_result if isinstance(handler_result, Response) else Response(handler_result)
    body = response.body
    content_type = response.content_type or ("" if isinstance(route, FhirOperation) else route.produces)
    if not isinstance(body, bytes):
        body = b"" if body is None else responses.encode(body)
    headers = {name: _CONTROL.sub(" ", value) for name, value in response.headers.items()}
    return Reply(response.status or route.status, content_type, headers, body, tuple(response.patients))


async def http_response(request: web.Request, reply: Reply) -> web.Response:
    """Return a reply as an HTTP response that a browser neither caches nor renders as a page."""
    if reply.body and not reply.content_type:
        resource = msgspec.Raw(reply.body)
        return await responses.fhir_response(request, resource, status=reply.status, headers=reply.headers)
    response = web.Response(status=reply.status, body=reply.body or None, headers=responses.PRIVATE)
    response.headers["Content-Security-Policy"] = "sandbox"
    if reply.body:
        response.headers[hdrs.CONTENT_TYPE] = reply.content_type
    response.headers.update(reply.headers)
    return response


async def _resource(request: web.Request, route: FhirOperation) -> tuple[bytes, Any]:
    """Return an operation's body as JSON, and the resource in it."""
    responses.format_of(request)  # Refuse an unsupported response format before anything changes.
    if not (body := (await _read(request, route.bytes_max)).removeprefix(BOM_UTF8)):
        return b"", None
    responses.require_utf8(request)
    if request.content_type in responses.XML_TYPES:
        body = await responses.json_of_xml(body)
    elif request.content_type not in responses.JSON_TYPES:
        raise Refused("gateway.unsupported_media", f"Content-Type: {request.content_type[:100]}")
    resource = await _run(responses.decode_resource, body)
    if not isinstance(resource, dict) or not isinstance(resource.get("resourceType"), str):
        error = Refused("gateway.bad_request", "the body is not a FHIR resource")
        raise RouteError(error, field="resourceType", issue="structure")
    return body, resource


def _require_media_type(request: web.Request, route: Route) -> None:
    media_type = request.content_type
    if not request.body_exists or "*/*" in route.accepts or media_type in route.accepts:
        return
    if route.accepts or (route.body is not None and not _is_json(media_type)):
        expected = " or ".join(route.accepts) or "application/json"
        raise Refused("gateway.unsupported_media", f"Content-Type: {media_type[:100]}; expected {expected}")


async def _read(request: web.Request, bytes_max: int) -> bytes:
    """Read a body, and stop as soon as its declared or decompressed size exceeds the limit."""
    body, size = bytearray(), request.content_length or 0
    try:
        while size <= bytes_max and (chunk := await request.content.readany()):
            body += chunk
            size = len(body)
    except web.RequestPayloadError:
        raise Refused(
            "gateway.bad_request", "the body does not match its Content-Encoding or Transfer-Encoding"
        ) from None
    if size > bytes_max:
        raise Refused("gateway.too_large", f"the body has more than {bytes_max} bytes")
    return bytes(body)


@cache
def _json_decoder(body_type: Any) -> msgspec.json.Decoder[Any]:
    return msgspec.json.Decoder(body_type)


def _is_json(media_type: str) -> bool:
    return media_type.endswith(("/json", "+json"))


async def _run[T](read: Callable[[bytes], T], body: bytes) -> T:
    return await asyncio.to_thread(read, body) if len(body) >= responses.HEAVY_BYTES else read(body)


def _decode(decoder: msgspec.json.Decoder[Any], body: bytes) -> Any:
    try:
        return request_limits.check_numbers(request_limits.decode_json(body, decoder.decode))
    except msgspec.ValidationError as error:
        raise _invalid(error) from None


def _parameters(query: Mapping[str, list[str]], query_type: type[msgspec.Struct]) -> msgspec.Struct:
    arguments: dict[str, Any] = {}
    for name, values in query.items():
        is_list = name in _list_fields(query_type)
        if len(values) > 1 and not is_list:
            raise RouteError(Refused("gateway.bad_request", "may be given only once"), field=name[:100])
        arguments[name] = values if is_list else values[0]
    try:
        return request_limits.check_numbers(msgspec.convert(arguments, query_type, strict=False))
    except msgspec.ValidationError as error:
        raise _invalid(error) from None


@cache
def _list_fields(query_type: type[msgspec.Struct]) -> frozenset[str]:
    def is_list(info: Any) -> bool:
        if isinstance(info, msgspec.inspect.Metadata):
            return is_list(info.type)
        if isinstance(info, msgspec.inspect.UnionType):
            return any(map(is_list, info.types))
        return isinstance(info, msgspec.inspect.CollectionType)

    struct: Any = msgspec.inspect.type_info(query_type)
    return frozenset(field.encode_name for field in struct.fields if is_list(field.type))


def _invalid(error: msgspec.ValidationError) -> RouteError:
    location = _LOCATION.search(str(error))
    message = _LOCATION.sub("", str(error))
    return RouteError(Refused("gateway.bad_request", message), field=location[1] if location else "")
