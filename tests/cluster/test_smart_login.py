"""A person of a clinic logs in at the clinic, and an application reads a hospital's records in their name."""

from __future__ import annotations

import asyncio
import secrets

import aiohttp
import pytest
from authlib.oauth2.rfc7636 import create_s256_code_challenge

from consilium import sdk
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.endpoint import endpoint_of, gateway_command
from tests.cluster.fhir_endpoint_fixtures import CLINIC, Ward
from tests.unit.gateway.smart.hospital import BACK, Provider, back, serving

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


async def log_in(http: aiohttp.ClientSession, fhir: str, scope: str) -> dict:
    """What an application does that knows the endpoint's address alone."""
    async with http.get(f"{fhir}/.well-known/smart-configuration") as answer:
        known = await answer.json()
    verifier = secrets.token_urlsafe(48)
    data = {
        "response_type": "code",
        "client_id": "growth",
        "redirect_uri": BACK,
        "scope": scope,
        "state": "s",
        "aud": fhir,
        "code_challenge": create_s256_code_challenge(verifier),
        "code_challenge_method": "S256",
    }
    url, given = known["authorization_endpoint"], data
    while not url.startswith(BACK):
        async with http.get(url, params=given, allow_redirects=False) as answer:
            assert answer.status == 302, await answer.text()
            url, given = answer.headers["Location"], None
    found = back(url)
    assert found.code, found
    asked = {"grant_type": "authorization_code", "code": found.code, "redirect_uri": BACK}
    asked |= {"client_id": "growth", "code_verifier": verifier}
    async with http.post(known["token_endpoint"], data=asked) as answer:
        return await answer.json()


async def test_the_access_log_names_the_practitioner_who_logged_in_with_smart(tmp_path) -> None:
    provider = Provider(subject="lee")
    async with LocalCluster(nodes=2) as cluster, serving(provider.routes()) as provider.issuer:
        ward = Ward(cluster)
        await ward.admit(5)
        await ward.permit()
        node = str(cluster.nodes[CLINIC].path)
        await gateway_command(
            "clients", "add", "growth", "--node", node, "--name", "Growth", "--redirect", BACK
        )
        await gateway_command(
            "staff", "add", "lee", ward.lee.identity.hex(), "--node", node, "--name", "Dr Lee", "--yes"
        )
        secret = tmp_path / "proxy.secret"
        secret.touch(0o600)
        secret.write_text("a secret with + and %41\n")
        proxy = ("--name", "Proxy", "--redirect", BACK, "--secret-file", str(secret), "--checks", "--offline")
        await gateway_command("clients", "add", "proxy", "--node", node, *proxy)
        login = {"issuer": provider.issuer, "client_id": "consilium"}
        async with endpoint_of(cluster, CLINIC, None, login) as endpoint:
            endpoint.http.cookie_jar._unsafe = True  # type: ignore[attr-defined]
            tokens = await log_in(endpoint.http, endpoint.url, "openid fhirUser user/*.rs")
            endpoint.token = tokens["access_token"]
            assert (await endpoint.get(f"Patient/{ward.who}"))["id"] == ward.who
            form = {
                "token": endpoint.token,
                "client_id": "proxy",
                "client_secret": secret.read_text().strip(),
            }
            async with endpoint.http.post(
                f"{endpoint.url.removesuffix('/fhir')}/smart/introspect", data=form
            ) as answer:
                assert (await answer.json())["client_id"] == "growth"
            await cluster.wait_level()
            (line, *_) = await sdk.history.accesses_of(cluster.clients[0], ward.patient.identity)
            assert line.reader == ward.lee.identity
            assert (await endpoint.get(f"Practitioner/{ward.lee.identity.hex()}"))["name"] == [
                {"text": "Dr Lee"}
            ]
            origin = {"Origin": "http://127.0.0.1"}  # of the application's own page
            async with endpoint.http.options(f"{endpoint.url}/Patient", headers=origin) as answer:
                assert answer.headers["Access-Control-Allow-Origin"] == "http://127.0.0.1"
            (security,) = [one["security"] for one in (await endpoint.get("metadata"))["rest"]]
            assert security["service"][0]["coding"][0]["code"] == "SMART-on-FHIR"

            # a command ends it within seconds, although it is another process
            await gateway_command("staff", "remove", "lee", "--node", node)
            async with asyncio.timeout(10):
                while True:
                    headers = {"Authorization": f"Bearer {endpoint.token}"}
                    async with endpoint.http.get(
                        f"{endpoint.url}/Patient/{ward.who}", headers=headers
                    ) as answer:
                        if answer.status == 401:
                            break
                    await asyncio.sleep(0.2)
