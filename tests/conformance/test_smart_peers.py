"""Log in at npm's `oidc-provider`, and read and refresh with npm's `fhirclient`."""

import asyncio
import json
import re
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from yarl import URL

from consilium.gateway.smart.clients import Client, digest_secret
from consilium.gateway.smart.store import Store
from tests.conformance.smart_gateway import LABORATORY, SECRET, smart_gateway

pytestmark = [pytest.mark.integration, pytest.mark.timeout(180)]

SCOPE = f"launch/patient openid fhirUser offline_access patient/Patient.read patient/{LABORATORY}"
CLIENTS = {
    "public": {"clientId": "public", "scope": SCOPE},
    "symmetric": {"clientId": "symmetric", "clientSecret": SECRET, "scope": SCOPE},
}


@asynccontextmanager
async def running_peers(node, environment):
    script, pipe = Path(__file__).with_name("smart_peers.cjs"), asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(node, script, env=environment, stdin=pipe, stdout=pipe)
    try:
        yield process
    finally:
        process.stdin.close()
        await process.communicate()


async def message(process):
    async for line in process.stdout:
        if line.startswith(b"peers "):
            return json.loads(line.removeprefix(b"peers "))
    pytest.fail("smart_peers.cjs exited")


async def browse(http, url):
    """Open a URL and submit every form as a user would. Return the first response without a form."""
    response = await http.get(url)
    for _ in range(5):
        page = await response.text()
        assert response.status == 200, page
        if (form := re.search(r'<form[^>]* action="([^"]+)"', page)) is None:
            return page
        fields = dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', page))
        typed = {"login": "u-1906", "password": "any", "patient": "12"}
        fields |= {name: value for name, value in typed.items() if f'name="{name}"' in page}
        response = await http.post(response.url.join(URL(form[1])), data=fields)
    pytest.fail(f"the forms do not end: {page}")


async def test_fhirclient_refreshes_after_a_login_at_oidc_provider(database, tmp_path, node_tools):
    secret = tmp_path / "login.secret"
    secret.touch(0o600)
    secret.write_text(SECRET)
    async with running_peers(*node_tools) as peers:
        urls = await message(peers)
        login = {"issuer": urls["issuer"], "client_secret": str(secret), "person_claim": "preferred_username"}
        async with smart_gateway(database, tmp_path, **login) as north:
            redirects = (f"{urls['app']}/ready",)
            north.clients.add(Client("public", "Public", redirects))
            north.clients.add(Client("symmetric", "Server", redirects, secret_digest=digest_secret(SECRET)))
            registration = {
                "client_id": "consilium",
                "client_secret": SECRET,
                "redirect_uris": [f"{north.url}/smart/callback"],
            }
            peers.stdin.write(json.dumps({"registration": registration, "clients": CLIENTS}).encode() + b"\n")
            await message(peers)
            for client in CLIENTS:
                page = await browse(north.http, f"{urls['app']}/launch?client={client}&iss={north.fhir}")
                assert json.loads(page) == {
                    "refreshed": True,
                    "user": "Grace Hopper",
                    "family": "Example",
                    "observations": ["glucose"],
                }
            assert [one.subject for one in Store(database, lambda: 0).people()] == ["grace"]
