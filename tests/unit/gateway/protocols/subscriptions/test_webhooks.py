"""Hooks are called where the operator lets them be: by their address, and by what their name means."""

from __future__ import annotations

import socket

import pytest
from aiohttp.abc import AbstractResolver, ResolveResult

from consilium.gateway.protocols.subscriptions.models import Message
from consilium.gateway.protocols.subscriptions.requests import SubscriptionSettings
from consilium.gateway.protocols.subscriptions.webhooks import WebhookClient
from consilium.ledger.errors import Refused
from tests.support.servers.outbound_proxy import HOST, proxied_service
from tests.unit.gateway.protocols.subscriptions.desk import hook


class Names(AbstractResolver):
    """Every name means these addresses."""

    def __init__(self, *addresses: str) -> None:
        self.addresses = addresses

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        return [
            ResolveResult(hostname=host, host=one, port=port, family=socket.AF_INET, proto=0, flags=0)
            for one in self.addresses
        ]

    async def close(self) -> None:
        pass


@pytest.mark.parametrize(
    "address",
    [
        "10.0.0.1",
        "127.0.0.1",
        "169.254.1.1",
        "192.168.1.1",
        "100.64.0.1",
        "0.0.0.0",
        "224.0.0.1",
        "::1",
        "fe80::1%eth0",
        "fd00::1",
        "::ffff:10.0.0.1",
        "64:ff9b::a00:1",
        "2002:a00:1::",
    ],
)
def test_private_addresses_are_not_called(address: str) -> None:
    assert not WebhookClient([], is_tried=False).may_call(address)


def test_allowed_networks_and_public_addresses_are_called() -> None:
    hooks = WebhookClient(["10.20.0.0/16"], is_tried=False)
    assert hooks.may_call("10.20.3.4")
    assert hooks.may_call("::ffff:10.20.3.4")
    assert not hooks.may_call("10.21.0.1")
    assert hooks.may_call("8.8.8.8")


@pytest.mark.parametrize(
    "endpoint",
    [
        "",
        "ftp://hook.example",
        "http://hook.example/hook",
        "https://user:word@hook.example",
        "https://127.0.0.1/hook",
        "http://localhost/hook",
        "https://[::1]/hook",
        "https://10.1.1.1",
    ],
)
def test_an_invalid_webhook_url_is_refused_immediately(endpoint: str) -> None:
    with pytest.raises(Refused, match=r"gateway\.hook_refused"):
        WebhookClient([], is_tried=False).require(endpoint)


@pytest.mark.integration
async def test_the_connection_goes_only_to_the_checked_address() -> None:
    async with hook() as (taker, address):
        port = address.partition("127.0.0.1:")[2]
        named = SubscriptionSettings("", f"https://hook.example:{port}")
        for addresses in (("127.0.0.1",), ("127.0.0.2", "127.0.0.1")):
            hooks = WebhookClient(["127.0.0.2/32"], is_tried=False, resolver=Names(*addresses))
            assert "resolves to an address inside" in await hooks.post(named, Message(b"{}"))
            await hooks.close()
        assert taker.got.empty()


@pytest.mark.integration
async def test_a_proxy_is_given_only_the_checked_address(tmp_path):
    async with proxied_service(tmp_path) as service:
        results = []
        for host, address in ((HOST, "10.20.0.5"), (HOST, "10.99.0.5"), ("other.example", "10.20.0.5")):
            hooks = WebhookClient(
                ["10.20.0.0/16"], is_tried=False, resolver=Names(address), outbound=service.outbound
            )
            results.append(await hooks.post(SubscriptionSettings("", f"https://{host}/hook"), Message(b"{}")))
            await hooks.close()
    assert results[0] == ""
    assert "resolves to an address inside" in results[1]
    assert results[2].startswith("The webhook's TLS certificate was rejected: Hostname mismatch")
    assert service.tunnels == ["10.20.0.5:443"] * 2
    assert [(request.host, request.path) for request in service.requests] == [(HOST, "/hook")]


@pytest.mark.integration
async def test_a_redirection_is_not_followed() -> None:
    async with hook() as (taker, address), hook() as (other, elsewhere):
        taker.answers, taker.location = [307], elsewhere
        hooks = WebhookClient([], is_tried=True)
        assert "redirects are not followed" in await hooks.post(
            SubscriptionSettings("", address), Message(b"{}")
        )
        assert other.got.empty()
        await hooks.close()


@pytest.mark.integration
async def test_the_reason_for_a_webhook_failure_is_reported() -> None:
    hooks = WebhookClient([], is_tried=True)
    async with hook() as (taker, address):
        taker.answers = [418]
        assert (
            await hooks.post(SubscriptionSettings("", address), Message(b"{}"))
            == "The webhook returned status 418."
        )
    assert (
        await hooks.post(SubscriptionSettings("", address), Message(b"{}"))
        == "The webhook cannot be reached."
    )
    await hooks.close()
