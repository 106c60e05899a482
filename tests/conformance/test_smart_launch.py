"""Black-box tests of the requirements in the SMART groups of ONC's Inferno (g)(10) test kit, for staff and services.

Inferno itself does not run here. `tests/unit/gateway/protocols/smart` has the groups for invalid `aud`, PKCE,
codes, launches and assertions.
"""

import asyncio
import re
import time
from urllib.parse import quote_plus

import pytest
from joserfc import jwt
from joserfc.jwk import KeySet

from consilium.client.operations.identity import identity
from consilium.client.operations.network import credentials
from consilium.gateway.protocols.smart.clients import Client, digest_secret
from consilium.gateway.protocols.smart.store import DAY_MS, Store
from consilium.testkit.memory.network import later, staff
from tests.conformance.smart_gateway import LABORATORY, SECRET, basic, fhir, resources, smart_gateway
from tests.conformance.smart_launch_fixtures import authorize, exchange
from tests.unit.gateway.protocols.smart.hospital import BACK, EC, proof, signed

pytestmark = pytest.mark.integration

KEYS = {"keys": [EC.as_dict(private=False)]}
LAUNCH = "http://127.0.0.1/launch"
CREDENTIALS = {
    "public": lambda north: {"client_id": "public"},
    "symmetric": lambda north: {"authorization": basic("symmetric", SECRET)},
    "asymmetric": lambda north: north.assertion("asymmetric"),
}


@pytest.fixture
async def north(database, tmp_path):
    async with smart_gateway(database, tmp_path) as made:
        kinds = {
            "public": {},
            "symmetric": {"secret_digest": digest_secret(SECRET)},
            "asymmetric": {"jwks": KEYS},
        }
        for name, given in kinds.items():
            made.clients.add(Client(name, name, (BACK,), LAUNCH, offline=True, **given))
        made.clients.add(
            Client("ehr", "EHR", (BACK,), secret_digest=digest_secret(SECRET), starts=True, checks=True)
        )
        yield made


async def log_in(north, scope, client="public", **more):
    found = await authorize(north, client, scope, **more)
    status, tokens = await exchange(north, found, **CREDENTIALS[client](north))
    assert status == 200, tokens
    return tokens


def refresh(north, tokens, **given):
    return north.token(grant_type="refresh_token", refresh_token=tokens["refresh_token"], **given)


async def public_json(north, url):
    async with north.http.get(url, headers={"Origin": "https://unregistered.example"}) as response:
        assert response.status == 200
        assert response.headers["Access-Control-Allow-Origin"] == "https://unregistered.example"
        return await response.json(content_type=None)


async def test_discovery_lists_the_required_capabilities_for_any_origin(north):
    found = await public_json(north, f"{north.fhir}/.well-known/smart-configuration")
    required = (
        "launch-ehr launch-standalone authorize-post client-public client-confidential-symmetric "
        "client-confidential-asymmetric sso-openid-connect context-banner context-style context-ehr-patient "
        "context-ehr-encounter context-standalone-patient permission-offline permission-patient permission-user "
        "permission-v1 permission-v2"
    )
    assert set(found["capabilities"]) >= set(required.split())
    assert {"authorization_code", "client_credentials"} <= set(found["grant_types_supported"])
    assert found["code_challenge_methods_supported"] == ["S256"]
    assert {"private_key_jwt", "client_secret_basic"} <= set(found["token_endpoint_auth_methods_supported"])
    assert f"user/{LABORATORY}" in found["scopes_supported"]
    openid = await public_json(north, f"{found['issuer']}/.well-known/openid-configuration")
    assert (openid["issuer"], openid["id_token_signing_alg_values_supported"]) == (found["issuer"], ["RS256"])
    statement = await public_json(north, f"{north.fhir}/metadata")
    assert found["token_endpoint"] in str(statement["rest"][0]["security"])


@pytest.mark.parametrize("client", CREDENTIALS)
async def test_standalone_launch_with_identity_refresh_and_revocation(north, client):
    scope = "launch/patient openid fhirUser offline_access patient/Patient.rs patient/Observation.rs"
    tokens = await log_in(north, scope, client, nonce="n")
    assert set(scope.split()) <= set(tokens["scope"].split())
    patient = f"Patient/{tokens['patient']}"
    assert (await fhir(north, tokens, patient))["name"] == [{"family": "Example"}]
    await fhir(north, {"access_token": "unknown"}, patient, 401)
    await fhir(north, tokens, f"Condition?patient={tokens['patient']}", 403)

    keys = KeySet.import_key_set(await public_json(north, f"{north.url}/smart/keys"))
    claims = jwt.decode(tokens["id_token"], keys, algorithms=["RS256"]).claims
    assert (claims["iss"], claims["aud"], claims["nonce"]) == (f"{north.url}/smart", client, "n")
    user = await fhir(north, tokens, claims["fhirUser"].removeprefix(f"{north.fhir}/"))
    assert user["resourceType"] == "Practitioner"

    for scopes in ({}, {"scope": tokens["scope"]}):
        status, new = await refresh(north, tokens, **scopes, **CREDENTIALS[client](north))
        assert (status, new["scope"], new["patient"]) == (200, tokens["scope"], tokens["patient"])
        tokens = new
        await fhir(north, tokens, patient)
    status, error = await refresh(north, {"refresh_token": "unknown"}, **CREDENTIALS[client](north))
    assert (status, error["error"]) == (400, "invalid_grant")

    assert (await north.post("revoke", token=tokens["refresh_token"], **CREDENTIALS[client](north)))[0] == 200
    await fhir(north, tokens, patient, 401)
    assert (await refresh(north, tokens, **CREDENTIALS[client](north)))[1]["error"] == "invalid_grant"


async def test_ehr_launch_has_an_encounter_that_introspection_reports(north):
    first = await log_in(north, "launch/patient launch/encounter patient/*.rs")
    assert "encounter" not in first
    assert "launch/encounter" not in first["scope"]
    (visit,) = resources(await fhir(north, first, "Encounter"), "Encounter")
    ehr = basic("ehr", SECRET)
    status, error = await north.post("launch", ehr, app="symmetric", patient="12", encounter="V-17")
    assert (status, error["error"]) == (400, "invalid_request")
    _, launch = await north.post("launch", ehr, app="symmetric", patient="12", encounter=visit["id"])
    scope = "launch launch/encounter openid fhirUser offline_access user/Encounter.rs"
    tokens = await log_in(north, scope, "symmetric", launch=launch["launch"])
    assert set(scope.split()) <= set(tokens["scope"].split())
    assert (await fhir(north, tokens, f"Encounter/{tokens['encounter']}"))["id"] == visit["id"]
    assert tokens["need_patient_banner"] is True
    assert "color_text" in await public_json(north, tokens["smart_style_url"])

    claims = jwt.decode(tokens["id_token"], north.provider.key).claims
    expected = {
        "active": True,
        "client_id": "symmetric",
        **{name: tokens[name] for name in ("scope", "patient", "encounter")},
        **{name: claims[name] for name in ("iss", "sub", "fhirUser")},
    }
    for authorization in (ehr, f"Bearer {tokens['access_token']}"):
        _, found = await north.post("introspect", authorization, token=tokens["access_token"])
        assert expected.items() <= found.items()
        assert found["exp"] > found["iat"]
    for authorization, token in (
        (ehr, "unknown"),
        (f"Bearer {first['access_token']}", tokens["access_token"]),
    ):
        assert await north.post("introspect", authorization, token=token) == (200, {"active": False})
    assert (await north.post("introspect", "Bearer unknown", token=tokens["access_token"]))[0] == 401


async def test_a_confidential_client_must_authenticate(north):
    found = await authorize(north, "symmetric", "offline_access user/*.rs")
    for given in (
        {"authorization": basic("symmetric", "")},
        {"authorization": basic("symmetric", "wrong")},
        {"authorization": basic("unknown", SECRET)},
        {"authorization": basic("public", SECRET)},
        {"authorization": "Basic !"},
        {"client_id": "symmetric", "client_secret": "wrong"},
    ):
        status, error = await exchange(north, found, **given)
        assert (status, error["error"]) == (401, "invalid_client"), given
    for given in ({}, {"client_id": "symmetric"}, {"client_id": "asymmetric"}):
        status, error = await exchange(north, found, **given)
        assert (status, error["error"]) == (400, "invalid_client"), given
    _, error = await exchange(north, found, authorization=basic("symmetric", SECRET), client_id="public")
    assert error["error"] == "invalid_request"
    _, tokens = await exchange(north, found, client_id="symmetric", client_secret=SECRET)
    for one in (tokens, await log_in(north, "offline_access user/*.rs", "asymmetric")):
        assert (await refresh(north, one))[1]["error"] == "invalid_client"
    assert (await refresh(north, tokens, authorization=basic("symmetric", quote_plus(SECRET))))[0] == 200


async def test_version_1_scopes_work_and_unsupported_ones_do_not_fail_the_login(north):
    unsupported = "patient/MedicationOrder.read patient/Condition.rs?onset-date=1999 system/*.read profile"
    tokens = await log_in(north, f"patient/Observation.read {unsupported}")
    assert tokens["scope"] == "patient/Observation.read purpose_of_use=TREAT"
    assert (await fhir(north, tokens, "Observation"))["total"] == 2
    await fhir(north, tokens, "Condition", 403)


async def test_granular_scopes_limit_reads_searches_includes_and_operations(north):
    wide = await log_in(north, "offline_access patient/*.rs")
    ids = {
        one["code"]["text"]: one["id"]
        for one in resources(await fhir(north, wide, "Observation"), "Observation")
    }
    scope = f"patient/{LABORATORY} patient/Patient.rs patient/Encounter.rs"
    requested = await log_in(north, scope)
    _, narrowed = await refresh(north, wide, scope=scope)
    patient = f"Patient/{wide['patient']}"
    for tokens in (requested, narrowed):
        assert set(scope.split()) <= set(tokens["scope"].split())
        await fhir(north, tokens, f"Observation/{ids['glucose']}")
        for path in ("Observation/{}", "Observation/{}/_history", "Observation/{}/_history/1", "Binary/{}"):
            await fhir(north, tokens, path.format(ids["pulse"]), 404)
        for path in ("Observation", "Encounter?_revinclude=Observation:encounter", f"{patient}/$everything"):
            assert [one["id"] for one in resources(await fhir(north, tokens, path), "Observation")] == [
                ids["glucose"]
            ]
        for path in (
            "Observation?category=vital-signs&_summary=count",
            "Encounter?_has:Observation:encounter:code=8867-4",
        ):
            assert (await fhir(north, tokens, path))["total"] == 0
            assert (await fhir(north, wide, path))["total"] == 1
        assert "glucose" in (summary := str(await fhir(north, tokens, f"{patient}/$summary")))
        assert "pulse" not in summary
    assert "pulse" in str(await fhir(north, wide, f"{patient}/$summary"))


async def test_a_backend_service_exports_within_its_granular_scope(north):
    ada = await staff(north.care.north, "ada")
    north.clients.add(
        Client("nightly", "Nightly", answers=ada.identity.hex(), jwks=KEYS, scope="system/*.rus")
    )

    async def token(scope, **given):
        return await north.token(
            grant_type="client_credentials", scope=scope, **(given or north.assertion("nightly"))
        )

    wrong_type = {**north.assertion("nightly"), "client_assertion_type": "other"}
    assert (await token("system/*.rs", **wrong_type))[0] == 400
    claims = {"iss": "nightly", "sub": "nightly"}
    foreign = jwt.encode({"alg": "ES384", "jku": f"{north.url}/keys"}, claims, EC, algorithms=["ES384"])
    assert "jku" in (await token("system/*.rs", **proof(foreign)))[1]["error_description"]

    _, wide = await token("system/*.rus")
    _, narrow = await token(f"system/Group.rs system/{LABORATORY}")
    member = {"entity": {"reference": f"Patient/{north.care.petra.identity.hex()}"}}
    group = {"resourceType": "Group", "id": "ward", "type": "person", "actual": True, "member": [member]}

    def request(tokens, method, url, **more):
        headers = {"Authorization": f"Bearer {tokens['access_token']}", "Prefer": "respond-async"}
        return north.http.request(method, url, headers=headers, **more)

    async def export(tokens):
        async with request(tokens, "GET", f"{north.fhir}/Group/ward/$export?_type=Observation") as response:
            assert response.status == 202, await response.text()
            status_url = response.headers["Content-Location"]
        while True:
            async with request(tokens, "GET", status_url) as response:
                if response.status != 202:
                    return (await response.json())["output"][0]["url"]
            await asyncio.sleep(0.05)

    async with request(wide, "PUT", f"{north.fhir}/Group/ward", json=group) as response:
        assert response.status == 201, await response.text()
    async with request(narrow, "GET", await export(narrow)) as response:
        assert re.findall("glucose|pulse", await response.text()) == ["glucose"]
    async with request(narrow, "GET", await export(wide)) as response:
        assert response.status == 404


async def test_offline_access_outlasts_the_login_only_if_it_is_enabled(north):
    north.clients.add(Client("listed", "Listed", (BACK,), scope="offline_access user/*.rs"))
    _, online = await exchange(
        north, await authorize(north, "listed", "offline_access user/*.rs"), client_id="listed"
    )
    assert "online_access" in online["scope"].split()
    assert "offline_access" not in online["scope"].split()
    offline = await log_in(north, "offline_access user/*.rs")
    await north.forward(91 * DAY_MS / 1_000)
    assert (await refresh(north, online))[1]["error"] == "invalid_grant"
    _, offline = await refresh(north, offline)
    await fhir(north, offline, f"Patient/{north.care.petra.identity.hex()}")
    await north.forward(93 * DAY_MS / 1_000)
    assert (await refresh(north, offline))[1]["error"] == "invalid_grant"


@pytest.mark.parametrize("reason", ["licence", "suspension", "removal", "provider"])
async def test_offline_access_ends_with_employment_or_licence(north, reason):
    care, north.provider.claims = north.care, {"sid": "browser"}
    tokens = await log_in(north, "offline_access user/*.rs")
    practitioner = north.named[0][0]
    licence, _ = await credentials.issue(care.west, practitioner, "licence", later(care))

    async def log_out(**claims):
        event = {"http://schemas.openid.net/event/backchannel-logout": {}}
        now_s = int(time.time())
        claims |= {
            "iss": north.provider.issuer,
            "aud": "consilium",
            "iat": now_s,
            "sub": "grace",
            "events": event,
        }
        assert (await north.post("logout", logout_token=signed(claims, north.provider.key, "RS256")))[
            0
        ] == 200

    await log_out(jti="1", sid="browser")
    status, tokens = await refresh(north, tokens)
    assert status == 200
    if reason == "licence":
        await credentials.revoke(care.west, licence)
    elif reason == "suspension":
        await identity.suspend(care.north, practitioner)
    elif reason == "removal":
        Store(north.database, care.node.clock.now_ms).forget_person("grace")
    else:
        await log_out(jti="2")
    await care.tick()
    assert (await refresh(north, tokens))[1]["error"] == "invalid_grant"
    await fhir(north, tokens, f"Patient/{care.petra.identity.hex()}", 401)
