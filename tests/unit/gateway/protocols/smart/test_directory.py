"""The identity provider's groups give roles, and the gateway ends the logins that the provider no longer accepts."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from consilium.client.wallet import Wallet
from consilium.config.sections.gateway import LoginSection
from consilium.contracts.people.sessions import SESSIONS, session_digest
from consilium.gateway.protocols.applications.roles import StaffRoles
from consilium.gateway.protocols.bulk.wiring import Hospital
from consilium.gateway.protocols.smart import wiring
from consilium.gateway.protocols.smart.browser_sessions import BrowserSessions, SessionKeyRequest
from consilium.gateway.protocols.smart.clients import PORTAL, Client
from consilium.gateway.protocols.smart.schema import LOGIN_CHECKS
from consilium.gateway.shared.state import rows
from consilium.runtime.jobs import JobProgress
from tests.support.jobs import failed_codes
from tests.unit.gateway.protocols.smart.directory_fixtures import GROUP_ROLES, ONLINE, with_directory
from tests.unit.gateway.protocols.smart.hospital import BACK

pytestmark = [pytest.mark.integration, pytest.mark.extended]


@pytest.fixture(autouse=True)
def no_background_checks(monkeypatch):
    monkeypatch.setattr(wiring, "SWEEP_INTERVAL_S", 3_600)


@pytest.fixture
async def north(database):
    async with with_directory(database) as north:
        yield north


async def check_logins(smart):
    for job in smart.jobs:
        if job.name != "logins.expiry":
            await job.run_once()


async def check_after(north, seconds):
    await north.forward(seconds)
    await check_logins(north.smart)


def roles_of(north):
    (person,) = north.smart.staff.people()
    return StaffRoles(north.database).assignment(person.practitioner).roles


async def test_groups_give_roles_at_each_login_and_each_check(north):
    tokens = await north.login()
    assert roles_of(north) == ("prescription.pharmacist",)
    north.provider.claims = {"groups": "cn=billing,dc=example"}
    await check_after(north, 151)
    assert roles_of(north) == ("claims.billing-clerk",)
    assert await north.code_of(tokens["access_token"]) == "ok"
    north.provider.claims, north.provider.user_info = {}, {"sub": "grace", "groups": ["doctors"]}
    await north.login()
    assert roles_of(north) == ()


async def test_a_token_that_only_points_to_its_groups_is_refused_with_the_cause(north):
    north.provider.claims = {"_claim_names": {"groups": "src1"}}
    response = await north.authorize()
    assert "beyond 200 groups" in response.error_description


async def test_a_user_without_a_mapped_group_is_not_even_enrolled(north):
    for groups in (["choir"], [], None, [7], ["other/pharmacy"]):
        north.provider.claims = {"groups": groups}
        response = await north.authorize()
        assert response.error == "access_denied"
        assert "group" in response.error_description
    assert north.smart.staff.people() == []


@pytest.mark.parametrize("logs_in_again", [False, True])
async def test_a_user_who_leaves_the_last_group_loses_logins_and_roles(north, logs_in_again):
    tokens = await north.login()
    north.provider.claims = {}
    if logs_in_again:
        assert (await north.authorize()).error == "access_denied"
    else:
        await check_after(north, 151)
    assert await north.code_of(tokens["access_token"]) == "gateway.unauthorised"
    assert roles_of(north) == ()


async def test_a_disabled_user_loses_refreshed_tokens_and_both_session_keys(north):
    institution = north.care.north
    tokens = await north.login(scope=ONLINE)
    _, portal_tokens = await north.exchange(await north.authorize(client_id=PORTAL), client_id=PORTAL)
    grant = (await north.smart.at_portal.token_record(portal_tokens["access_token"])).grant
    browser_key, browser_sessions = (
        Wallet.create("screen").signing,
        BrowserSessions(institution, north.database, ()),
    )
    digest = session_digest(
        chain_id=institution.chain_id,
        institution=institution.identity,
        practitioner=grant.practitioner,
        key=browser_key.public,
        not_after=grant.until_ms,
    )
    await browser_sessions.begin(
        grant, SessionKeyRequest(browser_key.public.hex(), grant.until_ms, browser_key.sign(digest).hex())
    )
    await check_after(north, 151)
    assert len((await institution.state(SESSIONS, grant.practitioner)).keys) == 2

    north.provider.refresh_tokens.clear()
    _, tokens = await north.token(
        grant_type="refresh_token", refresh_token=tokens["refresh_token"], client_id="app"
    )
    await check_after(north, 151)
    await browser_sessions.sweep()
    for access_token in (tokens["access_token"], portal_tokens["access_token"]):
        assert await north.code_of(access_token) == "gateway.unauthorised"
    status, _ = await north.token(
        grant_type="refresh_token", refresh_token=tokens["refresh_token"], client_id="app"
    )
    assert status == 400
    session_list = await institution.state(SESSIONS, grant.practitioner)
    assert session_list is None or not session_list.keys
    with north.database.read() as transaction:
        assert rows.count(transaction, LOGIN_CHECKS) == 0


@asynccontextmanager
async def running_checks(north):
    """Run the checks in the background, as a gateway does."""
    (job,) = (job for job in north.smart.jobs if job.name == "logins.checks")
    task = asyncio.create_task(job.run(JobProgress(job.name)))
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])


async def idle_login(north):
    tokens = await north.login(scope=ONLINE)
    for _ in range(4):
        await check_after(north, 151)
    assert north.provider.refresh_count == 1
    return tokens


async def test_an_idle_login_is_checked_only_at_its_next_use(north):
    tokens = await idle_login(north)
    async with running_checks(north):
        assert await north.code_of(tokens["access_token"]) == "ok"
    assert north.provider.refresh_count == 2
    assert await north.code_of(tokens["access_token"]) == "ok"
    await check_after(north, 151)
    assert north.provider.refresh_count == 3


async def test_no_request_of_an_idle_login_passes_before_the_provider_has_refused_it(north):
    tokens = await idle_login(north)
    north.provider.refresh_tokens.clear()
    async with running_checks(north):
        (status, _), *codes = await asyncio.gather(
            north.token(grant_type="refresh_token", refresh_token=tokens["refresh_token"], client_id="app"),
            *(north.code_of(tokens["access_token"]) for _ in range(3)),
        )
    assert (status, codes) == (400, ["gateway.unauthorised"] * 3)


async def test_an_idle_login_continues_during_an_outage_of_the_provider(north):
    tokens = await idle_login(north)
    north.provider.failure = (503, "unavailable")
    async with running_checks(north):
        assert await north.code_of(tokens["access_token"]) == "ok"
    north.provider.failure = (400, "invalid_grant")
    await check_after(north, 61)
    assert await north.code_of(tokens["access_token"]) == "gateway.unauthorised"


async def test_a_long_idle_login_waits_for_the_end_of_the_providers_outage(north):
    tokens = await idle_login(north)
    await north.forward(31 * 60)
    refresh = {"grant_type": "refresh_token", "refresh_token": tokens["refresh_token"], "client_id": "app"}
    north.provider.failure = (503, "unavailable")
    async with running_checks(north):
        assert (await north.token(**refresh))[0] == 503
    north.provider.failure = None
    await check_after(north, 61)
    assert (await north.token(**refresh))[0] == 200


async def test_an_idle_portal_login_is_still_checked(north):
    await north.exchange(await north.authorize(client_id=PORTAL), client_id=PORTAL)
    for _ in range(3):
        await check_after(north, 151)
    assert north.provider.refresh_count == 3


async def test_a_login_survives_an_outage_and_is_checked_again_within_a_minute(north):
    tokens = await north.login()
    await north.forward(100)
    for north.provider.failure in (
        (503, "invalid_grant"),
        (401, "invalid_client"),
        (429, "slow_down"),
        (200, ""),
    ):
        await check_after(north, 61)
        assert failed_codes(north.database) == ["smart.unreachable"]
        assert await north.code_of(tokens["access_token"]) == "ok"
    assert roles_of(north) == ("prescription.pharmacist",)
    north.provider.failure = (400, "invalid_grant")
    await check_after(north, 61)
    assert await north.code_of(tokens["access_token"]) == "gateway.unauthorised"


async def test_a_rotated_token_is_kept_although_the_rest_of_the_check_fails(north):
    tokens = await north.login()
    north.provider.claims = {"sub": "mallory", "groups": ["cn=billing,dc=example"]}
    await check_after(north, 151)
    assert failed_codes(north.database) == ["smart.login_failed"]
    assert roles_of(north) == ("prescription.pharmacist",)
    north.provider.claims = {"groups": ["pharmacy"]}
    await check_after(north, 61)
    assert await north.code_of(tokens["access_token"]) == "ok"


async def test_offline_access_asks_the_provider_for_a_token_that_outlasts_its_session(north):
    north.clients.add(Client("diary", "A diary", (BACK,), offline=True))
    await north.authorize(client_id="diary", scope="user/*.rs offline_access")
    assert "offline_access" in north.provider.last_request["scope"].split()
    await north.login(scope=ONLINE)
    assert "offline_access" not in north.provider.last_request["scope"].split()


async def test_a_provider_without_refresh_tokens_is_refused_with_the_remedy(north):
    north.provider.issues_refresh_tokens = False
    assert "extra_scopes" in (await north.authorize()).error_description


def second_gateway(north):
    settings = LoginSection(issuer=north.provider.issuer, check_with_provider=True, group_roles=GROUP_ROLES)
    return wiring.open_smart_server(
        settings,
        north.care.north,
        Hospital(north.database),
        StaffRoles(north.database, GROUP_ROLES),
        fhir=north.fhir,
        host="127.0.0.1",
    )


async def test_two_gateways_redeem_each_token_once(north):
    tokens = await north.login()
    async with second_gateway(north) as other:
        await north.forward(151)
        await asyncio.gather(check_logins(other), check_logins(north.smart))
    assert north.provider.refresh_count == 1
    assert await north.code_of(tokens["access_token"]) == "ok"


async def test_without_the_setting_nothing_is_checked_and_turning_it_on_ends_those_logins(database):
    async with with_directory(database, check_with_provider=False) as north:
        tokens = await north.login()
        await check_after(north, 600)
        assert (north.provider.refresh_count, await north.code_of(tokens["access_token"])) == (0, "ok")
        async with second_gateway(north) as other:
            await check_logins(other)
        assert await north.code_of(tokens["access_token"]) == "gateway.unauthorised"
