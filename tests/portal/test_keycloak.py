"""Staff log in to the portal at a real Keycloak, which decides who works at the hospital.

One test covers the whole story, because Keycloak takes up to a minute to start.
"""

import asyncio
import secrets
from urllib.parse import parse_qs, urlsplit

import pytest
from authlib.oauth2.rfc7636 import create_s256_code_challenge

from consilium.cli.gateway.database import database_of
from consilium.contracts.people.sessions import SESSIONS
from consilium.gateway.protocols.applications.roles import StaffRoles
from consilium.gateway.protocols.smart.schema import LOGIN_CHECKS
from consilium.gateway.protocols.smart.store import Store
from consilium.runtime.clock import wall_ms
from consilium.runtime.files import write_atomically
from consilium.runtime.retry import Retry
from tests.cluster.endpoint import gateway_command
from tests.conformance.tools import missing_java
from tests.portal.at_work import endpoint_with, lock
from tests.support.servers.keycloak import CLIENT_SECRET, PASSWORD, running_keycloak

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.extended,
    pytest.mark.timeout(900),
    pytest.mark.skipif(bool(missing_java()), reason=missing_java()),
]


async def enter_credentials(page, username):
    await page.locator("#username").fill(username)
    await page.locator("#password").fill(PASSWORD)
    await page.locator("#kc-login").click()


async def wait_for_workplace(visitor, username):
    await visitor.page.locator("cs-place").wait_for()
    await visitor.loaded()
    await visitor.page.get_by_text(f"Dr {username.title()}").first.wait_for()


async def request_tokens(endpoint, **form):
    url = endpoint.url.replace("/fhir", "/smart/token")
    async with endpoint.http.post(url, data={"client_id": "diary", **form}) as response:
        return await response.json()


async def log_in_to_app(visitor, endpoint, username):
    """Log in to a SMART app with offline access in a new browser, and return its tokens or its error."""
    context = await visitor.page.context.browser.new_context()
    page, verifier = await context.new_page(), secrets.token_urlsafe(48)
    redirect_uri = endpoint.url.replace("/fhir", "/health")
    await page.goto(
        f"{endpoint.url.replace('/fhir', '/smart/authorize')}?response_type=code&client_id=diary&state=s"
        f"&aud={endpoint.url}&redirect_uri={redirect_uri}&scope=user/*.rs+offline_access"
        f"&code_challenge={create_s256_code_challenge(verifier)}&code_challenge_method=S256"
    )
    async with page.expect_request(lambda request: request.url.startswith(redirect_uri)) as redirect:
        await enter_credentials(page, username)
    parameters = {
        name: values[0] for name, values in parse_qs(urlsplit((await redirect.value).url).query).items()
    }
    await context.close()
    if "code" not in parameters:
        return parameters
    return await request_tokens(
        endpoint,
        grant_type="authorization_code",
        code=parameters["code"],
        code_verifier=verifier,
        redirect_uri=redirect_uri,
    )


async def check_logins_now(database):
    """Make every check due instead of waiting for minutes, and wait until the gateway has finished them."""

    def are_finished():
        with database.read() as transaction:
            due_times_ms = [row.due_ms for row in transaction.execute(LOGIN_CHECKS.select())]
        return all(due_ms > wall_ms() + 90_000 for due_ms in due_times_ms)

    with database.write() as transaction:
        transaction.execute(LOGIN_CHECKS.update().values(due_ms=0))
    assert await Retry(first_s=0.5, attempts=120).poll(lambda: asyncio.to_thread(are_finished))


async def test_keycloak_decides_who_works_at_the_hospital(one_node, visitor, tmp_path):
    folder, page = one_node.nodes[0].path, visitor.page
    write_atomically(tmp_path / "login.secret", CLIENT_SECRET.encode(), 0o600)
    async with running_keycloak(tmp_path) as keycloak:
        groups = {
            name: await keycloak.call("POST", "/staff/groups", {"name": name})
            for name in ("wards", "billing", "choir")
        }
        await keycloak.add_user("ito", "/wards")
        await keycloak.add_user("singer", "/choir")
        roy_path = f"/staff/users/{await keycloak.add_user('roy', '/wards')}"
        login = {
            "issuer": keycloak.issuer,
            "client_secret": str(tmp_path / "login.secret"),
            "person_claim": "preferred_username",
            "enrols_staff": "true",
            "group_roles": "wards=clinician,billing=claims.billing-clerk",
            "check_with_provider": "true",
        }
        async with endpoint_with(one_node, 0, login=login) as endpoint:
            await keycloak.add_client(endpoint.url.replace("/fhir", "/smart/callback"))
            app_options = (
                "--name",
                "Diary",
                "--redirect",
                endpoint.url.replace("/fhir", "/health"),
                "--offline",
            )
            await gateway_command("clients", "add", "diary", "--node", str(folder), *app_options)
            start_work = page.get_by_role("button", name="I work here").click

            await visitor.go(one_node, 0)
            await start_work()
            await enter_credentials(page, "ito")
            await wait_for_workplace(visitor, "ito")

            # Keycloak still has Ito's session after the lock, but asks for her password again.
            await lock(visitor)
            await start_work()
            await page.locator("#password").fill(PASSWORD)
            await page.locator("#kc-login").click()
            await wait_for_workplace(visitor, "ito")

            await lock(visitor)
            await start_work()
            await page.locator("#reset-login").click()
            await enter_credentials(page, "roy")
            await wait_for_workplace(visitor, "roy")

            assert "group" in (await log_in_to_app(visitor, endpoint, "singer"))["error_description"]
            tokens = await log_in_to_app(visitor, endpoint, "roy")
            with database_of(folder) as database:
                store, roles = Store(database, wall_ms), StaffRoles(database)
                assert [person.subject for person in store.people()] == ["ito", "roy"]
                roy = store.person("roy").practitioner
                assert roles.assignment(roy).roles == ("clinician",)

                await keycloak.call("PUT", f"{roy_path}/groups/{groups['billing']}")
                await keycloak.call("DELETE", f"{roy_path}/groups/{groups['wards']}")
                await check_logins_now(database)
                assert roles.assignment(roy).roles == ("claims.billing-clerk",)
                assert len(store.grants_of(roy)) == 2
                assert len((await one_node.session(0).state(SESSIONS, roy)).keys) == 2

                visitor.is_locked = True  # The portal's requests are about to get status 401.
                await keycloak.call("PUT", roy_path, {"enabled": False})
                tokens = await request_tokens(
                    endpoint, grant_type="refresh_token", refresh_token=tokens["refresh_token"]
                )
                await check_logins_now(database)
                assert store.grants_of(roy) == []
            await endpoint.get("Patient?name=x", 401, Authorization=f"Bearer {tokens['access_token']}")
            refreshed = await request_tokens(
                endpoint, grant_type="refresh_token", refresh_token=tokens["refresh_token"]
            )
            assert "error" in refreshed

            async def has_no_session_key():
                session_list = await one_node.session(0).state(SESSIONS, roy)
                return session_list is None or not session_list.keys

            assert await Retry(first_s=0.5, attempts=120).poll(has_no_session_key)
