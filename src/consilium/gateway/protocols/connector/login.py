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

from consilium.gateway.protocols.connector.keys import ALGORITHMS, PrivateKey
from consilium.gateway.protocols.connector.source import Source
from consilium.gateway.protocols.smart.keysets import Fetcher, read_object
from consilium.gateway.protocols.smart.urls import is_safe
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s, wall_s

ASSERTION_S: Final = 240
TOKEN_S: Final = 300
"""The assumed token lifetime if the server omits `expires_in`."""
RENEWAL_MARGIN_S: Final = 15
SKEW_S: Final = 30
_TIMEOUT: Final = aiohttp.ClientTimeout(total=30.0)
_BEARER: Final = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"


class Login:
    """Obtains an access token on demand and renews it before it expires."""

    def __init__(self, session: aiohttp.ClientSession, source: Source, key: PrivateKey) -> None:
        self._session = session
        self._key = key
        self._source = source
        self._renewal_lock = asyncio.Lock()
        self._token = ""
        self._renew_at_s = 0.0
        self._clock_skew_s = 0.0
        """The measured skew of the server's clock, set only if it is large enough to invalidate assertions."""

    async def headers(self) -> Mapping[str, str]:
        """Return the Authorization header, renewing the token if necessary.

        Raises:
            Refused: `following.denied`, `following.unreachable` or `following.elsewhere`.
        """
        async with self._renewal_lock:
            if monotonic_s() >= self._renew_at_s:
                await self._renew()
        return {"Authorization": f"Bearer {self._token}"}

    def forget(self) -> None:
        """Discard the token after the server has rejected it."""
        self._renew_at_s = 0.0

    async def _renew(self) -> None:
        token_url = self._source.token_url or await self._discover_token_url()
        if not is_safe(token_url):
            raise Refused(
                "following.bad_source",
                f"{token_url}: the token endpoint must use https://, or http:// on this computer",
            )
        began_s = monotonic_s()
        token_response = await self._request_token(token_url)
        token, lifetime_s = token_response.get("access_token"), token_response.get("expires_in", TOKEN_S)
        if not isinstance(token, str) or not token.isascii() or not token.isprintable():
            raise Refused("following.denied", "the token response has no valid access_token")
        lifetime_s = lifetime_s if isinstance(lifetime_s, int | float) and lifetime_s > 0 else TOKEN_S
        self._token, self._renew_at_s = token, began_s + max(lifetime_s - RENEWAL_MARGIN_S, lifetime_s / 2)

    async def _discover_token_url(self) -> str:
        """Discover the token endpoint from the server's SMART configuration."""
        address = f"{self._source.base}/.well-known/smart-configuration"
        try:
            smart_configuration = await Fetcher(self._session).json(address)
        except Refused as refusal:
            raise Refused("following.unreachable", refusal.detail) from None
        token_endpoint = smart_configuration.get("token_endpoint")
        if not isinstance(token_endpoint, str):
            raise Refused("following.denied", f"{address} names no token_endpoint")
        return self._source.resolve_url(token_endpoint)

    async def _request_token(self, token_url: str) -> dict[str, Any]:
        """Request a token, retrying once with the server's time if the clocks differ too much."""
        try:
            async with self._post_assertion(token_url) as response:
                if response.status not in (400, 401) or not self._update_clock_skew(response.headers):
                    return await _read_token_response(response, token_url)
            async with self._post_assertion(token_url) as response:
                return await _read_token_response(response, token_url)
        except aiohttp.ClientSSLError as error:
            raise Refused("following.untrusted", str(error.__cause__ or error)[:300]) from None
        except (aiohttp.ClientError, TimeoutError) as error:
            raise Refused("following.unreachable", f"{token_url}: {str(error) or 'no answer'}") from None

    def _post_assertion(self, token_url: str) -> _RequestContextManager:
        form = {
            "grant_type": "client_credentials",
            "scope": self._source.scope,
            "client_assertion_type": _BEARER,
            "client_assertion": self._assertion(token_url),
        }
        headers = {"Accept": "application/json"}
        return self._session.post(
            token_url, data=form, headers=headers, allow_redirects=False, timeout=_TIMEOUT
        )

    def _update_clock_skew(self, headers: Mapping[str, str]) -> bool:
        """Update the clock skew from the Date header, and return whether it changed significantly."""
        try:
            skew_s = parsedate_to_datetime(headers["Date"]).timestamp() - wall_s()
        except KeyError, ValueError, TypeError:
            return False
        if abs(skew_s - self._clock_skew_s) < SKEW_S:
            return False
        self._clock_skew_s = skew_s
        return True

    def _assertion(self, token_url: str) -> str:
        key, now_s = self._key, int(wall_s() + self._clock_skew_s)
        header = {"typ": "JWT", "alg": ALGORITHMS[key.key_type]} | ({"kid": key.kid} if key.kid else {})
        client_id = self._source.client_id
        claims = {
            "iss": client_id,
            "sub": client_id,
            "aud": token_url,
            "jti": str(uuid4()),
            "iat": now_s,
            "exp": now_s + ASSERTION_S,
        }
        return jwt.encode(header, claims, key, algorithms=list(ALGORITHMS.values()))


async def _read_token_response(response: aiohttp.ClientResponse, token_url: str) -> dict[str, Any]:
    code = (
        "following.unreachable"
        if response.status in (408, 429) or response.status >= 500
        else "following.denied"
    )
    try:
        return await read_object(response, token_url)
    except Refused as refusal:
        raise Refused(code, refusal.detail) from None
