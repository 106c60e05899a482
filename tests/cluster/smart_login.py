"""Log in to a gateway as a SMART application does."""

import secrets

import aiohttp
from authlib.oauth2.rfc7636 import create_s256_code_challenge

from tests.unit.gateway.protocols.smart.hospital import BACK, back


async def log_in(
    http: aiohttp.ClientSession, fhir: str, scope: str, client_id="growth", redirect=BACK
) -> dict:
    """What an application does that knows the endpoint's address alone."""
    async with http.get(f"{fhir}/.well-known/smart-configuration") as answer:
        known = await answer.json()
    verifier = secrets.token_urlsafe(48)
    data = {
        "response_type": "code",
        "client_id": client_id,
        "redirect_uri": redirect,
        "scope": scope,
        "state": "s",
        "aud": fhir,
        "code_challenge": create_s256_code_challenge(verifier),
        "code_challenge_method": "S256",
    }
    url, given = known["authorization_endpoint"], data
    while not url.startswith(redirect):
        async with http.get(url, params=given, allow_redirects=False) as answer:
            assert answer.status == 302, await answer.text()
            url, given = answer.headers["Location"], None
    found = back(url)
    assert found.code, found
    asked = {"grant_type": "authorization_code", "code": found.code, "redirect_uri": redirect}
    asked |= {"client_id": client_id, "code_verifier": verifier}
    async with http.post(known["token_endpoint"], data=asked) as answer:
        return await answer.json()
