"""The user of a standalone SMART launch finds the patient as in the portal, with the default settings."""

import asyncio
import re
import secrets
from urllib.parse import parse_qsl, urlsplit

import aiohttp
import pytest
from authlib.oauth2.rfc7636 import create_s256_code_challenge

from consilium.client.rpc.disclosure_log import NAME_LOOKUP
from consilium.database import open_database, staff_reads
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import RECORD_NUMBERS, Gateway
from tests.cluster.endpoint import endpoint_of

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(200)]

REDIRECT, VERIFIER = "http://127.0.0.1/back", secrets.token_urlsafe(48)
CLIENT = {"client_id": "growth", "redirect_uri": REDIRECT}


async def launch(gateway, browser, subject):
    """Log in through the app, and return the page that asks for the patient."""
    query = CLIENT | {"response_type": "code", "scope": "launch/patient patient/Observation.rs", "state": "s"}
    query |= {"code_challenge": create_s256_code_challenge(VERIFIER), "code_challenge_method": "S256"}
    async with browser.get(
        f"{gateway.url}/smart/authorize", params=query | {"aud": gateway.endpoint.url}
    ) as login:
        state = login.url.query["state"]
    async with browser.get(
        f"{gateway.url}/smart/callback", params={"state": state, "subject": subject}
    ) as prompt:
        return await prompt.text()


async def submit(gateway, browser, page, text):
    """Submit the page's form, and return the next page or the redirect's URL."""
    form = {"choice": re.search(r'name="choice" value="([^"]+)"', page)[1], "patient": text}
    async with browser.post(f"{gateway.url}/smart/patient", data=form, allow_redirects=False) as response:
        return response.headers.get("Location") or await response.text()


def offered(page):
    return set(re.findall(r'class="match" name="patient" value="(\w+)"', page))


def logged_sources(cluster, account):
    config, wallet = cluster.nodes[0].config(), cluster.session(0).wallet
    with open_database(config, wallet) as database, database.read() as transaction:
        return {read.source for read in staff_reads.reads_of(transaction, account)}


async def test_the_launch_page_searches_by_name_birth_date_and_bare_number():
    async with (
        LocalCluster(1) as cluster,
        endpoint_of(cluster, 0, None, {"demo": "true"}) as endpoint,
        aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)) as browser,
    ):
        gateway = Gateway(cluster, 0, endpoint)
        number = {"type": {"coding": [{"code": "MR"}]}, "system": RECORD_NUMBERS, "value": "4100201"}
        ada = (await gateway.patient("Ada", "Müller", identifier=[number], birthDate="1968-04-12")).hex()
        sister = (await gateway.patient("<b>Eva", "Müller")).hex()
        await gateway.command("clients", "add", "growth", "--name", "Growth", "--redirect", REDIRECT)
        await gateway.person("Lee")
        await gateway.person("Sam", "supply.stock-keeper")

        page = await launch(gateway, browser, "Lee")
        for text, expected in [
            ("Müller", {ada, sister}),
            ("nobody", set()),
            ("12.4.1968", {ada}),
            ("4100201", {ada}),
        ]:
            page = await submit(gateway, browser, page, text)
            assert offered(page) == expected, page
            assert "<b>" not in page
        assert "born 1968-04-12, 4100201" in page
        code = dict(parse_qsl(urlsplit(await submit(gateway, browser, page, ada)).query))["code"]
        form = CLIENT | {"grant_type": "authorization_code", "code": code, "code_verifier": VERIFIER}
        async with browser.post(f"{gateway.url}/smart/token", data=form) as response:
            assert (await response.json())["patient"] == ada
        assert NAME_LOOKUP in await asyncio.to_thread(logged_sources, cluster, bytes.fromhex(sister))

        page = await submit(gateway, browser, await launch(gateway, browser, "Sam"), "Müller")
        assert offered(page) == set()
        assert "role" in page
