"""Staff, roles and applications that a release's own commands set up keep their access after an upgrade."""

import secrets
from urllib.parse import parse_qsl, urlsplit

import aiohttp
import pytest
from authlib.oauth2.rfc7636 import create_s256_code_challenge

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.contracts.network.rules import SHARED, Rules, founded
from consilium.contracts.registry import operation
from consilium.node.membership.genesis import ceremony
from consilium.testkit.cluster.processes import PROGRAM
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.endpoint import endpoint_of
from tests.cluster.upgrade_fixtures import forget_empty_sections, node_of
from tests.support.copying import PREVIOUS_RELEASE, RELEASE_0_4, released, run_released
from tests.unit.gateway.protocols.smart.hospital import BACK, Provider, serving

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400)]

SCOPE = "openid fhirUser user/*.rs"
SEARCHES = ("AuditEvent?date=ge2020-01-01", "Patient?family=Lovelace&birthdate=1815-12-10")
STAFF = {
    # Each person has a role, and the statuses of the searches. Administrative roles do not look up patients for TREAT.
    "officer": ("", [200, 200]),
    "auditing-officer": ("audit.auditor", [200, 403]),
    "prescribing-officer": ("prescription.prescriber", [200, 200]),
    "doctor": ("", [400, 200]),
    "receptionist": ("visit.reception", [403, 403]),
}


async def log_in(endpoint):
    """Log in through the application `desk` as the provider's current user, and return the access token."""
    issuer, verifier = endpoint.url.removesuffix("/fhir") + "/smart", secrets.token_urlsafe(48)
    client = {"client_id": "desk", "redirect_uri": BACK}
    challenge = {"code_challenge": create_s256_code_challenge(verifier), "code_challenge_method": "S256"}
    url = f"{issuer}/authorize"
    query = {
        **client,
        **challenge,
        "response_type": "code",
        "scope": SCOPE,
        "state": "1",
        "aud": endpoint.url,
    }
    async with aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)) as browser:
        while not url.startswith(BACK):
            async with browser.get(url, params=query, allow_redirects=False) as response:
                url, query = response.headers["Location"], None
        code = dict(parse_qsl(urlsplit(url).query))["code"]
        form = {**client, "grant_type": "authorization_code", "code": code, "code_verifier": verifier}
        async with browser.post(f"{issuer}/token", data=form) as response:
            return (await response.json())["access_token"]


@pytest.mark.parametrize(
    ("commit", "protocol_version"),
    [
        pytest.param("ac0df590", 6, marks=pytest.mark.extended),
        pytest.param(RELEASE_0_4, 7, marks=pytest.mark.extended),
        (PREVIOUS_RELEASE, 9),
    ],
)
async def test_staff_log_in_through_their_application_and_keep_their_access(
    commit, protocol_version, monkeypatch
):
    genesis_rules = operation("rules.found", founded([Rules(SHARED, protocol_version)]))
    monkeypatch.setattr(ceremony, "first_rules", lambda chosen_versions: [genesis_rules])
    programs = [node_of(released(commit)), PROGRAM]

    def next_program(node):
        forget_empty_sections(node)
        return programs.pop(0)

    async with LocalCluster(1, program=next_program) as cluster:
        node, officer_ids = ("--node", str(cluster.nodes[0].path)), []
        for name, (role, _) in STAFF.items():
            wallet = Wallet.create(name, "practitioner")
            await sdk.records.enrol(cluster.session(0), "practitioner", wallet)
            await cluster.wait_level()
            options = (*node, "--yes", *(("--role", role) if role else ()))
            await run_released(commit, "gateway", "staff", "add", name, wallet.identity.hex(), *options)
            if name.endswith("officer"):
                officer_ids.append(wallet.identity.hex())
        options = (*node, "--name", "Desk", "--redirect", BACK, "--scope", SCOPE)
        await run_released(commit, "gateway", "clients", "add", "desk", *options)

        await cluster.restart(0)
        provider, statuses = Provider(), {}
        async with serving(provider.routes()) as provider.issuer:
            login = {"issuer": provider.issuer, "client_id": "consilium"}
            async with endpoint_of(
                cluster, 0, None, login, privacy_officers=",".join(officer_ids)
            ) as endpoint:
                for name in STAFF:
                    provider.subject, statuses[name] = name, []
                    headers = {"Authorization": f"Bearer {await log_in(endpoint)}"}
                    for search in SEARCHES:
                        async with endpoint.http.get(f"{endpoint.url}/{search}", headers=headers) as response:
                            statuses[name].append(response.status)
    assert statuses == {name: expected for name, (_, expected) in STAFF.items()}
