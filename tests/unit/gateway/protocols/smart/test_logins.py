"""A person logs in at the hospital, and the ledger names them; what is wrong on the way is said to whom it concerns."""

from __future__ import annotations

import asyncio
import time

import pytest
from joserfc import jwt
from joserfc.jwk import KeySet, OctKey, OKPKey, RSAKey

from consilium.client.operations.charts import access
from consilium.client.operations.identity import sessions
from consilium.client.operations.records import records
from consilium.contracts.people import identity
from consilium.gateway.protocols.smart import keysets
from consilium.gateway.protocols.smart.logins import LOGIN_S
from consilium.gateway.protocols.smart.provider import AuthenticatedUser
from consilium.gateway.protocols.smart.session_keys import SHIFT_MS
from consilium.gateway.protocols.smart.store import Store
from consilium.ledger.errors import Refused
from consilium.testkit.memory.chain import wallet_of
from tests.support.tables import for_each
from tests.unit.gateway.protocols.smart.hospital import BACK, RSA, back, hospital, signed

pytestmark = pytest.mark.integration


async def test_a_login_maps_to_a_practitioner_on_the_ledger(north) -> None:
    tokens = await north.login()
    asker = await north.smart.askers.asker(tokens["access_token"])
    known = await north.care.north.identity_of(asker.session.identity)
    assert (known.kind, known.sponsor) == ("practitioner", north.care.north.identity)
    assert (asker.purpose, asker.patient, asker.automated) == ("TREAT", None, False)
    assert asker.scopes.may("r", "Observation")
    assert not asker.scopes.may("c", "Observation")
    asked = await access.request(asker.session, asker.purpose, record_ids=[bytes(16)])
    assert asked.decision.reader == asker.session.identity


@pytest.mark.extended
async def test_repeated_logins_reuse_the_practitioner_and_the_session_key(north) -> None:
    tokens = [await north.login() for _ in range(10)]  # the ledger has room for eight sessions
    askers = [await north.smart.askers.asker(one["access_token"]) for one in tokens]
    assert len({id(one.session) for one in askers}) == 1
    north.provider.subject = "alan"
    other = await north.smart.askers.asker((await north.login())["access_token"])
    assert other.session.identity != askers[0].session.identity


async def test_logging_out_of_the_last_application_revokes_the_session_key(north) -> None:
    first, second = await north.login(), await north.login()
    key = (await north.smart.askers.asker(first["access_token"])).session.wallet.signing.public

    async def is_over() -> bool:
        entry = await north.care.north.state(identity.KEYS, key)
        return entry.revoked_ms is not None

    assert await north.post("revoke", token=first["access_token"], client_id="app") == (200, {})
    assert await north.code_of(first["access_token"]) == "gateway.unauthorised"
    assert await north.code_of(second["access_token"]) == "ok"
    assert not await is_over()
    await north.post("revoke", token=second["access_token"], client_id="app")
    await north.care.tick()
    assert await is_over()


def left(north, **changed):
    now_s = int(time.time())
    claims = {"iss": north.provider.issuer, "aud": "consilium", "sub": "grace", "iat": now_s, "jti": "j-1"}
    claims["events"] = {"http://schemas.openid.net/event/backchannel-logout": {}}
    return north.post("logout", logout_token=signed({**claims, **changed}, RSA, "RS256"))


async def test_a_back_channel_logout_ends_the_users_access(north) -> None:
    north.provider.claims = {"sid": "ward-3"}
    there = await north.login()
    north.provider.claims = {"sid": "ward-4"}
    here = await north.login()
    north.provider.subject = "alan"
    other = await north.login()
    assert (await left(north, sid="ward-3"))[0] == 200
    assert await north.code_of(there["access_token"]) == "gateway.unauthorised"
    assert await north.code_of(here["access_token"]) == "ok"
    assert (await left(north, jti="j-2"))[0] == 200
    assert await north.code_of(here["access_token"]) == "gateway.unauthorised"
    assert await north.code_of(other["access_token"]) == "ok"


@for_each(
    "changed",
    [
        {"events": {}},
        {"nonce": "n"},
        {"sub": None},
        {"aud": "another"},
        {"iat": 1},
        {"iat": "now"},
        {"jti": None},
        {"iss": "https://elsewhere.example"},
    ],
)
async def test_an_invalid_logout_token_is_rejected_and_revokes_nothing(north, changed) -> None:
    tokens = await north.login()
    status, told = await left(north, **changed)
    assert (status, told["error"]) == (400, "invalid_request")
    assert await north.code_of(tokens["access_token"]) == "ok"


async def test_an_application_learns_who_logged_in(north) -> None:
    tokens = await north.login(scope="openid fhirUser user/*.rs", nonce="n-1")
    async with north.http.get(f"{north.url}/smart/keys") as answer:
        keys = KeySet.import_key_set(await answer.json())
    claims = jwt.decode(tokens["id_token"], keys, algorithms=["RS256"]).claims
    practitioner = (await north.smart.askers.asker(tokens["access_token"])).session.identity.hex()
    assert claims["fhirUser"] == f"{north.fhir}/Practitioner/{practitioner}"
    assert (claims["iss"], claims["aud"], claims["nonce"]) == (f"{north.url}/smart", "app", "n-1")


async def test_a_standalone_launch_prompts_for_a_patient(north) -> None:
    petra = wallet_of("petra")
    await records.enrol(north.care.north, "patient", petra)
    await north.care.tick()
    asked = await north.authorize(scope="launch/patient patient/*.rs")
    assert "A growth chart opens the chart of one patient" in asked.page

    async def choose(patient: str):
        choice = asked.page.partition('name="choice" value="')[2].partition('"')[0]
        data = {"choice": choice, "patient": patient}
        async with north.http.post(f"{north.url}/smart/patient", data=data, allow_redirects=False) as answer:
            return answer.headers.get("Location"), await answer.text()

    _, asked.page = await choose("00" * 16)
    assert "No patient has this number" in asked.page
    _, asked.page = await choose("<script>")
    assert "<script>" not in asked.page
    location, _ = await choose(" 12")
    found = back(location, asked.verifier)
    _, tokens = await north.exchange(found)
    assert tokens["patient"] == petra.identity.hex()
    assert (await north.smart.askers.asker(tokens["access_token"])).patient == petra.identity


@for_each(
    ("changed", "error", "told"),
    [
        ({"code_challenge": None}, "invalid_request", "S256"),
        ({"code_challenge_method": "plain"}, "invalid_request", "S256"),
        ({"aud": "https://elsewhere.example/fhir"}, "invalid_request", "expected http"),
        ({"aud": None}, "invalid_request", "aud is missing"),
        ({"response_type": "token"}, "unsupported_response_type", "token"),
        ({"scope": "patient/Observation.rs?date=1999"}, "invalid_scope", "patient/Observation.rs?date=1999"),
        ({"scope": "user/Observation.sr"}, "invalid_scope", "user/Observation.sr"),
        ({"request": "e30.e30."}, "request_not_supported", "request"),
        ({"request_uri": "urn:example:1"}, "request_uri_not_supported", "request_uri"),
        ({"response_mode": "fragment"}, "invalid_request", "response_mode fragment"),
        ({"prompt": "none"}, "login_required", "prompt=none"),
        ({"scope": "system/*.rs"}, "invalid_scope", "system/*.rs"),
        ({"scope": "user/*.rs purpose_of_use=HRESCH"}, "invalid_scope", "HRESCH"),
        ({"launch": "unknown"}, "invalid_request", "launch"),
    ],
)
async def test_authorisation_errors_are_returned_to_the_application(north, changed, error, told) -> None:
    found = await north.authorize(**changed)
    assert (found.error, found.state) == (error, "s-1")
    assert told in found.error_description


@for_each(
    "changed",
    [
        {"redirect_uri": "https://elsewhere.example/back"},
        {"redirect_uri": f"{BACK}/"},
        {"redirect_uri": f'{BACK}"'},
        {"redirect_uri": f"{BACK}é"},
        {"client_id": "unknown"},
        {"client_id": None},
        {"redirect_uri": "https://elsewhere.example/back", "response_type": "token"},
    ],
)
async def test_the_browser_is_never_redirected_to_an_unregistered_uri(north, changed) -> None:
    found = await north.authorize(**changed)
    assert found.status == 400
    assert "You could not be logged in" in found.page


async def test_the_same_parameter_twice_is_refused(north) -> None:
    found = await north.follow(f"{north.url}/smart/authorize?client_id=app&client_id=other")
    assert found.status == 400


@for_each(
    "changed",
    [
        {"claims": {"nonce": "another"}},
        {"claims": {"iss": "https://elsewhere.example"}},
        {"claims": {"aud": "another"}},
        {"claims": {"exp": 1}},
        {"claims": {"sub": None}},
        {"alg": "none", "key": None},
        {"alg": "HS256", "key": OctKey.import_key("a secret that is long enough to be one")},
        {"key": RSAKey.generate_key(2048)},
    ],
)
async def test_an_invalid_id_token_denies_the_login(north, monkeypatch, changed) -> None:
    for name, value in changed.items():
        monkeypatch.setattr(north.provider, name, value)
    found = await north.authorize()
    assert (found.error, found.code) == ("access_denied", None)
    assert "id token" in found.error_description


async def test_a_login_belongs_to_the_browser_that_began_it(north) -> None:
    verifier = "v" * 43
    data = {"client_id": "app", "redirect_uri": BACK, "response_type": "code", "scope": "user/*.rs"}
    data |= {"aud": north.fhir, "code_challenge": verifier, "code_challenge_method": "S256"}
    async with north.http.get(f"{north.url}/smart/authorize", params=data, allow_redirects=False) as answer:
        to_login = answer.headers["Location"]
    async with north.http.get(to_login, allow_redirects=False) as answer:
        returning = answer.headers["Location"]
    north.http.cookie_jar.clear()
    found = await north.follow(returning)
    assert "This login was started in another browser" in found.page


async def test_a_pending_login_expires_after_minutes(north) -> None:
    data = {"client_id": "app", "redirect_uri": BACK, "response_type": "code", "scope": "user/*.rs"}
    data |= {"aud": north.fhir, "code_challenge": "v" * 43, "code_challenge_method": "S256"}
    async with north.http.get(f"{north.url}/smart/authorize", params=data, allow_redirects=False) as answer:
        to_login = answer.headers["Location"]
    north.care.node.clock.wall_ms += LOGIN_S * 1_000
    found = await north.follow(to_login)
    assert "unknown, or has taken more than 10 minutes" in found.page


async def test_an_unknown_user_is_enrolled_only_if_enrolment_is_enabled(database) -> None:
    async with hospital(database, enrols_staff=False) as north:
        found = await north.authorize()
        assert found.error == "access_denied"
        assert "consilium gateway staff add" in found.error_description


async def test_two_concurrent_first_logins_enrol_the_user_once(north) -> None:
    found = await asyncio.gather(*(north.smart.staff.find("ada", "Ada") for _ in range(3)))
    assert len({one.practitioner for one in found}) == 1
    assert north.named == [(found[0].practitioner, "Ada")]


async def test_a_session_ends_after_half_a_day(north) -> None:
    tokens = await north.login(scope="online_access user/*.rs")
    await north.forward(SHIFT_MS / 1_000)
    assert await north.code_of(tokens["access_token"]) == "gateway.unauthorised"
    status, told = await north.token(
        grant_type="refresh_token", refresh_token=tokens["refresh_token"], client_id="app"
    )
    assert (status, told["error"]) == (400, "invalid_grant")


async def test_a_login_after_the_session_key_was_revoked_creates_a_new_key(north) -> None:
    before = (await north.smart.askers.asker((await north.login())["access_token"])).session
    await sessions.end(north.care.north, before.identity, before.wallet.signing.public)
    await north.care.tick()
    after = (await north.smart.askers.asker((await north.login())["access_token"])).session
    assert after.identity == before.identity
    assert after.wallet.signing.public != before.wallet.signing.public


async def test_a_restart_logs_nobody_out(database) -> None:
    async with hospital(database) as north:
        tokens = await north.login()
        before = await north.smart.askers.asker(tokens["access_token"])
        async with north.again() as smart:
            after = await smart.askers.asker(tokens["access_token"])
            assert after.session.identity == before.session.identity
            assert after.session.wallet.signing.public == before.session.wallet.signing.public


async def test_the_demo_login_needs_no_password_and_works_only_on_loopback(database) -> None:
    async with hospital(database, demo=True) as north:
        await north.smart.staff.find("grace", "Grace")
        asked = await north.authorize()
        assert "it asks for no password" in asked.page
        state = asked.page.partition('name="state" value="')[2].partition('"')[0]
        found = await north.follow(
            f"{north.url}/smart/callback", {"state": state, "subject": "grace"}, asked.verifier
        )
        assert (await north.exchange(found))[0] == 200
        async with north.http.get(f"{north.url}/smart/demo", headers={"Host": "elsewhere.example"}) as answer:
            assert "elsewhere.example is not a loopback address" in await answer.text()


async def test_user_info_must_describe_the_same_user_with_a_verified_claim(database) -> None:
    async with hospital(database, person_claim="email") as north:
        valid = {"sub": "grace", "email": "grace@north.example"}
        for changed, reason in (
            ({"sub": "mallory"}, "different users"),
            ({"email": None}, "the claim email"),
            ({"email_verified": False}, "not verified"),
            ({"email_verified": "false"}, "not verified"),
        ):
            north.provider.user_info = valid | changed
            found = await north.authorize()
            assert found.error == "access_denied"
            assert reason in found.error_description
        north.provider.user_info = valid
        tokens = await north.login()
        assert (await north.smart.askers.token_record(tokens["access_token"])).grant.subject == valid["email"]


async def test_an_id_token_with_an_unverified_address_is_refused(database) -> None:
    async with hospital(database, person_claim="email") as north:
        for is_verified in (False, "false"):
            north.provider.claims = {"email": "grace@north.example", "email_verified": is_verified}
            assert "not verified" in (await north.authorize()).error_description
        for more in ({}, {"email_verified": True}, {"email_verified": "true"}):
            north.provider.claims = {"email": "grace@north.example", **more}
            north.provider.user_info = {"sub": "grace"}
            assert "access_token" in await north.login()


async def test_a_login_name_belongs_to_the_first_account_that_used_it(database) -> None:
    async with hospital(database, person_claim="email") as north:
        store = Store(database, north.care.node.clock.now_ms)

        async def log_in(subject, email):
            north.provider.subject, north.provider.claims = subject, {"email": email}
            response = await north.authorize()
            if response.error:
                return response.error_description
            _, tokens = await north.exchange(response)
            return (await north.smart.askers.asker(tokens["access_token"])).session.identity

        grace = await log_in("1", "grace@north.example")
        assert "another account has logged in" in await log_in("2", "grace@north.example")
        assert await log_in("1", "hopper@north.example") == grace
        await north.smart.staff.find("alan@north.example", "Alan")
        assert "as another practitioner" in await log_in("1", "alan@north.example")
        # Repeating `staff add` does not open the name to other accounts.
        store.put_person(store.person("grace@north.example"))
        assert "another account has logged in" in await log_in("2", "grace@north.example")
        store.release_account("grace@north.example")
        assert await log_in("2", "grace@north.example") == grace
        with pytest.raises(Refused, match="another account has logged in"):
            await north.smart.staff.log_in(
                AuthenticatedUser("grace@north.example", "", "2", issuer="https://elsewhere.example")
            )


async def test_every_kind_of_valid_signature_logs_in(database, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(keysets, "REFRESH_MIN_S", 0)
    secret = tmp_path / "login.secret"
    secret.write_text("a client secret that is long enough to sign")
    secret.chmod(0o600)
    edwards = OKPKey.generate_key("Ed25519", auto_kid=True)
    async with hospital(database, client_secret=str(secret), person_claim="email") as north:
        north.provider.user_info = signed({"sub": "grace", "email": "grace@north.example"}, RSA, "RS256")
        assert "access_token" in await north.login()
        north.provider.more_keys = [{"kty": "EC", "crv": "BP-256"}] * 20 + [edwards.as_dict(private=False)]
        for algorithm, key in (("Ed25519", edwards), ("HS256", OctKey.import_key(secret.read_text()))):
            north.provider.alg, north.provider.key = algorithm, key
            assert "access_token" in await north.login()
        north.provider.key = OctKey.import_key("another secret that is long enough to sign")
        assert "id token" in (await north.authorize()).error_description
        north.provider.alg, north.provider.key = "RS256", RSA
        claims = {"sub": "grace", "email": "grace@north.example", "aud": "another"}
        north.provider.user_info = signed(claims, RSA, "RS256")
        assert "UserInfo response is invalid" in (await north.authorize()).error_description


async def test_the_provider_decides_when_the_user_last_authenticated(north) -> None:
    async def claims(**asked):
        return jwt.decode((await north.login(scope="openid", **asked))["id_token"], RSA).claims

    assert "auth_time" not in await claims()
    assert (await north.authorize(max_age="0")).error == "access_denied"
    assert (await north.authorize(max_age="soon")).error == "invalid_request"
    north.provider.claims = {"auth_time": 1_000}
    assert (await claims())["auth_time"] == 1_000
    north.provider.claims = {"auth_time": (now_s := int(time.time()))}
    assert (await claims(prompt="consent login", max_age="0"))["auth_time"] == now_s
    forwarded = north.provider.last_request
    assert (forwarded["prompt"], forwarded["max_age"]) == ("login", "0")


async def test_a_user_who_is_removed_during_the_login_receives_no_token(north) -> None:
    found = await north.authorize()
    assert Store(north.database, north.care.node.clock.now_ms).forget_person("grace")
    status, error = await north.exchange(found)
    assert (status, error["error"]) == (400, "invalid_grant")


async def test_an_application_may_omit_its_registered_redirect_uri(north):
    found = await north.authorize(scope="openid user/*.rs", redirect_uri=None)
    status, tokens = await north.exchange(found)
    assert (status, "id_token" in tokens) == (200, True)


async def test_an_id_token_hint_admits_only_the_user_whom_it_names(north):
    hint = (await north.login(scope="openid user/*.rs"))["id_token"]
    assert "id_token" in await north.login(scope="openid user/*.rs", id_token_hint=hint)
    north.provider.subject = "alan"
    assert (await north.authorize(scope="openid user/*.rs", id_token_hint=hint)).error == "login_required"
