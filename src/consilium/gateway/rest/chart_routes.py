"""The routes that staff may use without a professional licence. The gateway treats every other route as access to a
patient's chart.
"""

from __future__ import annotations

from typing import Final

from aiohttp import hdrs, web

from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.rest.route_options import options_of

WORK_ROUTES: Final = frozenset(
    {
        "/apps/permissions",
        "/smart/shift",
        "/staff/patients",
        "/staff/people",
        "/staff/review",
        "/staff/review/access",
        "/staff/review/{number}",
    }
)
"""The routes that need no professional licence with any HTTP method: the login, a staff member's own patient list, and
the review queue, which checks its reviewers itself.
"""
READ_ROUTES: Final = frozenset(
    {
        "/fhir/$lists",
        "/fhir/AuditEvent/$proof",
        "/fhir/AuditEvent/{id}",
        "/fhir/AuditEvent/{id}/$receipt",
        "/fhir/Task/{id}",
        "/staff/handovers",
        "/staff/unfinished",
    }
)
"""The routes that may be read without a licence: logs, application tasks, and the data of the start page.

A reader without a licence receives no patient lists and no handover notes from them.
"""
STAFF_ACTIONS: Final = "/staff/desk/"
DEMOGRAPHICS: Final = frozenset({"identifier", "name", "family", "given", "birthdate", "gender", "_count"})
"""The demographic parameters with which staff may search for a Patient without a professional licence. Others, such as
`_has`, could reveal clinical content.
"""


def uses_chart(request: web.Request, requester: FhirRequester) -> bool:
    """Return whether a request may read or change a patient's chart."""
    resource = request.match_info.route.resource
    route = "" if resource is None else resource.canonical.removesuffix("{slash}")
    if options_of(request).is_application or route in WORK_ROUTES or route.startswith(STAFF_ACTIONS):
        return False
    if request.method != hdrs.METH_GET:
        return True
    path = request.path.rstrip("/")
    if path == "/fhir/Patient":
        return not DEMOGRAPHICS.issuperset(name.partition(":")[0] for name in request.query)
    own_profile = f"/fhir/Practitioner/{requester.session.identity.hex()}"
    return path not in (own_profile, "/fhir/AuditEvent") and route not in READ_ROUTES
