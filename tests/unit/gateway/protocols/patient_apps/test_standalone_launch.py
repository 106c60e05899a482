"""The requirements of the standalone patient app, limited access and token revocation groups of ONC's (g)(10) test
kit, checked over HTTP. The kit itself does not run here."""

import aiohttp
import pytest
from joserfc import jwt
from joserfc.jwk import KeySet

from consilium.client.operations.charts import erasure, guests
from consilium.client.operations.consent import consent
from consilium.client.operations.network.history import accesses_of, consents_of
from consilium.contracts.kernel.classes import GENERAL, HIV
from consilium.gateway.protocols.patient_apps.choices import TYPES
from consilium.gateway.protocols.smart.clients import digest_secret
from consilium.testkit.memory.network import DAY_MS
from tests.unit.gateway.protocols.patient_apps.gateway import CATEGORY, PROBLEMS, patient_app

pytestmark = [
    pytest.mark.integration,
    pytest.mark.parametrize("database_url", ["sqlite"], indirect=True),
    pytest.mark.extended,
]

SECRET = "a-secret-of-the-app"

SEARCHED = [one for one in TYPES[1 : TYPES.index("Practitioner")] if one not in ("Binary", "Medication")]
"""The types that can be searched by patient."""


async def get_json(gateway, url):
    async with gateway.http.get(url) as response:
        assert response.status == 200
        return await response.json()


async def test_discovery_announces_the_standalone_patient_launch(gateway):
    found = await get_json(gateway, f"{gateway.fhir}/.well-known/smart-configuration")
    assert set(found["capabilities"]) >= {
        "launch-standalone",
        "authorize-post",
        "client-public",
        "client-confidential-symmetric",
        "sso-openid-connect",
        "context-standalone-patient",
        "permission-offline",
        "permission-patient",
        "permission-v2",
    }


@pytest.mark.parametrize(("method", "permissions"), [("GET", "rs"), ("POST", "read")])
async def test_full_access_grants_every_requested_type(gateway, method, permissions):
    types = " ".join(f"patient/{one}.{permissions}" for one in TYPES)
    scope = f"launch/patient openid fhirUser offline_access {types}"
    request, _ = await gateway.launch(scope, method)
    offered = " ".join(one["scope"] for one in (await gateway.portal("GET", request))[1]["choices"])
    code = await gateway.code(f"offline_access {offered}", scope, method=method)
    async with gateway.http.post(
        f"{gateway.url}/smart/token", data={**code, "client_id": "diary"}
    ) as response:
        tokens = await response.json()
        assert ("no-store" in response.headers["Cache-Control"], response.headers["Pragma"]) == (
            True,
            "no-cache",
        )
    assert (tokens["token_type"], tokens["patient"]) == ("Bearer", gateway.patient)
    assert set(tokens["scope"].split()) >= set(scope.split())
    status, patient = await gateway.request(tokens, f"Patient/{gateway.patient}")
    assert (status, patient["name"][0]["family"]) == (200, "Petra")
    for resource_type in SEARCHED:
        assert await gateway.status(tokens, f"{resource_type}?patient={gateway.patient}") == 200, (
            resource_type
        )
    async with gateway.http.get(f"{gateway.fhir}/Patient/{gateway.patient}") as response:
        assert response.status == 401


async def test_the_id_token_and_introspection_name_the_patient(gateway):
    tokens = await gateway.tokens()
    issuer = f"{gateway.url}/smart"
    provider = await get_json(gateway, f"{issuer}/.well-known/openid-configuration")
    keys = KeySet.import_key_set(await get_json(gateway, provider["jwks_uri"]))
    claims = jwt.decode(tokens["id_token"], keys, algorithms=["RS256"]).claims
    user = {"iss": issuer, "sub": gateway.patient, "fhirUser": f"{gateway.fhir}/Patient/{gateway.patient}"}
    assert claims.items() >= {**user, "aud": "diary"}.items()
    assert await gateway.status(tokens, claims["fhirUser"].removeprefix(f"{gateway.fhir}/")) == 200
    _, found = await gateway.oauth("introspect", token=tokens["access_token"])
    assert found.items() >= {**user, "active": True, "patient": gateway.patient, "client_id": "diary"}.items()


async def test_offline_access_lasts_as_long_as_the_patient_chose(gateway):
    first = await gateway.tokens(days=90)
    await gateway.forward(89 * DAY_MS)
    assert await gateway.status(first, f"Patient/{gateway.patient}") == 401
    status, tokens = await gateway.refresh(first)
    assert (status, tokens["patient"], tokens["scope"]) == (200, gateway.patient, first["scope"])
    assert set(await gateway.found(tokens, "Procedure")) == {"suture"}
    assert (await gateway.refresh({"refresh_token": "invalid"}))[0] == 400
    await gateway.forward(DAY_MS)
    assert (await gateway.refresh(tokens))[1]["error"] == "invalid_grant"


async def test_limited_access_grants_only_the_chosen_types(gateway):
    chosen = {"patient/Patient.rs", "patient/Condition.rs", "patient/Observation.rs"}
    tokens = await gateway.tokens(" ".join(chosen))
    assert {one for one in tokens["scope"].split() if one.startswith(("patient/", "offline"))} == chosen
    assert "refresh_token" not in tokens
    for resource_type in SEARCHED:
        expected = 200 if f"patient/{resource_type}.rs" in chosen else 403
        assert await gateway.status(tokens, f"{resource_type}?patient={gateway.patient}") == expected
    _, everything = await gateway.request(tokens, f"Patient/{gateway.patient}/$everything")
    matches = [one["resource"] for one in everything["entry"] if one["search"]["mode"] == "match"]
    assert {one["resourceType"] for one in matches} == {"Patient", "Condition", "Observation"}


async def test_a_patient_narrows_a_resource_scope_to_categories(gateway):
    pulse = (await gateway.found(await gateway.tokens(), "Observation"))["pulse"]
    chosen = {
        "patient/Patient.rs",
        f"patient/Observation.rs?category={CATEGORY}|laboratory",
        f"patient/Condition.rs?category={PROBLEMS}|problem-list-item",
    }
    scope = "launch/patient offline_access patient/Patient.rs patient/Observation.rs patient/Condition.rs"
    tokens = await gateway.tokens(" ".join({*chosen, "offline_access"}), scope)
    assert {one for one in tokens["scope"].split() if one.startswith("patient/")} == chosen
    assert (await gateway.refresh(tokens, scope="patient/Observation.rs"))[1]["error"] == "invalid_scope"
    for current in (tokens, (await gateway.refresh(tokens))[1]):
        assert set(await gateway.found(current, "Observation")) == {"glucose"}
        assert set(await gateway.found(current, "Condition")) == {"asthma"}
        assert await gateway.status(current, f"Observation/{pulse}") in (403, 404)


async def test_an_app_reads_sensitive_records_only_if_the_patient_chooses_to_share_them(gateway):
    """This network has too few custodians to decrypt a sensitive record. The browser test reads one."""
    rpc, patient = gateway.care.rpc, gateway.care.petra.identity
    general, general_guest = await gateway.tokens(), gateway.guest
    both = await gateway.tokens(classes=(GENERAL, HIV))
    await gateway.found(both, "Observation")
    assert set(await gateway.found(general, "Observation")) == {"glucose", "pulse"}
    log = [(one.reader, one.records) for one in await accesses_of(rpc, patient) if one.purpose == "PATRQT"]
    assert sorted(log) == sorted([(general_guest, 6), (gateway.guest, 6), (gateway.guest, 1)])


async def dismiss_guests(care):
    for link in await guests.links(care.patient):
        await guests.dismiss(care.patient, link.guest)


async def revoke_consents(care):
    for granted in await consents_of(care.rpc, care.petra.identity):
        await consent.revoke(care.patient, granted.consent)


async def erase_patient(care):
    await erasure.request(care.patient, "consent-withdrawn")


@pytest.mark.parametrize("end", [dismiss_guests, revoke_consents, erase_patient])
async def test_the_patient_ends_access_although_the_chart_is_cached(gateway, end):
    # The first failed use deletes a grant, so each kind of use gets a grant of its own.
    reading, refreshing, introspected = [await gateway.tokens() for _ in range(3)]
    assert await gateway.found(reading, "Observation")
    await end(gateway.care)
    assert await gateway.status(reading, f"Patient/{gateway.patient}") == 401
    assert (await gateway.refresh(refreshing))[0] == 400
    assert await gateway.oauth("introspect", token=introspected["access_token"]) == (200, {"active": False})


async def test_an_app_with_a_secret_refreshes_until_the_patient_revokes_it(gateway):
    gateway.clients.add(patient_app("server", secret_digest=digest_secret(SECRET)))
    credentials = aiohttp.encode_basic_auth("server", SECRET)

    async def token(data, authorization=credentials):
        headers = {"Authorization": authorization}
        async with gateway.http.post(f"{gateway.url}/smart/token", data=data, headers=headers) as response:
            return response.status, await response.json()

    _, tokens = await token(await gateway.code(client_id="server"))
    refresh = {"grant_type": "refresh_token", "refresh_token": tokens["refresh_token"]}
    assert (await token(refresh, aiohttp.encode_basic_auth("server", "wrong")))[0] == 401
    _, tokens = await token(refresh)
    assert await gateway.status(tokens, f"Patient/{gateway.patient}") == 200
    await dismiss_guests(gateway.care)
    assert (await token({**refresh, "refresh_token": tokens["refresh_token"]}))[0] == 400


async def test_the_app_or_the_institution_revokes_tokens(gateway):
    revoked, removed = await gateway.tokens(), await gateway.tokens()
    assert (await gateway.oauth("revoke", token=revoked["refresh_token"]))[0] == 200
    assert await gateway.status(revoked, f"Patient/{gateway.patient}") == 401
    assert (await gateway.refresh(revoked))[0] == 400
    assert await gateway.status(removed, f"Patient/{gateway.patient}") == 200
    gateway.clients.remove("diary")
    assert await gateway.status(removed, f"Patient/{gateway.patient}") == 401
