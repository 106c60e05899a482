"""Enumerate the routes of a complete gateway, and fail for any that bypasses the authorization gate."""

import itertools
import re
from functools import cache

import pytest
from aiohttp.test_utils import make_mocked_request

from consilium.client.operations.identity import identity
from consilium.client.operations.records import records
from consilium.gateway.protocols.applications.roles import StaffRoles
from consilium.gateway.protocols.rest.enforcement import OPEN_ROUTES
from consilium.gateway.protocols.rest.route_options import ROUTE_OPTIONS
from consilium.gateway.protocols.smart import scopes
from consilium.gateway.protocols.smart.clients import PORTAL
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.testkit.memory.chain import wallet_of
from tests.unit.gateway.shared.gate.every_route_fixtures import complete_gateway

pytestmark = pytest.mark.integration

ID = "a" * 32
VALUES = (ID, 2 * ID, "Observation", "Consent", "AuditEvent", "ward", "1", f"proposed-{ID}", f"granted-{ID}")
VALUES += (f"summary-{ID}", f"devices-{ID}", "order-sign", "Group")
"""Candidates for the variables in a route's path."""
FOUND_VALUES = {}
"""The values that matched each route in an earlier test, which later tests try first."""
WITHOUT_SCOPE = ("/fhir/Subscription", "/staff/", "/smart/shift", "/apps/permissions")
"""Routes that return the requester's own subscriptions or permissions, or that only the portal may use."""


@cache
def blank_request():
    """Build a request only once, because its mocks are slow to create."""
    return make_mocked_request("GET", "/")


async def path_to(app, route):
    """Return a path that the router resolves to this route."""
    template = route.resource.canonical.removesuffix("{slash}")
    names = re.findall(r"{(\w+)}", template)
    earlier_values = FOUND_VALUES.setdefault((route.method, template), [])
    for values in itertools.chain(earlier_values, itertools.product(VALUES, repeat=len(names))):
        path = template.format(**dict(zip(names, values, strict=True)))
        if (
            await app.router.resolve(blank_request().clone(method=route.method, rel_url=path))
        ).route is route:
            earlier_values[:] = [values]
            return path
    pytest.fail(f"add a value for {route.method} {template} to VALUES")


async def test_every_route_passes_the_gate(database, tmp_path):
    tokens = {}
    async with complete_gateway(database, tmp_path, tokens) as (app, http, care):
        lee, kim = wallet_of("lee"), wallet_of("kim")
        for one in (lee, kim):
            await records.enrol(care.north, "practitioner", one)
        await identity.suspend(care.north, kim.identity)
        await care.tick()
        tokens["suspended"] = FhirRequester(care.session(kim))
        tokens["no-scope"] = FhirRequester(care.session(lee), scopes=scopes.read("openid"))

        async def refusal(method, path, token):
            async with http.request(method, path, headers={"Authorization": f"Bearer {token}"}) as response:
                if response.status < 400 or path.startswith("/apps/"):  # It may have its own error format.
                    return response.status
                return (await response.json())["issue"][0]["details"]["coding"][0]["code"]

        routes = {one: one.resource.canonical.removesuffix("{slash}") for one in app.router.routes()}
        assert set(OPEN_ROUTES) <= set(routes.values())
        closed = [
            one for one, template in routes.items() if template not in OPEN_ROUTES and one.method != "HEAD"
        ]
        assert len(closed) > 70
        bypasses = []
        for route in closed:
            path = await path_to(app, route)
            expected = {"unknown": "gateway.unauthorised", "suspended": "identity.suspended"}
            if not path.startswith(WITHOUT_SCOPE) and path != "/fhir":  # A Bundle's entries have the scopes.
                expected["no-scope"] = "gateway.out_of_scope"
            if (options := app[ROUTE_OPTIONS].get(route.handler)) is not None and options.application:
                expected["no-scope"] = "gateway.no_permission"
            if path.startswith("/apps/"):
                expected = {token: 403 if token == "no-scope" else 401 for token in expected}
            if options is not None and options.allows_any_origin:  # The application declares it public.
                continue
            for token, code in expected.items():
                if (found := await refusal(route.method, path, token)) != code:
                    bypasses.append((route.method, routes[route], token, found))
        assert bypasses == []


async def test_every_route_has_a_class_and_a_receptionist_can_use_no_chart_route(database, tmp_path):
    tokens = {}
    async with complete_gateway(database, tmp_path, tokens) as (app, http, care):
        clerk = wallet_of("lee")
        await records.enrol(care.north, "practitioner", clerk)
        await care.tick()
        tokens["clerk"] = FhirRequester(
            care.session(clerk), scopes=scopes.read("user/*.cruds"), client=PORTAL
        )
        StaffRoles(database).assign(clerk.identity, ["recovery.receptionist"])

        async def is_refused(method, path):
            async with http.request(method, path, headers={"Authorization": "Bearer clerk"}) as response:
                return response.status == 403 and "policy.denied" in await response.text()

        allowed = set()
        for route in app.router.routes():
            template = route.resource.canonical.removesuffix("{slash}")
            if template in OPEN_ROUTES or route.method == "HEAD":
                continue
            is_application = route.handler in app[ROUTE_OPTIONS] and not template.startswith("/dicomweb/")
            if await is_refused(route.method, await path_to(app, route)):
                assert not is_application, template
            elif not is_application:
                allowed.add(f"{route.method} {template}")
        assert allowed == {
            "DELETE /staff/sharing/{patient}/letters/{letter}",
            "GET /apps/permissions",
            "GET /fhir/$lists",
            "GET /fhir/Patient/$ihe-pix",
            "GET /fhir/Task/{id}",
            "GET /smart/shift",
            "GET /staff/handovers",
            "GET /staff/inbox",
            "GET /staff/inbox/counts",
            "GET /staff/inbox/{item}",
            "GET /staff/merges",
            "GET /staff/merges/{patient}/{other}",
            "GET /staff/patients",
            "GET /staff/people",
            "GET /staff/review/access",
            "GET /staff/sharing/{patient}",
            "GET /staff/sharing/{patient}/letters",
            "GET /staff/unfinished",
            "POST /fhir/Patient/$ihe-pix",
            "POST /fhir/Patient/$match",
            "POST /smart/shift",
            "POST /staff/matches/{patient}/{other}/undo",
            "POST /staff/merges",
            "POST /staff/merges/{number}/undo",
            "POST /staff/patients",
            "POST /staff/patients/_search",
            "POST /staff/sharing/{patient}/answers",
            "POST /staff/sharing/{patient}/choice",
            "PUT /staff/sharing/{patient}/letters/{letter}",
        }
        assert not await is_refused("GET", "/fhir/Patient?name:contains=ada&_count=5")
        assert not await is_refused("GET", f"/fhir/Practitioner/{clerk.identity.hex()}")
        for query in (
            "Condition?patient=1",
            "Patient?_has:Condition:patient:code=1",
            "Patient?_revinclude=*",
        ):
            assert await is_refused("GET", f"/fhir/{query}")
