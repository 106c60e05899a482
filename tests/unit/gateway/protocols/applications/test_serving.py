"""A complete gateway serves the routes of a small application."""

import asyncio
import gzip
from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace

import msgspec
import pytest

from consilium.appkit import PUBLIC, FhirOperation, Job, Response, Role, Route, RouteError, Routes
from consilium.client.operations.charts import erasure
from consilium.client.operations.records import records
from consilium.gateway.protocols.applications import wiring
from consilium.gateway.protocols.applications.roles import StaffRoles
from consilium.gateway.protocols.smart import scopes
from consilium.gateway.protocols.smart.clients import PORTAL, PORTAL_SCOPE
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused
from consilium.runtime.decision_cache import evict_everywhere
from consilium.testkit.memory.chain import wallet_of
from tests.unit.gateway.shared.gate.every_route_fixtures import complete_gateway

pytestmark = [pytest.mark.integration, pytest.mark.extended]

NAME = "claims"
"""The network must run an application of this name. Its real routes play no part."""
BASE = f"/apps/{NAME}"
CLAIM = {"resourceType": "Claim", "id": "1"}


class Settings(msgspec.Struct, forbid_unknown_fields=True):
    greeting: str = "hello"


class Bill(msgspec.Struct, forbid_unknown_fields=True):
    cents: int


class Filter(msgspec.Struct, forbid_unknown_fields=True):
    limit: int = 10
    tag: list[str] = []


async def create(context, request):
    bills = context.state.setdefault("bills", [])
    bills.append(request.value)
    return Response(len(bills), headers={"Location": f"{context.base_url}/bills/x\r\nSet-Cookie: y"})


async def echo(context, request):
    return {"path": request.path, "query": request.parameters, "bytes": len(request.body)}


async def submit(context, request):
    if "id" not in request.value:
        raise RouteError(Refused("gateway.bad_request", "is missing"), 422, field="Claim.id")
    return {"resourceType": "ClaimResponse", "id": request.value["id"]}


async def about(context, request):
    return Response(
        {"resourceType": "Basic", "id": request.path["id"]}, patients=[bytes.fromhex(request.path["id"])]
    )


async def greet(context, request):
    return context.settings.greeting


def problem(error):
    return Response({"title": error.code}, content_type="application/problem+json")


ROUTES = Routes(
    permissions={"write": "Write.", "read": "Read."},
    roles={"clerk": Role("Clerk", ("write", "read")), "auditor": Role("Auditor", ("read",))},
    settings=Settings,
    routes=(
        Route("POST", "bills", create, "write", "Create.", body=Bill, returns=int, status=201),
        Route("GET", "bills/{id}", echo, "read", "Read.", query=Filter),
        Route(
            "POST",
            "raw",
            echo,
            "write",
            "Raw.",
            accepts=("text/plain",),
            bytes_max=2**21,
            render_error=problem,
        ),
        Route("OPTIONS", "raw", echo, "read", "Discover."),
        Route("GET", "about/{id}", about, "read", "About."),
        Route("GET", "greeting.json", greet, PUBLIC, "Greet."),
        FhirOperation("Claim/$submit", submit, "write", "Submit."),
        FhirOperation("Patient/{id}/$bills", about, "read", "List.", is_read=True, patient_tokens=True),
    ),
)


@asynccontextmanager
async def serving(database, folder, applications=None):
    tokens = {}
    async with complete_gateway(database, folder, tokens, applications or {NAME: ROUTES}) as (_, http, care):
        lee = wallet_of("lee")
        await records.enrol(care.north, "practitioner", lee)
        await care.tick()

        def token(scope="", **fields):
            fields = {"client": "system", "automated": True} | fields
            tokens[name := str(len(tokens))] = FhirRequester(
                care.session(lee), scopes=scopes.read(scope), **fields
            )
            return {"Authorization": f"Bearer {name}"}

        def assign(*roles):
            StaffRoles(database).assign(lee.identity, roles)

        yield SimpleNamespace(http=http, care=care, token=token, assign=assign)


async def code_of(response):
    return response.status, (await response.json())["issue"][0]["details"]["coding"][0]["code"]


async def test_an_operation_that_lists_its_query_names_gets_no_other_parameter(database, tmp_path):
    operation = FhirOperation("$greet", submit, "read", "Greet.", is_read=True, query_names=("name",))
    async with serving(database, tmp_path, {NAME: replace(ROUTES, routes=(operation,))}) as at:
        headers = at.token(f"__{NAME}.read") | {"Content-Type": "application/fhir+json"}
        empty = {"resourceType": "Parameters", "id": "1"}
        filled = empty | {"parameter": [{"name": "name", "valueString": "Ada"}]}
        for query, body, status in (("name=Ada", empty, 200), ("_since=2027", empty, 400), ("", filled, 400)):
            assert (await at.http.post(f"/fhir/$greet?{query}", json=body, headers=headers)).status == status


async def test_a_read_that_is_submitted_gets_its_resource(database, tmp_path):
    operation = FhirOperation("Claim/$submit", submit, "read", "Estimate.", is_read=True, query_names=())
    async with serving(database, tmp_path, {NAME: replace(ROUTES, routes=(operation,))}) as at:
        headers = at.token(f"__{NAME}.read") | {"Content-Type": "application/fhir+json"}
        body = CLAIM | {"status": "active"}
        for query, status in (("", 200), ("_since=2027", 400)):
            response = await at.http.post(f"/fhir/Claim/$submit?{query}", json=body, headers=headers)
            assert response.status == status
        for flags, status in (([], 200), ([{"name": "dryRun", "valueBoolean": True}], 400)):
            wrapped = {
                "resourceType": "Parameters",
                "id": "1",
                "parameter": [{"name": "resource", "resource": body}, *flags],
            }
            assert (await at.http.post("/fhir/Claim/$submit", json=wrapped, headers=headers)).status == status


async def test_a_service_needs_the_routes_scope_and_a_person_needs_a_staff_role(database, tmp_path):
    async with serving(database, tmp_path) as at:

        async def status(headers):
            return (await at.http.post(f"{BASE}/bills", json={"cents": 1}, headers=headers)).status

        portal = at.token(PORTAL_SCOPE, client=PORTAL, automated=False)
        other_app = at.token("user/*.cruds", automated=False)
        billing_app = at.token("__claims.write", automated=False)
        assert await status({}) == 401
        assert await status(at.token("system/*.cruds __claims.read __supply.write")) == 403
        assert await status(at.token("__claims.write")) == 201
        assert await status(at.token("__claims.write", patient=bytes(16))) == 403
        at.assign("claims.auditor")
        assert [await status(one) for one in (portal, other_app, billing_app)] == [403, 403, 403]
        at.assign("claims.clerk", "absent.role")
        assert [await status(one) for one in (portal, other_app, billing_app)] == [201, 403, 201]
        listed = await (await at.http.get("/apps/permissions", headers=portal)).json()
        assert listed == {
            "roles": ["claims.clerk"],
            "permissions": ["claims.read", "claims.write"],
            "treats_patients": False,
        }


async def test_an_idempotency_key_is_bound_to_one_caller_and_one_request(database, tmp_path):
    async with serving(database, tmp_path) as at:
        first, second = (at.token("__claims.write", client=one) | {"Idempotency-Key": "k"} for one in "ab")
        responses = [
            await at.http.post(f"{BASE}/bills", json={"cents": 1}, headers=one)
            for one in (first, first, second)
        ]
        assert [(one.status, await one.json()) for one in responses] == [(201, 1), (201, 1), (201, 2)]
        assert ["Idempotent-Replayed" in one.headers for one in responses] == [False, True, False]
        assert "Set-Cookie" not in responses[0].headers
        assert responses[0].headers["Location"] == responses[1].headers["Location"]
        for path, body in ((f"{BASE}/bills", {"cents": 2}), ("/fhir/Claim/$submit", CLAIM)):
            assert await code_of(await at.http.post(path, json=body, headers=first)) == (
                422,
                "gateway.key_reused",
            )
        too_long = first | {"Idempotency-Key": "k" * 256}
        assert (await at.http.post(f"{BASE}/bills", json={"cents": 1}, headers=too_long)).status == 400


async def test_parameters_and_bodies_are_decoded_and_limited(database, tmp_path):
    async with serving(database, tmp_path) as at:
        token, text = at.token("__claims.write __claims.read"), {"Content-Type": "text/plain"}
        found = await (await at.http.get(f"{BASE}/bills/a%2Fb?limit=3&tag=x&tag=y", headers=token)).json()
        assert (found["path"], found["query"]) == ({"id": "a/b"}, {"limit": 3, "tag": ["x", "y"]})
        for response, field in (
            (await at.http.get(f"{BASE}/bills/1?limit=many", headers=token), "limit"),
            (await at.http.post(f"{BASE}/bills", json={"cents": "1"}, headers=token), "cents"),
        ):
            assert (response.status, (await response.json())["issue"][0]["expression"]) == (400, [field])
        assert (await at.http.options(f"{BASE}/raw", headers=token)).status == 200

        async def raw(data, headers):
            response = await at.http.post(f"{BASE}/raw", data=data, headers=headers)
            return response.status, response.content_type, await response.json()

        assert (await raw(gzip.compress(bytes(2**21)), token | text | {"Content-Encoding": "gzip"}))[2][
            "bytes"
        ] == 2**21
        for data, headers, status, code in (
            (
                gzip.compress(bytes(2**21 + 1)),
                token | text | {"Content-Encoding": "gzip"},
                413,
                "gateway.too_large",
            ),
            (b"x", token, 415, "gateway.unsupported_media"),
            (b"x", text, 401, "gateway.unauthorised"),
        ):
            assert await raw(data, headers) == (status, "application/problem+json", {"title": code})


async def test_a_fhir_operation_supports_json_and_xml(database, tmp_path):
    async with serving(database, tmp_path) as at:
        token = at.token("__claims.write") | {"Content-Type": "application/fhir+xml", "Idempotency-Key": "k"}
        claim = b'<Claim xmlns="http://hl7.org/fhir"><id value="7"/></Claim>'
        response = await at.http.post("/fhir/Claim/$submit", data=claim, headers=token)
        assert await response.json() == {"resourceType": "ClaimResponse", "id": "7"}
        replay = await at.http.post(
            "/fhir/Claim/$submit", data=claim, headers=token | {"Accept": "application/fhir+xml"}
        )
        assert '<id value="7"' in await replay.text()
        refused = await at.http.post(
            "/fhir/Claim/$submit", json={"resourceType": "Claim"}, headers=at.token("__claims.write")
        )
        assert (refused.status, (await refused.json())["issue"][0]["expression"]) == (422, ["Claim.id"])


async def test_a_response_about_an_inaccessible_patient_is_denied(database, tmp_path):
    async with serving(database, tmp_path) as at:
        await at.care.admit_petra()
        petra = at.care.petra.identity
        paths = (f"/fhir/Patient/{petra.hex()}/$bills", f"{BASE}/about/{petra.hex()}")

        async def statuses(headers):
            return [(await at.http.get(path, headers=headers)).status for path in paths]

        assert await statuses(at.token("__claims.read")) == [200, 200]
        assert await statuses(at.token("__claims.read", patient=petra)) == [200, 403]
        assert await statuses(at.token("__claims.read", patient=bytes(16))) == [403, 403]
        own_app = {"patient": petra, "automated": False, "is_patient_app": True}
        assert await statuses(at.token("__claims.read", **own_app)) == [200, 403]
        assert await statuses(at.token("patient/*.rs", **own_app)) == [403, 403]
        await erasure.request(at.care.patient, "consent-withdrawn")
        await at.care.tick()
        evict_everywhere(petra)  # This network delivers no events to the revocation watcher.
        assert await statuses(at.token("__claims.read")) == [403, 403]


async def test_a_public_route_reads_the_current_settings(database, tmp_path):
    async with serving(database, tmp_path) as at:
        greetings = []
        for text in ("", '[claims]\ngreeting = "hi"', "[claims]\ngreting = 1"):
            (tmp_path / "applications.toml").write_text(text)
            response = await at.http.get(
                f"{BASE}/greeting.json", headers={"Origin": "https://verifier.example"}
            )
            greetings.append(await response.json())
        assert greetings == ["hello", "hi", "hi"]
        assert response.headers["Access-Control-Allow-Origin"] == "https://verifier.example"
    with pytest.raises(Refused, match="greting"):
        wiring.ApplicationSettings(tmp_path, {NAME: ROUTES})


async def test_only_applications_that_the_network_runs_are_served_and_described(database, tmp_path):
    ran = {NAME: asyncio.Queue(100), "absent": asyncio.Queue(100)}

    async def job(context):
        await ran[context.base_url.rpartition("/")[2]].put(True)
        raise KeyError("a bug in the application")

    jobs = (Job("work", 0.01, job),)
    absent = replace(
        ROUTES, routes=(ROUTES.routes[5], FhirOperation("$absent", submit, "write", "Absent.")), jobs=jobs
    )
    async with serving(database, tmp_path, {NAME: replace(ROUTES, jobs=jobs), "absent": absent}) as at:
        assert (await at.http.get("/apps/absent/greeting.json")).status == 404
        assert (
            await at.http.post("/fhir/$absent", json=CLAIM, headers=at.token("__absent.write"))
        ).status == 404
        (rest,) = (await (await at.http.get("/fhir/metadata")).json())["rest"]
        operations = {
            (one.get("type"), each["name"])
            for one in (rest, *rest["resource"])
            for each in one.get("operation", ())
        }
        assert {("Claim", "submit"), ("Patient", "bills"), ("Patient", "everything")} <= operations
        assert (None, "absent") not in operations
        described = await (await at.http.get("/apps/openapi.json")).json()
        assert [await ran[NAME].get(), await ran[NAME].get(), ran["absent"].empty()] == [True, True, True]
    paths = described["paths"]
    assert {one for one in paths if not one.startswith(("/apps/console/", "/apps/audit/"))} == {
        f"{BASE}/{one}" for one in ("bills", "bills/{id}", "raw", "about/{id}", "greeting.json")
    }
    post = paths[f"{BASE}/bills"]["post"]
    reference = post["requestBody"]["content"]["application/json"]["schema"]["$ref"]
    assert described["components"]["schemas"][reference.rpartition("/")[2]]["required"] == ["cents"]
    assert post["security"] == [{"smart": ["__claims.write"]}]
    assert [one["name"] for one in post["parameters"]] == ["Idempotency-Key"]
    assert [one["name"] for one in paths[f"{BASE}/bills/{{id}}"]["get"]["parameters"]] == [
        "id",
        "limit",
        "tag",
    ]
    assert paths[f"{BASE}/greeting.json"]["get"]["security"] == []


def test_resource_scopes_do_not_grant_application_permissions():
    registered = scopes.read("system/*.cruds __claims.read").for_client_type(is_service=True)
    granted = scopes.grant(scopes.read("system/*.rs __claims.read __claims.write"), registered)
    assert scopes.read(str(granted)).permissions == ("__claims.read",)
    assert scopes.beyond(scopes.read("__claims.write"), granted) == ["__claims.write"]


@pytest.mark.parametrize("path", ["Claim", "Claim/{id}", "Claim/_search", "metadata"])
def test_an_application_operation_cannot_use_a_standard_fhir_path(path):
    with pytest.raises(ValueError, match="is not an operation"):
        FhirOperation(path, submit, "write", "Shadow.")


def test_only_a_post_route_that_authenticates_its_callers_can_be_public():
    for method, permission, authentication in (
        ("POST", PUBLIC, ""),
        ("PUT", PUBLIC, "A code."),
        ("POST", "read", "A code."),
    ):
        with pytest.raises(ValueError, match="public"):
            Route(method, "codes", greet, permission, "Redeem.", authentication=authentication)


async def test_anonymous_requests_beyond_the_limit_are_refused(database, tmp_path, monkeypatch):
    monkeypatch.setattr("consilium.gateway.protocols.applications.serving.ANONYMOUS_REQUESTS_MAX", 1)
    has_begun, may_finish = asyncio.Event(), asyncio.Event()

    async def redeem(context, request):
        has_begun.set()
        await may_finish.wait()

    route = Route("POST", "codes", redeem, PUBLIC, "Redeem.", authentication="The body has a code.")
    async with serving(database, tmp_path, {NAME: Routes(permissions={}, routes=(route,))}) as at:
        first = asyncio.ensure_future(at.http.post(f"{BASE}/codes"))
        await has_begun.wait()
        assert await code_of(await at.http.post(f"{BASE}/codes")) == (429, "gateway.too_often")
        may_finish.set()
        assert [(await first).status, (await at.http.post(f"{BASE}/codes")).status] == [200, 200]
