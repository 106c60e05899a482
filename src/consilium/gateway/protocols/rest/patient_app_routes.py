"""The routes that a patient's application may use. Every other route is closed to it, whatever its scopes."""

from __future__ import annotations

from typing import Final

from aiohttp import web

from consilium.gateway.protocols.rest.enforcement import is_read
from consilium.gateway.protocols.rest.route_options import options_of
from consilium.gateway.shared.core.purpose import PURPOSE_HEADER
from consilium.ledger.errors import Refused

PATIENT_APP_ROUTES: Final = frozenset(
    {
        "/fhir/{type}",
        "/fhir/{type}/_search",
        "/fhir/{type}/{id}",
        "/fhir/{type}/{id}/_history",
        "/fhir/{type}/{id}/_history/{version}",
        "/fhir/Binary/{id}",
        "/fhir/DocumentReference/$docref",
        "/fhir/DocumentReference/{id}",
        "/fhir/Patient/{id}/$everything",
        "/fhir/Patient/{id}/$summary",
        "/fhir/Patient/{patient}/{type}",
    }
)
"""The routes that read one patient's chart. A ledger receipt is not among them, because it lists unshared records."""
_NOT_RECORDS: Final = frozenset({"AuditEvent", "Consent", "Group", "Subscription"})


def require_patient_app_route(request: web.Request) -> None:
    """Check that a patient's application only reads the chart and does not override the purpose of use.

    Raises Refused `gateway.out_of_scope`.
    """
    resource = request.match_info.route.resource
    route = "" if resource is None else resource.canonical.removesuffix("{slash}")
    is_record = request.match_info.get("type") not in _NOT_RECORDS
    is_listed = route in PATIENT_APP_ROUTES or options_of(request).allows_patient_apps
    if not (is_read(request) and is_record and is_listed):
        raise Refused("gateway.out_of_scope", "a patient's application can only read the patient's records")
    if PURPOSE_HEADER in request.headers:
        raise Refused("gateway.out_of_scope", f"a patient's application cannot send {PURPOSE_HEADER}")
