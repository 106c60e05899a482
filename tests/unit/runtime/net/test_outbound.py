"""Outgoing requests use the institution's proxy and trust its certificate authority."""

import asyncio
from dataclasses import replace

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from consilium.config.loader import load_config, write_config
from consilium.config.outbound import outbound_of
from consilium.config.sections.process import OutboundSection
from consilium.ledger.errors import Refused
from consilium.runtime.net.outbound import Outbound
from consilium.storage.vault.object_client import BucketAddress, ObjectClient
from tests.support.servers.outbound_proxy import HOST, PASSWORD, proxied_service


@pytest.mark.parametrize(
    ("host", "uses_proxy"),
    [
        ("push.example.com", True),
        ("not-st-anna.example", True),
        ("11.0.0.1", True),
        ("st-anna.example", False),
        ("Login.St-Anna.example.", False),
        ("s3.lab.example", False),
        ("10.2.3.4", False),
        ("[fd00::1]", False),
        ("localhost", False),
        ("127.0.0.1", False),
    ],
)
def test_listed_domains_and_networks_are_reached_directly(host, uses_proxy):
    direct_hosts = ("st-anna.example", "*.lab.example", "10.0.0.0/8", "fd00::/8")
    assert OutboundSection(no_proxy=[*direct_hosts])
    assert Outbound("http://proxy.example:3128", direct_hosts=direct_hosts).uses_proxy(host) is uses_proxy


@pytest.mark.parametrize(
    "settings",
    [
        {"proxy": "proxy.example:3128"},
        {"proxy": "http://user:secret@proxy.example"},
        {"ca_file": "missing.pem"},
        *(
            {"no_proxy": [pattern]}
            for pattern in (
                "*",
                "10.*",
                "10.0.0",
                "s3.example:9000",
                "https://s3.example",
                "a.example,b.example",
            )
        ),
    ],
)
def test_unusable_settings_are_refused(settings, tmp_path):
    def load():
        write_config(tmp_path / "config.toml", {"outbound": settings})
        return outbound_of(load_config(tmp_path / "config.toml", {}))

    with pytest.raises(Refused, match=r"config\.invalid_value"):
        load()


@pytest.mark.integration
async def test_a_request_needs_the_proxys_password_and_the_private_authority(tmp_path):
    async def status_with(outbound):
        async with outbound.session() as http, http.get(f"https://{HOST}/") as response:
            return response.status

    async with proxied_service(tmp_path) as service:
        assert await status_with(service.outbound) == 200
        with pytest.raises(aiohttp.ClientConnectorCertificateError):
            await status_with(replace(service.outbound, ca_file=""))
        with pytest.raises(aiohttp.ClientHttpProxyError, match="407") as refusal:
            await status_with(replace(service.outbound, user="stranger"))
    assert PASSWORD not in str(refusal.value)
    assert service.tunnels == [f"{HOST}:443"] * 2
    assert [*service.requests[0].headers.getall("Proxy-Authorization", ())] == []
    assert service.requests[0].headers["User-Agent"].startswith("consilium/")


@pytest.mark.integration
async def test_each_plain_http_request_logs_in_at_the_proxy():
    """Most time-stamp authorities use plain HTTP, which a proxy forwards without a tunnel."""
    requests = []

    async def answer(request):
        requests.append((str(request.url), request.headers.get("Proxy-Authorization")))
        assert "Authorization" not in request.headers
        return web.Response()

    async with RawTestServer(answer) as proxy, Outbound(str(proxy.make_url("")), "a", "b").session() as http:
        for _ in range(2):
            async with http.post(f"http://{HOST}/tsa") as response:
                assert response.status == 200
    assert requests == [(f"http://{HOST}/tsa", "Basic YTpi")] * 2


@pytest.mark.extended
@pytest.mark.integration
async def test_the_object_store_is_reached_through_the_proxy(tmp_path):
    def ask_for_bucket(outbound):
        client = ObjectClient(
            BucketAddress(f"https://{HOST}", "eu", "records", "", "id", "secret", outbound=outbound)
        )
        try:
            client.wait(client.ask(lambda s3: s3.head_bucket(Bucket="records")))
        finally:
            client.close()

    async with proxied_service(tmp_path) as service:
        await asyncio.to_thread(ask_for_bucket, service.outbound)
        with pytest.raises(Refused) as refusal:
            await asyncio.to_thread(ask_for_bucket, replace(service.outbound, password="outdated"))
    assert "outdated" not in str(refusal.value)
    assert {*service.tunnels} == {f"{HOST}:443"}
    assert service.requests[0].path == "/records"
