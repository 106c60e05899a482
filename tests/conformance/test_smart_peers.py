"""Log in at npm's `oidc-provider`, and read and refresh with npm's `fhirclient`."""

import asyncio
import json
import re
from contextlib import asynccontextmanager
from dataclasses import replace
from datetime import date
from pathlib import Path
from types import SimpleNamespace

import pytest
from yarl import URL

from consilium.appkit import LoggedInPatient, PatientProvider
from consilium.formats.person_matching.traits import read_traits
from consilium.gateway.protocols.bulk.wiring import Hospital
from consilium.gateway.protocols.smart.clients import Client, digest_secret
from consilium.gateway.protocols.smart.keysets import Fetcher
from consilium.gateway.protocols.smart.patient_logins import OpenIdPatientLogins
from consilium.gateway.protocols.smart.store import Store
from consilium.testkit.memory.network import code_of
from tests.conformance.smart_gateway import LABORATORY, SECRET, smart_gateway
from tests.unit.gateway.protocols.smart.hospital import MRN, Imported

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
            await log_in_as_a_patient(north, urls, secret)
            assert len(Store(database, lambda: 0).people()) == 1


async def log_in_as_a_patient(north, urls, secret_file):
    """The record number and the date of birth come from UserInfo, and the former needs a scope of its own."""
    provider = PatientProvider(
        issuer=urls["patientIssuer"],
        client_id="consilium",
        client_secret=str(secret_file),
        callback=f"{urls['app']}/patient",
        scope="record",
        claim="mrn",
        system=MRN,
    )
    person = SimpleNamespace(identity=b"account", traits=read_traits({"birthDate": "1980-05-17"}, bytes(16)))
    known_patients = SimpleNamespace(known_by=lambda key: [person] if Imported().known_by(key) else [])
    hospital = Hospital(north.database, known_patients=known_patients, systems=[MRN])
    logins = OpenIdPatientLogins(Fetcher(north.http), hospital, urls["issuer"])
    parameters = json.loads(await browse(north.http, await logins.address(provider, "secret")))
    patient = await logins.identify(provider, "secret", parameters)
    assert patient == LoggedInPatient(b"account", "Petra Example", date(1980, 5, 17))
    assert (
        await code_of(logins.identify(provider, "secret", parameters)) == "smart.unreachable"
    )  # The code is spent.
    staff_provider = replace(provider, issuer=urls["issuer"])
    assert await code_of(north.smart.patient_logins.address(staff_provider, "secret")) == "smart.no_login"
