"""Fixtures and sample data that `test_several_gateways.py` shares with other test modules."""

import asyncio
import itertools
import json
import secrets
from types import SimpleNamespace

import aiohttp
from authlib.oauth2.rfc7636 import create_s256_code_challenge

from tests.unit.gateway.protocols.smart.hospital import BACK, back

SITE = "http://127.0.0.1:1"
"""The public address. `Balancer` replaces it with a gateway's address, so nothing connects to it."""
FHIR = f"{SITE}/fhir"
WAIT_S = 120


class Balancer:
    """Sends each request to the next gateway. Like a client, it repeats a request that gets no answer or a 503."""

    def __init__(self, http, ports):
        self.http, self.headers = http, {}
        self._ports = itertools.cycle(ports)

    def next_address(self, url):
        return url.replace(SITE.removeprefix("http"), f"://127.0.0.1:{next(self._ports)}", 1)

    async def once(self, method, url, headers=(), **options):
        url = self.next_address(url) if url.startswith(SITE) else url
        headers = {**self.headers, **dict(headers)}
        async with self.http.request(
            method, url, headers=headers, allow_redirects=False, **options
        ) as answer:
            raw = await answer.read()
        body = json.loads(raw) if answer.content_type.endswith(("/json", "+json")) and raw else raw
        return SimpleNamespace(status=answer.status, headers=answer.headers, body=body)

    async def ask(self, method, url, status=200, **options):
        async with asyncio.timeout(WAIT_S):
            while True:
                try:
                    answer = await self.once(method, url, **options)
                except aiohttp.ClientError:
                    continue
                if answer.status != 503:
                    assert status in (None, answer.status), (url, answer.status, answer.body)
                    return answer
                await asyncio.sleep(0.2)

    async def at_each(self, url, status=200):
        return [(await self.ask("GET", url, status)).body for _ in range(2)]


async def log_in(balancer):
    """Log in with each step at another gateway, and return the token request and its response."""
    verifier = secrets.token_urlsafe(48)
    client = {"client_id": "app", "redirect_uri": BACK}
    url, parameters = (
        f"{SITE}/smart/authorize",
        {
            **client,
            "response_type": "code",
            "scope": "openid online_access user/*.cruds",
            "aud": FHIR,
            "code_challenge": create_s256_code_challenge(verifier),
            "code_challenge_method": "S256",
        },
    )
    while not url.startswith(BACK):
        url, parameters = (await balancer.ask("GET", url, 302, params=parameters)).headers["Location"], None
    form = {**client, "grant_type": "authorization_code", "code": back(url).code, "code_verifier": verifier}
    tokens = (await balancer.ask("POST", f"{SITE}/smart/token", data=form)).body
    balancer.headers = {"Authorization": f"Bearer {tokens['access_token']}"}
    return form, tokens


def result(ward, text):
    subject = {"reference": f"Patient/{ward.who}"}
    return {"resourceType": "Observation", "status": "final", "code": {"text": text}, "subject": subject}


async def create(balancer, ward, text):
    answer = await balancer.ask("POST", f"{FHIR}/Observation", 201, json=result(ward, text))
    return answer.headers["Location"].split("/")[-3]
