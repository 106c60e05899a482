"""What an application gets for a code, a refresh token or a signature; and what it gets for a bad one."""

from __future__ import annotations

import asyncio
import base64
import json

import pytest
from aiohttp import web
from joserfc.jwk import ECKey, OctKey

from consilium.client.operations.records import records
from consilium.gateway.protocols.smart.clients import Client
from consilium.gateway.protocols.smart.grants import ACCESS_S, CODE_S
from consilium.gateway.protocols.smart.server import SERVICE_ACCESS_S
from consilium.gateway.protocols.writes.store import (
    IDENTIFIER,
    OWN_ID,
    Name,
    NamedResource,
    WriteEffects,
    WriteStore,
)
from consilium.gateway.shared.core.requester import sender_of
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import staff
from tests.support.tables import for_each
from tests.unit.gateway.protocols.smart.hospital import BACK, EC, MRN, RSA, proof, serving

pytestmark = pytest.mark.integration


def jwks(*keys):
    return {"keys": [one.as_dict(private=False) for one in keys]}


@pytest.fixture
async def service(north):
    """A service, in whose place `ada` answers."""
    ada = await staff(north.care.north, "ada")
    north.clients.add(
        Client(
            "nightly", "Nightly report", answers=ada.identity.hex(), jwks=jwks(EC, RSA), scope="system/*.rs"
        )
    )
    return ada


def ask(north, **proved):
    return north.token(grant_type="client_credentials", scope="system/*.rs", **proved)


# --- codes ---


@for_each(
    ("changed", "error"),
    [
        ({"code_verifier": "w" * 43}, "invalid_grant"),
        ({"code_verifier": ""}, "invalid_request"),
        ({"redirect_uri": f"{BACK}/other"}, "invalid_grant"),
        ({"redirect_uri": ""}, "invalid_grant"),
        ({"client_id": "other"}, "invalid_grant"),
        ({"client_id": "unknown"}, "invalid_client"),
        ({"code": "unknown"}, "invalid_grant"),
        ({"grant_type": "password"}, "unsupported_grant_type"),
    ],
)
async def test_a_code_is_valid_only_for_the_request_that_it_was_issued_to(north, changed, error) -> None:
    if "other" not in north.clients.all():
        north.clients.add(Client("other", "Another", (BACK,)))
    status, told = await north.exchange(await north.authorize(), **changed)
    assert (status, told["error"]) == (400, error)
    assert told["error_description"]


async def test_a_failed_exchange_invalidates_the_code(north) -> None:
    found = await north.authorize()
    assert (await north.exchange(found, code_verifier="w" * 43))[1]["error"] == "invalid_grant"
    assert (await north.exchange(found))[1]["error"] == "invalid_grant"


async def test_reusing_a_code_revokes_the_tokens_issued_for_it(north) -> None:
    found = await north.authorize()
    _, tokens = await north.exchange(found)
    assert await north.code_of(tokens["access_token"]) == "ok"
    assert (await north.exchange(found))[1]["error"] == "invalid_grant"
    assert await north.code_of(tokens["access_token"]) == "gateway.unauthorised"


async def test_concurrent_exchanges_of_a_code_issue_tokens_once_and_revoke_them(north) -> None:
    found = await north.authorize()
    answers = await asyncio.gather(*(north.exchange(found) for _ in range(4)))
    given = [told for status, told in answers if status == 200]
    assert len(given) == 1
    assert await north.code_of(given[0]["access_token"]) == "gateway.unauthorised"


async def test_a_code_expires_after_a_minute(north) -> None:
    found = await north.authorize()
    north.care.node.clock.wall_ms += CODE_S * 1_000
    assert (await north.exchange(found))[1]["error"] == "invalid_grant"


async def test_an_access_token_expires(north) -> None:
    tokens = await north.login()
    assert "refresh_token" not in tokens
    north.care.node.clock.wall_ms += ACCESS_S * 1_000
    assert await north.code_of(tokens["access_token"]) == "gateway.unauthorised"


async def test_the_tokens_of_a_removed_application_are_rejected(north) -> None:
    tokens = await north.login()
    north.clients.remove("app")
    assert await north.code_of(tokens["access_token"]) == "gateway.unauthorised"


# --- refresh tokens ---


def refresh(north, tokens, **more):
    return north.token(
        grant_type="refresh_token", refresh_token=tokens["refresh_token"], client_id="app", **more
    )


async def test_a_refresh_token_can_be_used_only_once(north) -> None:
    first = await north.login(scope="offline_access user/*.rs")
    assert "online_access" in first["scope"].split()
    status, second = await refresh(north, first)
    assert status == 200
    assert second["refresh_token"] != first["refresh_token"]
    assert await north.code_of(first["access_token"]) == "ok"
    assert await north.code_of(second["refresh_token"]) == "gateway.unauthorised"
    assert (await refresh(north, first))[1]["error"] == "invalid_grant"
    for ended in (first, second):
        assert await north.code_of(ended["access_token"]) == "gateway.unauthorised"
    assert (await refresh(north, second))[1]["error"] == "invalid_grant"


async def test_a_refreshed_token_may_be_narrower_and_never_wider(north) -> None:
    first = await north.login(scope="online_access user/Observation.rs user/Condition.rs")
    assert (await refresh(north, first, scope="user/*.rs"))[1]["error"] == "invalid_scope"
    _, second = await refresh(north, first, scope="user/Condition.rs")
    asker = await north.smart.askers.asker(second["access_token"])
    assert asker.scopes.may("r", "Condition")
    assert not asker.scopes.may("r", "Observation")


# --- services ---


@pytest.mark.parametrize(("key", "alg"), [(EC, "ES384"), (RSA, "RS384")])
async def test_a_backend_service_reads_as_its_responsible_practitioner(north, service, key, alg) -> None:
    status, tokens = await ask(north, **north.assertion("nightly", key, alg))
    assert (status, tokens["expires_in"]) == (200, SERVICE_ACCESS_S)
    assert "refresh_token" not in tokens
    asker = await north.smart.askers.asker(tokens["access_token"])
    assert (asker.session.identity, asker.automated) == (service.identity, True)
    assert asker.scopes.may("s", "Observation")


async def test_a_client_assertion_can_be_used_only_once(north, service) -> None:
    proved = north.assertion("nightly")
    assert (await ask(north, **proved))[0] == 200
    status, told = await ask(north, **proved)
    assert (status, told["error"]) == (400, "invalid_client")
    assert "used before" in told["error_description"]


@for_each(
    "changed",
    [
        {"aud": "https://elsewhere.example/token"},
        {"exp": 1},
        {"exp": 99_999_999_999},
        {"exp": None},
        {"exp": "soon"},
        {"jti": None},
        {"jti": ["a"]},
        {"jti": ""},
        {"iss": "another"},
        {"sub": "another"},
        {"sub": 'an"other'},
        {"sub": 7},
        {"alg": "RS256", "key": RSA},
        {"key": ECKey.generate_key("P-384", auto_kid=True)},
        {"alg": "HS256", "key": OctKey.import_key(json.dumps(EC.as_dict(private=False)))},
        {"alg": "none", "key": OctKey.import_key("unused but long enough for a key")},
    ],
)
async def test_a_client_assertion_with_invalid_claims_is_refused(north, service, changed) -> None:
    status, told = await ask(north, **north.assertion("nightly", **changed))
    assert (status, told["error"]) == (400, "invalid_client")
    assert told["error_description"]


@for_each("assertion", ["", "a", "a.b.c", "é", "e30.e30.", "eyJhbGciOiJub25lIn0.W10.", "." * 9_000])
async def test_a_malformed_client_assertion_is_refused(north, service, assertion) -> None:
    status, told = await ask(north, **proof(assertion))
    assert status == 400
    assert told["error"] in ("invalid_client", "invalid_request")


async def test_keys_are_fetched_from_the_jwks_url_and_can_be_rotated(north) -> None:
    kept, fetched = [EC], []

    async def keys(request):
        fetched.append(request.path)
        return web.json_response(jwks(*kept))

    async with serving([web.get("/jwks", keys)]) as url:
        ada = await staff(north.care.north, "ada")
        north.clients.add(
            Client("robot", "Robot", answers=ada.identity.hex(), jwks_url=f"{url}/jwks", scope="system/*.rs")
        )
        assert (await ask(north, **north.assertion("robot")))[0] == 200
        assert (await ask(north, **north.assertion("robot")))[0] == 200
        assert len(fetched) == 1
        # a key that nobody knows is looked for once within half a minute
        stranger = ECKey.generate_key("P-384", auto_kid=True)
        for _ in range(3):
            assert (await ask(north, **north.assertion("robot", stranger)))[1]["error"] == "invalid_client"
        assert len(fetched) == 1
    north.clients.remove("robot")
    north.clients.add(
        Client("robot", "Robot", answers=ada.identity.hex(), jwks_url=f"{url}/gone", scope="system/*.rs")
    )
    _, told = await ask(north, **north.assertion("robot"))
    assert "/gone" in told["error_description"]


async def test_user_clients_and_backend_services_cannot_use_each_others_grants(north, service) -> None:
    status, told = await north.token(grant_type="client_credentials", client_id="app")
    assert (status, told["error"]) == (400, "invalid_client")
    found = await north.authorize(client_id="nightly")
    assert found.status == 400


# --- who may ask about tokens ---


async def test_only_the_owner_or_a_permitted_client_can_introspect_a_token(north, service) -> None:
    tokens = await north.login(scope="openid fhirUser user/*.rs")
    _, told = await north.post("introspect", token=tokens["access_token"], client_id="app")
    assert (told["active"], told["client_id"], told["scope"]) == (True, "app", tokens["scope"])
    _, told = await north.post("introspect", token=tokens["access_token"], **north.assertion("nightly"))
    assert told == {"active": False}
    _, told = await north.post("introspect", token="unknown", client_id="app")
    assert told == {"active": False}
    north.clients.add(Client("proxy", "Proxy", (BACK,), jwks=jwks(EC), checks=True))
    _, told = await north.post("introspect", token=tokens["access_token"], **north.assertion("proxy"))
    assert told["active"]


@pytest.mark.parametrize("kind", ["access_token", "refresh_token"])
async def test_a_token_type_hint_does_not_change_an_introspection(north, service, kind) -> None:
    token = (await north.login(scope="offline_access user/*.rs"))[kind]
    north.clients.add(Client("proxy", "Proxy", (BACK,), jwks=jwks(EC), checks=True))
    _, expected = await north.post("introspect", token=token, client_id="app")
    assert expected.keys() >= {"exp", "scope"}
    for hint in ("access_token", "refresh_token"):
        _, answer = await north.post("introspect", token=token, token_type_hint=hint, client_id="app")
        assert answer == expected
        proxy = north.assertion("proxy")
        _, answer = await north.post("introspect", token=token, token_type_hint=hint, **proxy)
        assert answer == (expected if kind == "access_token" else {"active": False})


async def test_a_client_cannot_revoke_another_clients_tokens(north, service) -> None:
    tokens = await north.login()
    status, told = await north.post("revoke", token=tokens["access_token"], **north.assertion("nightly"))
    assert (status, told["error"]) == (400, "invalid_grant")
    assert await north.code_of(tokens["access_token"]) == "ok"


@pytest.mark.extended
@pytest.mark.parametrize("name", ["12", f"{MRN}|12", wallet_of("petra").identity.hex()])
async def test_an_ehr_launches_an_application_for_a_patient(north, name) -> None:
    petra = wallet_of("petra")
    await records.enrol(north.care.north, "patient", petra)
    north.clients.add(Client("ehr", "EHR", (BACK,), jwks=jwks(EC), starts=True))
    status, opened = await north.post("launch", app="app", patient=name, **north.assertion("ehr"))
    assert (status, opened["url"].partition("?")[0]) == (200, "http://127.0.0.1/launch")
    tokens = await north.login(scope="launch patient/*.rs", launch=opened["launch"])
    assert tokens["patient"] == petra.identity.hex()
    for data in ({"app": "ehr"}, {"patient": "petra"}, {"patient": f"{MRN}|13"}, {"patient": "00" * 16}):
        given = {"app": "app", "patient": petra.identity.hex(), **data}
        assert (await north.post("launch", **given, **north.assertion("ehr")))[1][
            "error"
        ] == "invalid_request"


async def test_token_requests_are_rate_limited(north) -> None:
    answers = [await north.token(grant_type="refresh_token", client_id="app") for _ in range(301)]
    assert answers[0][0] == 400
    assert (answers[-1][0], answers[-1][1]["error"]) == (429, "temporarily_unavailable")
    assert (await north.token(grant_type="refresh_token", client_id="other"))[0] == 400


async def test_a_narrower_refresh_keeps_the_purpose_and_the_refresh_token(north) -> None:
    north.clients.remove("app")
    north.clients.add(Client("app", "Billing", (BACK,), purposes=("TREAT", "HPAYMT")))
    first = await north.login(scope="online_access user/*.rs purpose_of_use=HPAYMT")
    assert (await refresh(north, first, scope="user/*.rs purpose_of_use=TREAT"))[1][
        "error"
    ] == "invalid_scope"
    _, second = await refresh(north, first, scope="user/Claim.read")
    assert second["scope"] == "online_access user/Claim.read purpose_of_use=HPAYMT"
    assert (await refresh(north, second))[1]["scope"] == first["scope"]


async def test_a_jwks_served_with_cache_control_no_store_is_not_cached(north) -> None:
    published = [EC]

    async def keys(request):
        return web.json_response(jwks(*published), headers={"Cache-Control": "no-store"})

    async with serving([web.get("/jwks", keys)]) as url:
        ada = await staff(north.care.north, "ada")
        north.clients.add(
            Client("robot", "Robot", answers=ada.identity.hex(), jwks_url=f"{url}/jwks", scope="system/*.rs")
        )
        assert (await ask(north, **north.assertion("robot")))[0] == 200
        published[:] = [RSA]
        assert (await ask(north, **north.assertion("robot")))[1]["error"] == "invalid_client"


async def test_oauth_requests_from_clients_of_release_ef180154_get_the_same_responses_as_before(
    north, service
) -> None:
    placeholder = "Basic " + base64.b64encode(b"app:unused").decode()
    found = await north.authorize(scope="online_access user/*.read")
    status, tokens = await north.exchange(found, authorization=placeholder)
    assert status == 200
    # That release reported this scope in v2 syntax, so a client may have stored it that way.
    given = {"refresh_token": tokens["refresh_token"], "scope": "offline_access user/*.rs"}
    assert (await north.token(grant_type="refresh_token", client_id="app", **given))[0] == 200
    for path in ("introspect", "revoke", "launch"):
        status, error = await north.post(path, token="any", client_id="nightly")
        assert (status, error["error"]) == (400, "invalid_client")
    assert (await north.post("introspect", "Bearer old", token="any", **north.assertion("nightly")))[0] == 200


async def test_an_ehr_names_an_encounter_by_its_own_id_or_an_identifier(north) -> None:
    await north.care.admit_petra()
    north.clients.add(Client("ehr", "EHR", (BACK,), jwks={"keys": [EC.as_dict(private=False)]}, starts=True))
    petra, visit = north.care.petra.identity, "ab" * 16
    names = [
        NamedResource(Name("Encounter", form, text), sender_of(client), patient, visit)
        for form, text, client, patient in (
            (OWN_ID, "V-17", "ehr", petra),
            (IDENTIFIER, "urn:visits|17", "interface", petra),
            (OWN_ID, "other-sender", "interface", petra),
            (OWN_ID, "other-patient", "ehr", b"B" * 16),
        )
    ]
    WriteStore(north.database).save([WriteEffects(names=names)])

    def launch(encounter):
        return north.post("launch", app="app", patient="12", encounter=encounter, **north.assertion("ehr"))

    for encounter in ("V-17", "Encounter/V-17", "urn:visits|17", visit):
        tokens = await north.login(scope="launch patient/*.rs", launch=(await launch(encounter))[1]["launch"])
        assert tokens["encounter"] == visit
    for encounter in ("other-sender", "other-patient", "17", ""):
        status, error = await launch(encounter)
        assert (status, error["error"]) == (400, "invalid_request")
