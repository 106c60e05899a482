"""Authenticate requests by bearer token, and present them to the authorization gate.

Source: RFC 6750, section 2.1.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final, Protocol

from aiohttp import hdrs, web

from consilium.appkit.policy.access import DENIED
from consilium.appkit.policy.operations import ACTIONS, OperationClass
from consilium.appkit.policy.roles import ANY
from consilium.gateway.protocols.rest.addresses import ROOT
from consilium.gateway.protocols.rest.enforcement import ADMITTED, GATE, is_read
from consilium.gateway.protocols.rest.patient_app_routes import require_patient_app_route
from consilium.gateway.protocols.rest.responses import OUTCOME_AS_TAG
from consilium.gateway.protocols.rest.route_classes import application_of, request_class
from consilium.gateway.protocols.rest.senders import SENDER, SENDERS
from consilium.gateway.shared.charts.merged import for_whole_person
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.purpose import PURPOSE_HEADER, REASON_HEADER, for_purpose
from consilium.gateway.shared.core.requester import PORTAL, FhirRequester
from consilium.gateway.shared.gate.role_limits import limited_to
from consilium.ledger.errors import Refused

TOKEN_CHARS_MAX: Final = 8_192
AUDIT_PURPOSE: Final = "HOPERAT"


class TokenResolver(Protocol):
    """Resolves access tokens, which `gateway.smart` issues, to requesters."""

    async def asker(self, token: str) -> FhirRequester:
        """Return the requester for a token. Raises Refused `gateway.unauthorised`."""
        ...


async def authenticate_request(request: web.Request, token_resolver: TokenResolver) -> FhirRequester:
    """Authenticate a request, apply its purpose header and the user's roles, and return the requester.

    If the URL of a read contains an id that the sending system assigned, replace it with the chart's id.

    Raises Refused `gateway.unauthorised`, `policy.denied`, or any error of `for_purpose`, `require_patient_app_route`
    and `Gate.admit`.
    """
    return await admit_requester(request, await token_resolver.asker(bearer(request)))


async def admit_requester(request: web.Request, token_requester: FhirRequester) -> FhirRequester:
    """Do the work of `authenticate_request` for a requester whose credential has been checked."""
    requester = for_purpose(token_requester, request.headers.get(PURPOSE_HEADER))
    request_facts.report(requester=requester)
    if requester.is_patient_app:
        require_patient_app_route(request)
    if ADMITTED not in request:
        await request.app[GATE].admit(requester, is_read=is_read(request))
    requester = await apply_roles(request, requester, keeps_purpose=requester is not token_requester)
    if stated_reason := request.headers.get(REASON_HEADER):
        requester = replace(requester, stated_reason=stated_reason)
    request[ADMITTED] = requester = await for_whole_person(request.app[GATE], requester)
    request[OUTCOME_AS_TAG] = requester.outcome_as_tag
    senders = request.app.get(SENDERS)
    # A write may create the sender's first local id, so it skips the `has_own_ids` check.
    if senders is not None and (not is_read(request) or await senders.has_own_ids(requester)):
        request[SENDER] = requester
        if (
            request.method in (hdrs.METH_GET, hdrs.METH_HEAD)
            or request.path.rstrip("/").rpartition("/")[2][:1] == "$"
        ):
            resource_type = request.path.removeprefix(f"{ROOT}/").partition("/")[0]
            for name in request.match_info.keys() & {"id", "patient"}:
                request.match_info[name] = await senders.chart_id(
                    requester, resource_type, request.match_info[name]
                )
    return requester


async def apply_roles(
    request: web.Request, requester: FhirRequester, *, keeps_purpose: bool = False
) -> FhirRequester:
    """Return the requester with their roles applied, and check that these allow the request's class of operation.

    Raises Refused `policy.denied`, or as `Gate.with_roles`.
    """
    operation_class, application = request_class(request, requester), application_of(request)
    # An outside application can use only the purposes for which it is registered.
    purposes = (ANY,) if application or requester.client == PORTAL else requester.purposes
    requester = await request.app[GATE].with_roles(
        requester,
        purposes=() if keeps_purpose else purposes,
        application=application,
        needs_licence=operation_class is None or operation_class in ACTIONS,
    )
    if operation_class == OperationClass.AUDIT and not keeps_purpose:
        requester = _as_auditor(requester)
    request_facts.report(requester=requester)
    if operation_class is None and not requester.access.is_unlimited:
        raise Refused(DENIED, "this route has no class of operation, so no role allows it")
    if operation_class is not None and not application:  # An application's permissions decide instead.
        requester.access.require(operation_class)
    return requester


def _as_auditor(requester: FhirRequester) -> FhirRequester:
    """Change the purpose to operations if a role allows an audit only for that purpose.

    An audit opens no chart, so a privacy officer may use an application that is registered only for treatment.
    """
    access = requester.access.for_purpose(AUDIT_PURPOSE)
    if requester.access.allows(OperationClass.AUDIT) or not access.allows(OperationClass.AUDIT):
        return requester
    return limited_to(replace(requester, purpose=AUDIT_PURPOSE), access)


def bearer(request: web.Request) -> str:
    """Return the request's bearer token. Raises Refused `gateway.unauthorised`."""
    scheme, _, token = request.headers.get(hdrs.AUTHORIZATION, "").partition(" ")
    is_token = token.isascii() and 0 < len(token.strip()) <= TOKEN_CHARS_MAX
    if scheme.lower() != "bearer" or not is_token:
        raise Refused("gateway.unauthorised", "the request has no header `Authorization: Bearer …`")
    return token.strip()


def requester_practitioner(requester: FhirRequester) -> dict[str, Any]:
    """Return the requester as the Practitioner resource to which `fhirUser` refers."""
    practitioner_resource = {
        "resourceType": "Practitioner",
        "id": requester.session.identity.hex(),
        "active": True,
    }
    return (
        {**practitioner_resource, "name": [{"text": requester.name}]}
        if requester.name
        else practitioner_resource
    )
