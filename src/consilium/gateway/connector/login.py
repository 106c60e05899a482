"""Authenticate the connector at the source server with SMART Backend Services.

Source: SMART App Launch 2.2.0, backend-services.html and client-confidential-asymmetric.html; RFC 7523.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from email.utils import parsedate_to_datetime
from typing import Any, Final
from uuid import uuid4

import aiohttp
from aiohttp.client import _RequestContextManager
from joserfc import jwt

from consilium.gateway.connector.keys import ALGORITHMS, PrivateKey
from consilium.gateway.connector.source import Source
from consilium.gateway.smart.keysets import Fetcher, read_object
from consilium.gateway.smart.urls import is_safe
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s, wall_s

ASSERTION_S: Final = 240
TOKEN_S: Final = 300
"""The assumed token lifetime if the server omits `expires_in`."""
SPARE_S: Final = 15
SKEW_S: Final = 30
_TIMES: Final = aiohttp.ClientTimeout(total=30.0)
_BEARER: Final = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"


class Login:
    """Obtains an access token on demand and renews it before it expires."""

    def __init__(self, session: aiohttp.ClientSession, source: Source, key: PrivateKey) -> None:
        self._session = session
        self._key = key
        self._source = source
        self._turn = asyncio.Lock()
        self._token = ""
        self._until_s = 0.0
        self._ahead_s = 0.0
        """The measured skew of the server's clock, set only if it is large enough to invalidate assertions."""

    async def headers(self) -> Mapping[str, str]:
        """Return the Authorization header, renewing the token if necessary.

        Raises:
            Refused: `following.denied`, `following.unreachable` or `following.elsewhere`.
        """
        async with self._turn:
            if monotonic_s() >= self._until_s:
                await self._renew()
        return {"Authorization": f"Bearer {self._token}"}

    def forget(self) -> None:
        """Discard the token after the server has rejected it."""
        self._until_s = 0.0

    async def _renew(self) -> None:
        address = self._source.token_url or await self._found()
        if not is_safe(address):
            raise Refused(
                "following.bad_source",
                f"{address}: the token endpoint must use https://, or http:// on this computer",
            )
        began_s = monotonic_s()
        found = await self._ask(address)
        token, lasts_s = found.get("access_token"), found.get("expires_in", TOKEN_S)
        if not isinstance(token, str) or not token.isascii() or not token.isprintable():
            raise Refused("following.denied", "the token response has no valid access_token")
        lasts_s = lasts_s if isinstance(lasts_s, int | float) and lasts_s > 0 else TOKEN_S
        self._token, self._until_s = token, began_s + max(lasts_s - SPARE_S, lasts_s / 2)

    async def _found(self) -> str:
        """Discover the token endpoint from the server's SMART configuration."""
        address = f"{self._source.base}/.well-known/smart-configuration"
        try:
            found = await Fetcher(self._session).json(address)
        except Refused as refusal:
            raise Refused("following.unreachable", refusal.detail) from None
        said = found.get("token_endpoint")
        if not isinstance(said, str):
            raise Refused("following.denied", f"{address} names no token_endpoint")
        return self._source.within(said)

    async def _ask(self, address: str) -> dict[str, Any]:
        """Request a token, retrying once with the server's time if the clocks differ too much."""
        try:
            async with self._posted(address) as answer:
                if answer.status not in (400, 401) or not self._learns_time(answer.headers):
                    return await _token(answer, address)
            async with self._posted(address) as answer:
                return await _token(answer, address)
        except aiohttp.ClientSSLError as error:
            raise Refused("following.untrusted", str(error.__cause__ or error)[:300]) from None
        except (aiohttp.ClientError, TimeoutError) as error:
            raise Refused("following.unreachable", f"{address}: {str(error) or 'no answer'}") from None

    def _posted(self, address: str) -> _RequestContextManager:
        form = {
            "grant_type": "client_credentials",
            "scope": self._source.scope,
            "client_assertion_type": _BEARER,
            "client_assertion": self._assertion(address),
        }
        headers = {"Accept": "application/json"}
        return self._session.post(address, data=form, headers=headers, allow_redirects=False, timeout=_TIMES)

    def _learns_time(self, headers: Mapping[str, str]) -> bool:
        """Update the clock skew from the Date header, and return whether it changed significantly."""
        try:
            ahead_s = parsedate_to_datetime(headers["Date"]).timestamp() - wall_s()
        except (KeyError, ValueError, TypeError):
            return False
        if abs(ahead_s - self._ahead_s) < SKEW_S:
            return False
        self._ahead_s = ahead_s
        return True

    def _assertion(self, address: str) -> str:
        key, now_s = self._key, int(wall_s() + self._ahead_s)
        header = {"typ": "JWT", "alg": ALGORITHMS[key.key_type]} | ({"kid": key.kid} if key.kid else {})
        who = self._source.client_id
        claims = {
            "iss": who,
            "sub": who,
            "aud": address,
            "jti": str(uuid4()),
            "iat": now_s,
            "exp": now_s + ASSERTION_S,
        }
        return jwt.encode(header, claims, key, algorithms=list(ALGORITHMS.values()))


async def _token(answer: aiohttp.ClientResponse, address: str) -> dict[str, Any]:
    code = (
        "following.unreachable" if answer.status in (408, 429) or answer.status >= 500 else "following.denied"
    )
    try:
        return await read_object(answer, address)
    except Refused as refusal:
        raise Refused(code, refusal.detail) from None
