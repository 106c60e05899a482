"""The class of operation of each of the gateway's own routes. Applications' routes declare theirs in `RouteOptions`.

A route that has no class is closed to every user whom a role limits, and a test fails for it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from aiohttp import hdrs, web

from consilium.appkit.policy.operations import OperationClass
from consilium.gateway.protocols.rest.addresses import ROOT
from consilium.gateway.protocols.rest.dicomweb_paths import DICOMWEB_READS, DICOMWEB_WRITES
from consilium.gateway.protocols.rest.enforcement import OPEN_ROUTES
from consilium.gateway.protocols.rest.route_options import ROUTE_OPTIONS, options_of
from consilium.gateway.shared.core.requester import FhirRequester

_ROUTES_BY_CLASS: Final[Mapping[OperationClass, tuple[str, ...]]] = {
    OperationClass.PUBLIC: tuple(OPEN_ROUTES),
    OperationClass.WORKSPACE: (
        "/apps/permissions",
        "/smart/shift",
        "/staff/patients",
        "/staff/people",
        "/staff/review/access",
        # The start page requests these for all users. Their handlers leave out what the roles do not allow.
        "/fhir/$lists",
        "GET /staff/handovers",
        "/staff/inbox",
        "/staff/inbox/counts",
        "/staff/inbox/{item}",
        "GET /staff/unfinished",
    ),
    OperationClass.APPLICATION_READ: ("/fhir/Task/{id}",),
    OperationClass.LOOKUP: ("/fhir/Patient/$ihe-pix", "/fhir/Patient/$match", "/staff/patients/_search"),
    OperationClass.READ: (
        *DICOMWEB_READS,
        "GET /dicomweb/viewer",
        "GET /fhir/{type}",
        "/fhir/{type}/_search",
        "GET /fhir/{type}/{id}",
        "/fhir/{type}/{id}/$anchor",
        "/fhir/{type}/{id}/_history",
        "/fhir/{type}/{id}/_history/{version}",
        "/fhir/Binary/{id}",
        "GET /fhir/Consent/{id}",
        "/fhir/Consent/{id}/$to-sign",
        "/fhir/DocumentReference/$docref",
        "/fhir/DocumentReference/{id}",
        "GET /fhir/Group/{id}",
        "/fhir/Group/{id}/$everything",
        "/fhir/Group/{id}/$members",
        "GET /fhir/List/{id}",
        "/fhir/List/{id}/$everything",
        "/fhir/List/{id}/$members",
        "/fhir/Patient/{id}/$everything",
        "/fhir/Patient/{id}/$summary",
        "/fhir/Patient/{patient}/{type}",
        "/fhir/Provenance/{id}/$receipt",
        "/fhir/ServiceRequest/$referrals",
        "/staff/charts/{patient}",
        "GET /staff/following/{patient}",
        "/staff/letters/{letter}",
        "/staff/moves/{patient}/{record}",
        "/staff/referrals",
        "/staff/referrals/{referral}",
    ),
    OperationClass.WRITE: (
        *DICOMWEB_WRITES,
        "POST /fhir",
        "POST /fhir/{type}",
        "PUT /fhir/{type}",
        "PATCH /fhir/{type}",
        "PUT /fhir/{type}/{id}",
        "PATCH /fhir/{type}/{id}",
        "/fhir/{type}/$validate",
        "/fhir/{type}/{id}/$validate",
        "POST /fhir/Consent",
        "PUT /fhir/Group/{id}",
        "PUT /fhir/List/{id}",
        "/staff/codes/_search",
        "/staff/copies/{patient}",
        "/staff/filing/{patient}",
        "/staff/letters/{letter}/copy",
        "/staff/note-categories",
        "/fhir/PlanDefinition/$apply",
        "/fhir/PlanDefinition/{id}/$apply",
        "/cds-services/care-plans/Patient/{id}/reminders",
    ),
    OperationClass.DELETE: (
        "DELETE /fhir/{type}",
        "DELETE /fhir/{type}/{id}",
        "DELETE /fhir/Consent/{id}",
        "DELETE /fhir/Group/{id}",
        "DELETE /fhir/List/{id}",
        "/staff/moves/{patient}",
    ),
    OperationClass.EXPORT: (
        "/fhir/Group/{id}/$export",
        "/fhir/$export/{export}",
        "/fhir/$export/{export}/{file}",
    ),
    OperationClass.SUBSCRIBE: (
        "/fhir/Subscription",
        "/fhir/Subscription/_search",
        "/fhir/Subscription/$get-ws-binding-token",
        "/fhir/Subscription/$status",
        "/fhir/Subscription/{id}",
        "/fhir/Subscription/{id}/$events",
        "/fhir/Subscription/{id}/$get-ws-binding-token",
        "/fhir/Subscription/{id}/$status",
    ),
    OperationClass.DECISION_SUPPORT: (
        "/cds-services/{hook}",
        "/cds-services/{hook}/feedback",
        "/cds-services/overdue/{kind}/{id}",
        "/cds-services/care-plans/definitions",
        "/cds-services/care-plans/worklist",
        "/cds-services/care-plans/Patient/{id}",
    ),
    OperationClass.HANDOVER: (
        "/staff/absences/{person}",
        "PUT /staff/following/{patient}",
        "DELETE /staff/following/{patient}",
        "/staff/inbox/{item}/acknowledgement",
        "/staff/teams",
        "/staff/teams/{team}",
        "POST /staff/handovers",
        "/staff/handovers/{id}/confirmed",
        "/staff/unfinished/{about}",
    ),
    OperationClass.EMERGENCY: (
        "/fhir/Patient/{id}/$break-the-glass",
        "/staff/declarations",
        "/staff/emergency/_search",
    ),
    OperationClass.DEATH: ("/staff/deaths/{patient}/attestation", "/staff/deaths/{patient}/reversal"),
    OperationClass.AUDIT: (
        "/fhir/AuditEvent/$proof",
        "/fhir/AuditEvent/{id}",
        "/fhir/AuditEvent/{id}/$receipt",
    ),
    OperationClass.MERGE: (
        "/staff/matches/{patient}/{other}/undo",
        "/staff/merges",
        "/staff/merges/{patient}/{other}",
        "/staff/merges/{number}/undo",
    ),
    OperationClass.SHARING: (
        "/staff/sharing/{patient}",
        "/staff/sharing/{patient}/answers",
        "/staff/sharing/{patient}/choice",
        "/staff/sharing/{patient}/letters",
        "/staff/sharing/{patient}/letters/{letter}",
    ),
    OperationClass.REVIEW: (
        "/staff/matches",
        "/staff/matches/{patient}/{other}",
        "/staff/review",
        "/staff/review/{number}",
    ),
}
ROUTE_CLASSES: Final = {route: kind for kind, routes in _ROUTES_BY_CLASS.items() for route in routes}
"""The class of each path template. A template that follows a method applies only to that method."""
_STAFF_ACTIONS: Final = "/staff/desk/"
DEMOGRAPHICS: Final = frozenset(
    {"identifier", "name", "family", "given", "birthdate", "gender", "_count", "_cursor", "_format"}
)
"""The parameters of a Patient search that is only a lookup. Others, such as `_has`, could reveal clinical content."""


def route_class(app: web.Application, route: web.AbstractRoute) -> OperationClass | None:
    """Return a route's class, or None if it has none."""
    if (options := app.get(ROUTE_OPTIONS, {}).get(route.handler)) is not None:
        return options.operation_class
    template = "" if route.resource is None else route.resource.canonical.removesuffix("{slash}")
    if template.startswith(_STAFF_ACTIONS):
        return OperationClass.STAFF_ACTION
    method = hdrs.METH_GET if route.method == hdrs.METH_HEAD else route.method
    return ROUTE_CLASSES.get(f"{method} {template}") or ROUTE_CLASSES.get(template)


def application_of(request: web.Request) -> str:
    """Return the application whose route or staff action a request calls, or an empty string."""
    if route_class(request.app, request.match_info.route) == OperationClass.STAFF_ACTION:
        return request.path.removeprefix(_STAFF_ACTIONS).partition("/")[0]
    return options_of(request).application


def request_class(request: web.Request, requester: FhirRequester) -> OperationClass | None:
    """Return a request's class. It is that of its route, unless a route for any resource type serves something other
    than a chart.
    """
    operation_class = route_class(request.app, request.match_info.route)
    if operation_class != OperationClass.READ:
        return operation_class
    path = request.path.rstrip("/").removeprefix(f"{ROOT}/")
    if request.match_info.get("type") == "AuditEvent":
        return OperationClass.AUDIT
    if path == f"Practitioner/{requester.session.identity.hex()}":
        return OperationClass.WORKSPACE
    if path == "Patient" and DEMOGRAPHICS.issuperset(name.partition(":")[0] for name in request.query):
        return OperationClass.LOOKUP
    return operation_class
