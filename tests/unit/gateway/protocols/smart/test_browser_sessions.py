"""A browser's own key speaks for who logged in at the portal, and for nobody who came another way."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import pytest
from aiohttp.test_utils import TestClient, TestServer

from consilium.client.wallet import Wallet
from consilium.contracts.people import identity
from consilium.contracts.people.sessions import session_digest
from consilium.gateway.protocols.rest.app import application
from consilium.gateway.protocols.smart.clients import PORTAL
from tests.support.tables import for_each
from tests.unit.gateway.protocols.smart.hospital import Hospital

pytestmark = pytest.mark.integration


@pytest.fixture
async def endpoint(north: Hospital) -> AsyncIterator[TestClient[Any, Any]]:
    async with TestClient(TestServer(application(north.smart.routes))) as http:
        yield http


async def token_of(north: Hospital, client: str) -> dict[str, str]:
    """The header of somebody who logged in through an application."""
    found = await north.authorize(client_id=client, scope="openid user/*.rs")
    status, tokens = await north.exchange(found, client_id=client)
    assert status == 200, tokens
    return {"Authorization": f"Bearer {tokens['access_token']}"}


async def test_a_browser_key_signs_for_the_logged_in_user(
    north: Hospital, endpoint: TestClient[Any, Any]
) -> None:
    headers = await token_of(north, PORTAL)
    about = await (await endpoint.get("/smart/shift", headers=headers)).json()
    assert about["name"] == "Grace"
    own, practitioner = Wallet.create("screen", "practitioner"), bytes.fromhex(about["practitioner"])
    digest = session_digest(
        chain_id=north.care.north.chain_id,
        institution=north.care.north.identity,
        practitioner=practitioner,
        key=own.signing.public,
        not_after=about["until_ms"],
    )
    asked = {
        "key": own.signing.public.hex(),
        "not_after": about["until_ms"],
        "proof": own.signing.sign(digest).hex(),
    }
    begun = await endpoint.post("/smart/shift", headers=headers, json=asked)
    assert (begun.status, await begun.json()) == (201, {})
    known = await north.care.north.state(identity.KEYS, own.signing.public)
    assert known is not None
    assert known.identity == practitioner


async def test_only_the_portals_tokens_can_register_a_browser_key(
    north: Hospital, endpoint: TestClient[Any, Any]
) -> None:
    headers = await token_of(north, "app")
    assert (await endpoint.get("/smart/shift", headers=headers)).status == 403
    assert (await endpoint.post("/smart/shift", headers=headers, json={})).status == 403
    unknown = {"Authorization": "Bearer unknown"}
    assert (await endpoint.get("/smart/shift", headers=unknown)).status == 401


@for_each("body", [b"", b"\xff", b"[" * 100_000, b'{"key": 7}'])
async def test_a_malformed_key_is_a_bad_request(
    north: Hospital, endpoint: TestClient[Any, Any], body: bytes
) -> None:
    headers = await token_of(north, PORTAL)
    assert (await endpoint.post("/smart/shift", headers=headers, data=body)).status == 400
