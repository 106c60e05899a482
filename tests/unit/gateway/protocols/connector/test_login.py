"""Who we are at the hospital's server: a key, a token, and another one when that ends."""

from __future__ import annotations

import json
import time
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from joserfc import jwt
from joserfc.jwk import ECKey, KeySet, RSAKey

from consilium.gateway.protocols.connector import keys
from consilium.ledger.errors import Refused
from tests.support.servers.hospital_server import Hospital
from tests.unit.gateway.protocols.connector.conftest import KeepingRoad, patient

pytestmark = pytest.mark.integration


class Guard:
    """Lets nobody in without a token that it gave, and gives one to whom it knows."""

    def __init__(self, hospital: Hospital, known: dict[str, Any]) -> None:
        self.known = KeySet.import_key_set(known)
        self.tokens: list[str] = []
        self.claims: list[dict[str, Any]] = []
        self.hospital = hospital
        self.time = time.time
        hospital.faults.append(self.check)

    def check(self, request: web.Request) -> web.StreamResponse | None:
        if request.path == "/fhir/.well-known/smart-configuration":
            return web.json_response({"token_endpoint": f"{request.url.origin()}/token"})
        bearer = f"Bearer {self.tokens[-1]}" if self.tokens else "none"
        is_known = request.path == "/token" or request.headers.get("Authorization") == bearer
        return None if is_known else web.Response(status=401)

    async def token(self, request: web.Request) -> web.Response:
        form = await request.post()
        told = jwt.decode(str(form["client_assertion"]), self.known, algorithms=["ES384", "RS384"])
        self.claims.append(told.claims)
        if not 0 < told.claims["exp"] - self.time() <= 300:
            return web.json_response({"error": "invalid_client"}, status=400)
        self.tokens.append(f"token-{len(self.tokens)}")
        return web.json_response({"access_token": self.tokens[-1], "expires_in": 300})


@pytest.fixture
def key(tmp_path: Path) -> keys.PrivateKey:
    keys.make(tmp_path / "follow.jwk")
    return keys.read(tmp_path / "follow.jwk")


async def test_a_token_is_obtained_with_a_key_and_renewed_when_it_expires(
    hospital: Hospital, road: KeepingRoad, follow, key: keys.PrivateKey
) -> None:
    guard = Guard(hospital, keys.public_set(key))
    hospital.token = guard.token
    hospital.put(patient())
    async with follow(client_id="consilium", key=key) as rounds:
        assert await rounds.run_cycle() == 1
        assert len(guard.tokens) == 1
        guard.tokens.append("another: the server forgot the old one")
        hospital.put(patient(active=False))
        assert await rounds.run_cycle() == 1
    assert len(guard.tokens) == 3
    assert guard.claims[0]["iss"] == guard.claims[0]["sub"] == "consilium"
    assert guard.claims[0]["aud"].endswith("/token")
    assert len({one["jti"] for one in guard.claims}) == 2


async def test_login_succeeds_despite_a_large_clock_skew(
    hospital: Hospital, road: KeepingRoad, follow, key: keys.PrivateKey
) -> None:
    guard = Guard(hospital, keys.public_set(key))
    hospital.token = guard.token
    hospital._ahead = timedelta(hours=2)
    guard.time = lambda: time.time() + 7_200
    hospital.put(patient())
    async with follow(client_id="consilium", key=key) as rounds:
        assert await rounds.run_cycle() == 1


async def test_an_unregistered_client_gets_the_servers_invalid_client_error(
    hospital: Hospital, follow, key: keys.PrivateKey
) -> None:
    async def token(request: web.Request) -> web.Response:
        return web.json_response({"error": "invalid_client"}, status=401)

    Guard(hospital, keys.public_set(key))
    hospital.token = token
    async with follow(client_id="consilium", key=key) as rounds:
        with pytest.raises(Refused, match=r"denied.*invalid_client"):
            await rounds.run_cycle()


@pytest.mark.parametrize("form", ["jwk", "set", "pem"])
def test_a_key_can_be_read_as_jwk_jwks_or_pem(tmp_path: Path, form: str) -> None:
    key = RSAKey.generate_key(2048, auto_kid=True)
    one = key.as_dict(private=True)
    text = {
        "jwk": json.dumps(one),
        "set": json.dumps({"keys": [one]}),
        "pem": key.as_pem(private=True).decode(),
    }[form]
    path = tmp_path / "key"
    path.write_text(text)
    path.chmod(0o600)
    found = keys.read(path)
    assert found.as_dict(private=False)["n"] == one["n"]
    assert "d" not in keys.public_set(found)["keys"][0]


@pytest.mark.parametrize("made", [ECKey.generate_key("P-256"), None])
def test_an_unsupported_key_is_rejected(tmp_path: Path, made: Any) -> None:
    path = tmp_path / "key"
    path.write_text("secret" if made is None else json.dumps(made.as_dict(private=True)))
    path.chmod(0o600)
    with pytest.raises(Refused, match="bad_source"):
        keys.read(path)
