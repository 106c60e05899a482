"""A person of a clinic logs in at the clinic, and an application reads a hospital's records in their name."""

from __future__ import annotations

import asyncio

import pytest

from consilium import sdk
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.endpoint import endpoint_of, gateway_command
from tests.cluster.fhir_endpoint_fixtures import CLINIC, Ward
from tests.cluster.smart_login import log_in
from tests.unit.gateway.protocols.smart.hospital import BACK, Provider, serving

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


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
