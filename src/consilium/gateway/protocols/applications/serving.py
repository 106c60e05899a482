"""Handle a request to an application's route: authenticate, check the permission, run the handler once, and respond."""

from __future__ import annotations

import asyncio
import hashlib
import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

import msgspec
from aiohttp import web

from consilium.appkit.policy.operations import OperationClass
from consilium.appkit.routes import (
    PUBLIC,
    FhirOperation,
    Problem,
    Request,
    Route,
    RouteError,
    Routes,
    operation_class_of,
)
from consilium.gateway.protocols.applications import access, bodies
from consilium.gateway.protocols.applications.context import RouteContext, Services
from consilium.gateway.protocols.applications.idempotency import Attempt, IdempotentRequests, Reply
from consilium.gateway.protocols.applications.roles import StaffRoles
from consilium.gateway.protocols.applications.settings import ApplicationSettings
from consilium.gateway.protocols.rest.addresses import base_of, patient_of
from consilium.gateway.protocols.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.protocols.rest.enforcement import HAS_NO_DATA
from consilium.gateway.protocols.rest.outcomes import (
    ElementProblem,
    ErrorStatus,
    HttpError,
    kind_of,
    reportable,
)
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.token_limits import require_patient
from consilium.gateway.shared.state import rows
from consilium.ledger.errors import Refused

KEY_HEADER: Final = "Idempotency-Key"
REPLAYED_HEADER: Final = "Idempotent-Replayed"
KEY_CHARS_MAX: Final = 255
ANONYMOUS_REQUESTS_MAX: Final = 16
"""The most requests that a route with its own authentication handles at a time."""

_KEY: Final = re.compile(rf"[ -~]{{1,{KEY_CHARS_MAX}}}")
_ISSUES: Final = {
    401: "login",
    403: "forbidden",
    404: "not-found",
    409: "conflict",
    410: "deleted",
    413: "too-long",
    415: "not-supported",
    422: "processing",
    429: "throttled",
    503: "transient",
}


@dataclass(frozen=True, slots=True)
class Shared:
    """What the routes of all applications share. `running` returns the applications that the network runs."""

    services: Services
    tokens: TokenResolver
    roles: StaffRoles
    settings: ApplicationSettings
    requests: IdempotentRequests
    running: Callable[[], Awaitable[frozenset[str]]]
    states: Mapping[str, dict[str, Any]]

    async def roles_of(self, requester: FhirRequester) -> list[str]:
        """Return a staff member's roles. Other requesters have none."""
        if not access.needs_role(requester):
            return []
        assignment = await self.roles.database.query_grouped(
            self.roles.assignment, requester.session.identity
        )
        return list(assignment.with_included)


def is_write(route: Route | FhirOperation) -> bool:
    """Return whether a route may change anything."""
    return operation_class_of(route) == OperationClass.APPLICATION_WRITE


class RouteHandler:
    """Serves one route of one application."""

    def __init__(
        self, shared: Shared, application: str, application_routes: Routes, route: Route | FhirOperation
    ) -> None:
        self._shared = shared
        self._application = application
        self._application_routes = application_routes
        self._route = route
        self._anonymous_requests = 0

    async def handle(self, request: web.Request) -> web.StreamResponse:
        """Respond to a request. Raises Refused, unless the route renders its own errors."""
        route = self._route
        request_facts.report_access(source=self._application, is_read=not is_write(route))
        try:
            async with asyncio.timeout(route.timeout_s):
                return await bodies.http_response(request, await self._reply(request))
        except TimeoutError:
            error = Refused("gateway.unreachable", f"the request timed out after {route.timeout_s:g} s")
            error = HttpError(error.code, error.detail, ErrorStatus(503, "timeout"))
        except Refused as refusal:
            error = self._with_status(refusal)
        if isinstance(route, FhirOperation) or route.render_error is None:
            raise error
        request[HAS_NO_DATA] = True
        status, (error, headers) = kind_of(error).status, reportable(error)
        field = error.problems[0].path if isinstance(error, HttpError) and error.problems else ""
        message = error.words.encode(errors="replace").decode()
        error_response = route.render_error(Problem(status, error.code, message, error.entry.remedy, field))
        reply = bodies.encode(replace(error_response, status=error_response.status or status), route)
        return await bodies.http_response(request, reply._replace(headers=headers | reply.headers))

    async def _reply(self, request: web.Request) -> Reply:
        shared, route = self._shared, self._route
        path_parameters = {name: value for name, value in request.match_info.items() if name != "slash"}
        requester, permissions = None, frozenset[str]()
        if route.permission == PUBLIC:
            request[HAS_NO_DATA] = True
        else:
            requester = await authenticate_request(request, shared.tokens)
        if self._application not in await shared.running():
            raise Refused(
                "gateway.not_found", f"the network does not run the application {self._application}"
            )
        if requester is not None:
            permissions = access.permissions(
                requester, await shared.roles_of(requester), self._application, self._application_routes
            )
            access.require_permission(
                requester, permissions, self._application, self._application_routes, route
            )
        settings = self._application_routes.settings and await asyncio.to_thread(
            shared.settings.of, self._application
        )
        context = RouteContext(
            shared.services,
            self._application,
            base_of(request),
            settings,
            shared.states[self._application],
            requester,
            permissions,
            Attempt(),
        )
        if requester is None:
            return await self._run_public(context, await bodies.parse(request, route, path_parameters))
        if isinstance(route, FhirOperation) and route.path.startswith("Patient/{id}/"):
            patient = patient_of(request.match_info["id"])  # Authentication has resolved the sender's own id.
            require_patient(requester, patient)
            request_facts.report(patients=[patient])
            if not await context.visible([patient]):
                raise Refused("gateway.denied")
            path_parameters["id"] = patient.hex()
        idempotency_key = _key_of(request) if is_write(route) else ""
        parsed_request = await bodies.parse(request, route, path_parameters)
        reply = await (
            self._run_once(requester, idempotency_key, context, parsed_request)
            if idempotency_key
            else self._run(context, parsed_request)
        )
        return await self._gated(context, reply)

    async def _run(self, context: RouteContext, request: Request) -> Reply:
        return bodies.encode(await self._route.handler(context, request), self._route)

    async def _run_public(self, context: RouteContext, request: Request) -> Reply:
        if not (isinstance(self._route, Route) and self._route.authentication):
            return await self._run(context, request)
        if self._anonymous_requests >= ANONYMOUS_REQUESTS_MAX:
            raise Refused("gateway.too_often", f"{ANONYMOUS_REQUESTS_MAX} such requests are in progress")
        self._anonymous_requests += 1
        try:
            reply = await self._run(context, request)
        finally:
            self._anonymous_requests -= 1
        request_facts.report(patients=reply.patients)
        return reply

    async def _run_once(
        self, requester: FhirRequester, idempotency_key: str, context: RouteContext, request: Request
    ) -> Reply:
        caller = (
            self._application,
            requester.client,
            requester.session.identity,
            requester.patient,
            idempotency_key,
        )
        query = sorted((name, list(values)) for name, values in request.query.items())
        target = repr((request.method, self._route.path, sorted(request.path.items()), query))
        digest = await asyncio.to_thread(lambda: hashlib.sha256(request.body).digest())
        reply, is_replay = await self._shared.requests.run(
            msgspec.msgpack.encode(caller),
            digest + rows.utf8(target),
            lambda attempt: self._run(replace(context, attempt=attempt), request),
        )
        return reply._replace(headers={**reply.headers, REPLAYED_HEADER: "true"}) if is_replay else reply

    async def _gated(self, context: RouteContext, reply: Reply) -> Reply:
        """Withhold a response body that names a patient who is hidden from the caller.

        The response to a write keeps its status, because the write has already happened.
        """
        request_facts.report(patients=reply.patients)
        if not reply.patients or await context.visible(reply.patients) == set(reply.patients):
            request_facts.report_access(read=reply.patients)
            return reply
        if not is_write(self._route):
            raise Refused("gateway.denied")
        return reply._replace(body=b"")

    def _with_status(self, error: Refused) -> Refused:
        """Apply the status that the handler or the application has declared for an error."""
        status, field, issue = self._application_routes.statuses.get(error.code, 0), "", ""
        if isinstance(error, RouteError):
            status, field, issue = error.status, error.field, error.issue
        if not status:
            return error
        error_status = ErrorStatus(status, issue or _ISSUES.get(status, "invalid"))
        element_problems = [ElementProblem(field, error.words)] if field else []
        return HttpError(error.code, error.detail, error_status, element_problems, entry=error.entry)


def _key_of(request: web.Request) -> str:
    """Return the idempotency key, which may be quoted, or an empty string if the request has none."""
    header_values = request.headers.getall(KEY_HEADER, [])
    if len(header_values) > 1 or (header_values and not _KEY.fullmatch(header_values[0].strip('"'))):
        raise Refused(
            "gateway.bad_request",
            f"{KEY_HEADER}: expected one key of 1 to {KEY_CHARS_MAX} printable ASCII characters",
        )
    return header_values[0].strip('"') if header_values else ""
