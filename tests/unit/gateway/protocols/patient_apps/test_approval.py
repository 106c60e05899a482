"""Only the patient can approve an application, and the application can only read that patient's chart."""

from functools import partial

import aiohttp
import pytest

from consilium.client.operations.charts import guests
from consilium.client.operations.records import records
from consilium.config.sections.gateway import LoginSection
from consilium.gateway.protocols.applications.roles import StaffRoles
from consilium.gateway.protocols.bulk.wiring import Hospital
from consilium.gateway.protocols.patient_apps import flow
from consilium.gateway.protocols.patient_apps.routes import PortalApps
from consilium.gateway.protocols.smart.schema import GRANTS, SCHEMA
from consilium.gateway.protocols.smart.wiring import open_smart_server
from consilium.gateway.shared.charts.polling import POLLED_MIN
from consilium.ledger.errors import Refused
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import DAY_MS
from tests.unit.gateway.protocols.patient_apps.gateway import PORTAL, record

pytestmark = [pytest.mark.integration, pytest.mark.extended]

EVERYTHING = "patient/*.rs"
sqlite_only = pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)


@sqlite_only
async def test_the_portal_learns_what_is_requested_and_can_decline(gateway):
    request, _ = await gateway.launch("launch/patient patient/Procedure.cruds user/*.rs")
    assert await gateway.portal("GET", request) == (
        200,
        {
            "name": "Health diary",
            "host": "127.0.0.1",
            "institution": gateway.care.north.identity.hex(),
            "offline": False,
            "choices": [
                {"scope": "patient/Procedure.rs", "type": "Procedure", "restriction": "", "narrower": []}
            ],
        },
    )
    returned = await gateway.returned((await gateway.portal("DELETE", request))[1])
    assert (returned["error"], returned["state"], "code" in returned) == ("access_denied", "state-1", False)
    assert (await gateway.portal("GET", request))[0] == 404
    expired, _ = await gateway.launch()
    await gateway.forward(DAY_MS)
    assert (await gateway.portal("GET", expired))[0] == 404


@sqlite_only
async def test_an_invalid_approval_is_refused_and_the_request_stays_pending(gateway):
    other = wallet_of("otto")
    await records.enrol(gateway.care.north, "patient", other)
    request, _ = await gateway.launch("launch/patient patient/Condition.rs patient/Procedure.rs")
    scope = "patient/Procedure.rs"
    valid = await gateway.approval(request, scope)
    for approval, reason in (
        ({**valid, "scope": "patient/Condition.rs"}, "signature is not valid"),
        ({**valid, "key": "x"}, "$.key"),
        (await gateway.approval("another-request", scope), "signature is not valid"),
        (
            await gateway.approval(request, scope, signer=other),
            "not an active link of the patient who signed",
        ),
        (await gateway.approval(request, scope, endpoint="https://other.example/fhir"), "is not for"),
        (await gateway.approval(request, EVERYTHING), f"did not request the scope {EVERYTHING}"),
        (
            await gateway.approval(request, f"{scope} offline_access"),
            "did not request the scope offline_access",
        ),
    ):
        status, outcome = await gateway.portal("POST", request, approval)
        assert (status, reason in str(outcome)) == (400, True), outcome
    assert (await gateway.portal("POST", request, valid))[0] == 200
    assert (await gateway.portal("POST", request, valid))[0] == 404


@sqlite_only
async def test_only_the_browser_that_began_the_authorisation_receives_a_code(gateway):
    request, _ = await gateway.launch()
    _, decision = await gateway.portal("POST", request, await gateway.approval(request, EVERYTHING))
    async with (
        aiohttp.ClientSession() as other,
        other.get(decision["next"], allow_redirects=False) as response,
    ):
        assert (response.status, "another browser" in await response.text()) == (400, True)
    async with gateway.http.get(decision["next"], allow_redirects=False) as response:
        assert (response.status, "already been used" in await response.text()) == (400, True)


@sqlite_only
async def test_an_app_reads_only_its_patient_and_writes_nothing(gateway):
    other = wallet_of("otto")
    await records.enrol(gateway.care.north, "patient", other)
    tokens, patient = await gateway.tokens(), gateway.patient
    pulse = (await gateway.found(tokens, "Observation"))["pulse"]
    observation, _ = record("Observation", "forged")
    for method, path in (
        ("GET", f"Patient/{other.identity.hex()}"),
        ("GET", f"Patient/{other.identity.hex()}/$everything"),
        ("GET", f"Observation?patient={other.identity.hex()}"),
        ("GET", f"AuditEvent?patient={patient}"),
        ("GET", f"Consent?patient={patient}"),
        ("GET", f"Provenance/ledger-{pulse}/$receipt"),
        ("GET", "Subscription"),
        ("GET", "Group/ward/$export"),
        ("POST", ""),
        ("POST", "Observation"),
        ("PUT", f"Observation/{pulse}"),
        ("PATCH", f"Observation/{pulse}"),
        ("DELETE", f"Observation/{pulse}"),
        ("POST", "Consent"),
        ("POST", "Subscription"),
        ("POST", "Patient/$match"),
        ("POST", f"Patient/{patient}/$break-the-glass"),
    ):
        body = None if method == "GET" else observation
        assert await gateway.status(tokens, path, method, body) == 403, (method, path)
    assert await gateway.status(tokens, f"Patient/{patient}", **{"Purpose-Of-Use": "BTG"}) == 403
    for path in (
        f"Observation/{pulse}/_history/1",
        f"Binary/{pulse}",
        f"Provenance/ledger-{pulse}",
        f"Patient/{patient}/Observation",
        f"Patient/{patient}/$summary",
        f"DocumentReference/$docref?patient={patient}",
    ):
        assert await gateway.status(tokens, path, Accept="application/fhir+json") == 200, path
    _, bundle = await gateway.request(tokens, "Patient")
    assert [one["resource"]["id"] for one in bundle["entry"] if one["search"]["mode"] == "match"] == [patient]


@sqlite_only
async def test_an_app_may_repeat_a_search_after_its_decision_has_expired(gateway):
    tokens = await gateway.tokens()
    for _ in range(POLLED_MIN):
        await gateway.found(tokens, "Procedure")
    await gateway.forward(DAY_MS)
    assert set(await gateway.found((await gateway.refresh(tokens))[1], "Procedure")) == {"suture"}


@sqlite_only
async def test_an_unreachable_node_suspends_access_without_ending_it(gateway, monkeypatch):
    tokens = await gateway.tokens()
    assert await gateway.found(tokens, "Procedure")

    async def unreachable(*_):
        raise Refused("rpc.unreachable")

    with monkeypatch.context() as patched:
        for method in ("state", "states", "state_entries"):
            patched.setattr(gateway.care.rpc, method, unreachable)
        assert await gateway.status(tokens, f"Patient/{gateway.patient}") == 503
        assert (await gateway.refresh(tokens))[0] == 503
    assert await gateway.found((await gateway.refresh(tokens))[1], "Procedure")


@pytest.mark.parametrize("limit", ["APPS_PER_PATIENT_MAX", "SHARED_GRANTS_MAX"])
async def test_patients_cannot_fill_the_login_store(gateway, monkeypatch, limit):
    monkeypatch.setattr(flow, limit, 1)
    await gateway.tokens()
    request, _ = await gateway.launch()
    assert (await gateway.portal("POST", request, await gateway.approval(request, EVERYTHING)))[0] == 429


@sqlite_only
async def test_revoking_an_app_makes_room_for_another(gateway, monkeypatch):
    monkeypatch.setattr(flow, "APPS_PER_PATIENT_MAX", 2)
    kept = await gateway.tokens()
    await gateway.tokens()
    await guests.dismiss(gateway.care.patient, gateway.guest)
    for tokens in (kept, await gateway.tokens()):
        assert await gateway.status(tokens, f"Patient/{gateway.patient}") == 200


@sqlite_only
async def test_another_gateway_honours_a_token_and_its_revocation(gateway, database):
    north, token = gateway.care.north, (await gateway.tokens())["access_token"]
    options = {"fhir": gateway.fhir, "host": "127.0.0.1", "patient_apps": partial(PortalApps, north, PORTAL)}
    async with open_smart_server(
        LoginSection(), north, Hospital(database), StaffRoles(database), **options
    ) as other:
        assert (await other.askers.asker(token)).session.identity == gateway.guest
        await guests.dismiss(gateway.care.patient, gateway.guest)
        with pytest.raises(Refused, match=r"gateway\.unauthorised"):
            await other.askers.asker(token)


@sqlite_only
async def test_erasing_a_patient_deletes_the_grant_of_an_app_that_was_never_used(gateway, database):
    tokens = await gateway.tokens()
    database.erase(gateway.care.petra.identity, [SCHEMA])
    with database.read() as transaction:
        assert transaction.execute(GRANTS.select()).all() == []
    assert (await gateway.refresh(tokens))[1]["error"] == "invalid_grant"
