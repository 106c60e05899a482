"""What all routes of the EPCIS 2.0 REST bindings share: version headers, problem documents and paging."""

from __future__ import annotations

import base64
import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import quote, urlencode

import msgspec

from consilium.appkit import Context, Problem, Request, Response, Route, RouteError
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.errors import BAD_HEADER, BAD_QUERY, NOT_ACCEPTABLE, TOO_MANY_EVENTS
from consilium.applications.supply.formats.epcis_writer import VERSION
from consilium.applications.supply.formats.event_bodies import encode
from consilium.applications.supply.formats.event_queries import positive_integer
from consilium.applications.supply.formats.problems import NotValid, quote_value
from consilium.ledger.api import Refused

ROOT: Final = "epcis"
CAPTURE_EVENTS_MAX: Final = 5_000
CAPTURE_BYTES_MAX: Final = 16 * 1024 * 1024
PAGE_ITEMS_DEFAULT: Final = 30
PAGE_ITEMS_MAX: Final = 1_000
JSON_LD: Final = "application/ld+json"
PAGING: Final = ("perPage", "nextPageToken")
DIGITAL_LINKS: Final = "Always_GS1_Digital_Link"

VERSIONS: Final = {
    "GS1-EPCIS-Version": VERSION,
    "GS1-EPCIS-Min": VERSION,
    "GS1-EPCIS-Max": VERSION,
    "GS1-CBV-Version": VERSION,
    "GS1-CBV-Min": VERSION,
    "GS1-CBV-Max": VERSION,
}
CAPTURE_LIMITS: Final = {
    "GS1-EPCIS-Capture-Limit": str(CAPTURE_EVENTS_MAX),
    "GS1-EPCIS-Capture-File-Size-Limit": str(CAPTURE_BYTES_MAX),
}

_EXCEPTIONS: Final = {
    400: ("ValidationException", "The request is invalid"),
    401: ("SecurityException", "The request is not authenticated"),
    403: ("SecurityException", "The client lacks a permission"),
    404: ("NoSuchNameException", "The resource does not exist"),
    406: ("ImplementationException", "The requested representation is not available"),
    409: ("ResourceAlreadyExistsException", "The resource already exists"),
    413: ("CaptureLimitExceededException", "The document is too large"),
    415: ("ImplementationException", "The media type is not supported"),
    422: ("ValidationException", "The request is invalid"),
}
_QUERY_EXCEPTIONS: Final = {
    BAD_QUERY.code: ("QueryParameterException", "A query parameter is invalid"),
    TOO_MANY_EVENTS.code: ("QueryTooLargeException", "The query has too many results"),
}
_FIELD_ERRORS: Final = {
    BAD_QUERY.code: 400,
    BAD_HEADER.code: 400,
    NOT_ACCEPTABLE.code: 406,
    TOO_MANY_EVENTS.code: 413,
}
"""The status of each error whose detail begins with the name of a parameter or header."""
_VERSION: Final = re.compile(r"[0-9]{1,3}(?:\.[0-9]{1,3}){0,2}")
_ACCEPTABLE: Final = re.compile(r"application/(?:(?:ld\+)?json|\*)|\*/\*", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Call:
    """A request to an EPCIS route, with the open inventory. `path` is the route's path template."""

    context: Context
    request: Request
    inventory: InventoryDatabase
    path: str

    def url(self, *segments: str) -> str:
        """Return the URL of an EPCIS resource."""
        return "/".join((self.context.base_url, ROOT, *(quote(segment, safe="") for segment in segments)))

    async def run[T](self, function: Callable[..., T], *arguments: Any) -> T:
        """Call a blocking function of the store with the database and further arguments."""
        database = self.inventory.database
        return await database.run(lambda: function(database, *arguments))

    def page_size(self) -> int:
        """Return `perPage`, capped at PAGE_ITEMS_MAX. Raises Refused `supply.bad_query`."""
        try:
            return min(
                positive_integer(self._single_parameter("perPage") or str(PAGE_ITEMS_DEFAULT)), PAGE_ITEMS_MAX
            )
        except ValueError as error:
            raise BAD_QUERY(f"perPage: {error}") from None

    def position[T](self, position_type: type[T]) -> T | None:
        """Return the value in `nextPageToken`, or None for the first page. Raises Refused `supply.bad_query`."""
        if (token := self._single_parameter("nextPageToken")) is None:
            return None
        try:
            return msgspec.msgpack.decode(base64.urlsafe_b64decode(token + "=="), type=position_type)
        except ValueError, msgspec.DecodeError:
            raise BAD_QUERY("nextPageToken: it is not a token from this resource's Link header") from None

    def next_link(self, position: object | None) -> dict[str, str]:
        """Return the `Link` header of the next page, if there is one. A token is a position, so it never expires."""
        if position is None:
            return {}
        token = base64.urlsafe_b64encode(msgspec.msgpack.encode(position)).decode().rstrip("=")
        query = urlencode({**self.request.query, "nextPageToken": [token]}, doseq=True, quote_via=quote)
        url = self.url(*(segment.format_map(self.request.path) for segment in self.path.split("/")))
        return {"Link": f'<{url}?{query}>; rel="next"'}

    def reply(self, body: object, status: int = 200, headers: Mapping[str, str] | None = None) -> Response:
        """Return a response in JSON, labelled as JSON-LD if the client asks for that."""
        media_type = JSON_LD if JSON_LD in self.request.headers.get("accept", "") else "application/json"
        raw = body if body is None or isinstance(body, bytes) else encode(body)
        return Response(raw, status, content_type=media_type, headers={**VERSIONS, **(headers or {})})

    def _single_parameter(self, name: str) -> str | None:
        values = self.request.query.get(name, ())
        if len(values) > 1 or "" in values:
            raise BAD_QUERY(f"{name}: it needs exactly one value")
        return values[0] if values else None


def route(
    method: Any,
    path: str,
    handler: Callable[[Call], Awaitable[Response]],
    permission: str | tuple[str, ...],
    summary: str,
    parameters: tuple[str, ...] | None = (),
    **options: Any,
) -> Route:
    """Declare an EPCIS route that accepts only the query `parameters`. If that is None, the handler checks them."""

    async def handle(context: Context, request: Request) -> Response:
        try:
            _negotiate(request)
            for name in request.query:
                if parameters is not None and name not in parameters:
                    raise BAD_QUERY(f"{name[:200]}: this parameter is not supported")
            async with InventoryDatabase(context.database) as inventory:
                await inventory.require_owner(context.session.identity)
                return await handler(Call(context, request, inventory, path))
        except NotValid as error:
            return _invalid_document(error)
        except Refused as refusal:
            if refusal.code not in _FIELD_ERRORS:
                raise
            raise RouteError(
                refusal, _FIELD_ERRORS[refusal.code], field=refusal.detail.partition(": ")[0]
            ) from None

    full_path = f"{ROOT}/{path}".removesuffix("/")
    return Route(method, full_path, handle, permission, summary, render_error=problem_response, **options)


def problem_document(problem: Problem) -> dict[str, Any]:
    """Return an RFC 7807 document with the EPCIS exception type. `code`, `field` and `remedy` are our extensions."""
    default_exception = _EXCEPTIONS.get(
        problem.status, ("ImplementationException", "The server could not answer")
    )
    exception_type, title = _QUERY_EXCEPTIONS.get(problem.code, default_exception)
    extensions = {"code": problem.code, "field": problem.field, "remedy": problem.remedy}
    standard_fields = {
        "type": f"epcisException:{exception_type}",
        "title": title,
        "status": problem.status,
        "detail": problem.message,
    }
    return standard_fields | {name: value for name, value in extensions.items() if value}


def problem_response(problem: Problem, **members: Any) -> Response:
    """Return the response to an error, with further members in its problem document."""
    headers = VERSIONS | (CAPTURE_LIMITS if problem.status == 413 else {})
    body = encode(problem_document(problem) | members)
    return Response(body, problem.status, content_type="application/problem+json", headers=headers)


def _invalid_document(error: NotValid) -> Response:
    problem = Problem(400, error.code, error.detail, error.entry.remedy, error.faults[0].path)
    return problem_response(
        problem, errors=[{"field": fault.path, "detail": fault.text} for fault in error.faults]
    )


def _negotiate(request: Request) -> None:
    """Refuse a request for a version or representation that the server cannot provide."""
    headers, is_capture = request.headers, request.method == "POST"
    if not is_capture and not _ACCEPTABLE.search(headers.get("accept") or "*/*"):
        raise NOT_ACCEPTABLE(f"Accept: responses are application/json or {JSON_LD}")
    for name in VERSIONS:
        if (text := headers.get(name.lower(), "").strip()) == "":
            continue
        if not _VERSION.fullmatch(text):
            raise BAD_HEADER(f"{name}: {quote_value(text)} is not a version such as {VERSION}")
        version = tuple(map(int, f"{text}.0".split(".")))[:2]
        allows_older = name.endswith("-Min") or is_capture
        if (version > (2, 0) and not name.endswith("-Max")) or (version < (2, 0) and not allows_older):
            raise NOT_ACCEPTABLE(
                f"{name}: the server answers in version {VERSION}, and captures versions up to it"
            )
    epc_format = headers.get("gs1-epc-format", "No_Preference")
    if epc_format not in ("No_Preference", "Never_Translates", DIGITAL_LINKS) and not is_capture:
        raise NOT_ACCEPTABLE(f"GS1-EPC-Format: the server supports Never_Translates and {DIGITAL_LINKS}")
