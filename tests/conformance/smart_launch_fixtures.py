"""Fixtures and sample data that `test_smart_launch.py` shares with other test modules."""

import re

from authlib.oauth2.rfc7636 import create_s256_code_challenge

from tests.unit.gateway.protocols.smart.hospital import BACK, back

VERIFIER = "v" * 64


async def authorize(north, client, scope, **more):
    """Authorise by POST, choose the patient if the endpoint asks, and return the redirect's parameters."""
    form = {
        "response_type": "code",
        "client_id": client,
        "redirect_uri": BACK,
        "scope": scope,
        "state": "s",
        "aud": north.fhir,
        "code_challenge": create_s256_code_challenge(VERIFIER),
        "code_challenge_method": "S256",
        **more,
    }
    async with north.http.post(f"{north.url}/smart/authorize", data=form, allow_redirects=False) as response:
        found = await north.follow(response.headers["Location"])
    if hasattr(found, "page"):
        choice = {"choice": re.search(r'name="choice" value="([^"]+)"', found.page)[1], "patient": "12"}
        async with north.http.post(
            f"{north.url}/smart/patient", data=choice, allow_redirects=False
        ) as response:
            found = back(response.headers["Location"])
    assert (found.error, found.state) == (None, "s")
    return found


def exchange(north, found, **given):
    return north.token(
        grant_type="authorization_code", code=found.code, redirect_uri=BACK, code_verifier=VERIFIER, **given
    )
