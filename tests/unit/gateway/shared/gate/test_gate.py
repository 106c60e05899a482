"""The gate stops what a careless handler would send."""

import asyncio
from dataclasses import replace
from functools import partial

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from consilium.client.operations.charts import erasure
from consilium.client.operations.consent import consent
from consilium.client.operations.network import credentials
from consilium.client.operations.records import records
from consilium.contracts.access.consent import Provision
from consilium.gateway.protocols.applications.roles import StaffRoles
from consilium.gateway.protocols.rest.app import application
from consilium.gateway.protocols.rest.authentication import authenticate_request
from consilium.gateway.protocols.smart import scopes
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.disclosures import Disclosure, declare
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.ledger_limits import FRESH_MS, LedgerLimits
from consilium.gateway.shared.gate.role_limits import RolePolicy
from consilium.ledger.errors import Refused
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import EVERY_ROLE, empty_network
from tests.unit.gateway.endpoints import PATIENT, TOKEN, FakeAskers

pytestmark = pytest.mark.integration

SECRET = "HIV disease"
HEADERS = {"Authorization": f"Bearer {TOKEN}"}


def careless_gateway(askers, gate=None):
    async def unchecked(request):
        await authenticate_request(request, askers)
        declare("Condition", PATIENT)
        return web.Response(text=SECRET, headers={"ETag": 'W/"1"'})

    async def unauthenticated(request):
        return web.Response(text=SECRET)

    routes = [
        web.route("*", "/fhir/Condition/{id}", unchecked),
        web.get("/fhir/Condition", unchecked),
        web.get("/fhir/forgotten", unauthenticated),
    ]
    return TestClient(TestServer(application(routes, gate=gate)), headers=HEADERS)


async def test_a_route_that_does_not_authenticate_sends_nothing():
    async with careless_gateway(FakeAskers()) as http:
        response = await http.get("/fhir/forgotten")
        assert (response.status, SECRET in await response.text()) == (401, False)


@pytest.mark.parametrize(
    ("scope", "patient", "read", "search", "is_echoed"),
    [
        ("user/Condition.r", None, 200, 200, True),
        ("patient/Condition.r", PATIENT, 200, 200, True),
        ("user/Condition.s", None, 403, 200, False),
        ("user/Condition.u user/Patient.rs", None, 403, 403, False),
        ("patient/*.cruds", b"x" * 16, 403, 403, False),
    ],
)
async def test_a_response_is_checked_against_the_token(scope, patient, read, search, is_echoed):
    askers = FakeAskers()
    askers.one = replace(askers.one, scopes=scopes.read(scope), patient=patient)
    async with careless_gateway(askers) as http:
        assert (await http.get("/fhir/Condition/1")).status == read
        assert (await http.get("/fhir/Condition")).status == search
        written = await http.patch("/fhir/Condition/1")
        assert (written.status, written.headers["ETag"]) == (200, 'W/"1"')
        assert (SECRET in await written.text()) is is_echoed


async def test_reads_are_rate_limited_and_writes_are_not():
    async with careless_gateway(FakeAskers(), Gate(reads_per_minute=1)) as http:
        assert (await http.get("/fhir/Condition/1")).status == 200
        refused = await http.get("/fhir/Condition")
        assert (refused.status, "Retry-After" in refused.headers) == (429, True)
        assert (await http.put("/fhir/Condition/1")).status == 200


@pytest.fixture
async def care():
    async with empty_network(EVERY_ROLE) as network:
        await network.admit_petra()
        await records.enrol(network.north, "practitioner", wallet_of("lee"))
        yield network


async def deny(care, who, from_ms=0):
    until_ms = care.node.clock.now_ms() + 86_400_000
    await consent.grant_provisions(
        care.patient, [Provision(0, "deny", [who], None, None, from_ms, until_ms, False)]
    )
    await care.tick()


async def test_denials_and_erasures_withhold_records_that_are_still_cached(care):
    patient, evicted = care.petra.identity, []
    record = Disclosure("Observation", patient, (await care.import_notes(1)).records[0])
    queued, log = Disclosure("Observation", patient, b"q" * 16), Disclosure("AuditEvent", patient)
    limits = LedgerLimits(care.north)
    gate, lee = Gate(limits, evict=evicted.append), FhirRequester(care.session(wallet_of("lee")))
    colleague = FhirRequester(care.north)
    assert await gate.withheld(lee, [record, queued, log]) == set()
    before = await gate.fingerprint(lee, [patient])

    await deny(care, lee.session.identity)
    limits.close_of(patient)
    assert await gate.withheld(lee, [record, queued, log]) == {record}
    assert evicted == [patient]
    assert await gate.hidden_patients(lee, [patient]) == {patient}
    assert await gate.fingerprint(lee, [patient]) != before
    assert await gate.withheld(colleague, [record, queued, log]) == set()

    await erasure.request(care.patient, "consent-withdrawn")
    await care.tick()
    limits.close_of(patient, erased=True)
    assert await gate.withheld(colleague, [record, queued, log]) == {record, queued}


async def test_concurrent_requests_by_one_requester_share_one_ledger_lookup(care):
    lee, counts = FhirRequester(care.session(wallet_of("lee"))), []
    await care.tick()
    for requests in (1, 20):
        limits, before = LedgerLimits(care.north), len(care.rpc.calls)
        found = await asyncio.gather(*(limits.of_requester(lee) for _ in range(requests)))
        assert {one.code for one in found} == {""}
        licences = await asyncio.gather(*(limits.licence_of(lee, is_decisive=False) for _ in range(requests)))
        assert set(licences) == {"never"}
        counts.append(len(care.rpc.calls) - before)
    assert counts[0] == counts[1] > 0


async def test_a_denial_with_a_later_start_takes_effect_without_an_event(care):
    patient, lee = care.petra.identity, FhirRequester(care.session(wallet_of("lee")))
    await deny(care, lee.session.identity, care.node.clock.now_ms() + 30 * FRESH_MS)
    gate = Gate(LedgerLimits(care.north))
    assert await gate.hidden_patients(lee, [patient]) == set()
    care.node.clock.wall_ms += 60 * FRESH_MS
    assert await gate.hidden_patients(lee, [patient]) == {patient}


async def test_the_gate_uses_cached_restrictions_and_allows_writes_while_the_node_is_down(care, monkeypatch):
    patient, lee = care.petra.identity, FhirRequester(care.session(wallet_of("lee")))
    await deny(care, lee.session.identity)
    gate = Gate(LedgerLimits(care.north))
    assert await gate.hidden_patients(lee, [patient]) == {patient}

    async def unreachable(*_):
        raise Refused("rpc.unreachable")

    for method in ("state", "states"):
        monkeypatch.setattr(care.north.rpc, method, unreachable)
    assert await gate.hidden_patients(lee, [patient]) == {patient}
    await gate.admit(lee, is_read=False)
    unknown = [Disclosure("Observation", b"u" * 16)]
    assert await gate.withheld(lee, unknown, is_write=True) == set()
    with pytest.raises(Refused, match=r"gateway\.unreachable"):
        await gate.withheld(lee, unknown)


def gate_with_roles(care, database, denies_unassigned=False):
    roles, limits = StaffRoles(database), LedgerLimits(care.north)
    lee = FhirRequester(care.session(wallet_of("lee")), client="portal")
    policy = RolePolicy(partial(database.query_grouped, roles.assignment), denies_unassigned)
    return Gate(limits, policy=policy), roles, limits, lee


async def acting_role(gate, requester):
    return (await gate.with_roles(requester, purposes=["*"])).access.role


async def test_a_role_ends_the_access_of_a_person_without_a_licence(care, database):
    gate, roles, _, lee = gate_with_roles(care, database)
    notification = [Disclosure("Observation", care.petra.identity)]
    await care.tick()
    roles.assign(lee.session.identity, [])
    assert await acting_role(gate, lee) == "unassigned"
    assert await acting_role(gate_with_roles(care, database, denies_unassigned=True)[0], lee) == ""
    for held, role in ((["claims.billing-clerk"], "claims.billing-clerk"), ([], "")):
        roles.assign(lee.session.identity, held)
        assert await acting_role(gate, lee) == role
        assert await gate.withheld(replace(lee, automated=True), notification) == set(notification)
        assert await gate.withheld(replace(lee, is_service=True), notification) == set()


@pytest.mark.parametrize(("ending", "held"), [("expired", ["prescription.prescriber"]), ("revoked", [])])
async def test_only_a_valid_licence_makes_a_clinician(care, database, ending, held):
    gate, roles, limits, lee = gate_with_roles(care, database)
    roles.assign(lee.session.identity, held)
    until_ms = care.node.clock.now_ms() + 60_000
    licence, _ = await credentials.issue(care.west, lee.session.identity, "licence", until_ms)
    await care.tick()
    assert await acting_role(gate, lee) == "clinician"
    if ending == "revoked":
        await credentials.revoke(care.west, licence)
    else:
        care.node.clock.wall_ms += 120_000
    await care.tick()
    limits.close_of(lee.session.identity)
    assert not (await gate.with_roles(lee)).access.allows("read")


async def test_a_licence_that_was_never_checked_opens_nothing_without_the_node(care, database, monkeypatch):
    gate, roles, _, lee = gate_with_roles(care, database)
    roles.assign(lee.session.identity, ["prescription.prescriber"])

    async def unreachable(*_):
        raise Refused("rpc.unreachable")

    for method in ("state", "states"):
        monkeypatch.setattr(care.north.rpc, method, unreachable)
    assert not (await gate.with_roles(lee, needs_licence=False)).access.allows("read")
    with pytest.raises(Refused, match=r"gateway\.unreachable"):
        await gate.with_roles(lee)
