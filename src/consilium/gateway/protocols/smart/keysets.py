"""Fetch and cache the JWK sets of applications and the identity provider.

An unknown key id triggers a refresh, which allows key rotation. Refreshes are limited to one per REFRESH_MIN_S,
because any caller can send an unknown key id. A set is never reused for longer than its Cache-Control header allows.

Source: RFC 7517.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence
from typing import Any, Final

import aiohttp
import msgspec
from joserfc.jwk import KeySet

from consilium.formats import signed_tokens
from consilium.gateway.protocols.smart.urls import is_safe
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s

KEYS_MAX: Final = 16
PUBLISHED_KEYS_MAX: Final = 256
"""The limit for a fetched set, whose size the operator does not control."""
JSON_BYTES_MAX: Final = 256 * 1024
FETCH_TIMEOUT_S: Final = 5.0
CACHE_LIFETIME_S: Final = 3_600.0
REFRESH_MIN_S: Final = 30.0
CACHED_URLS_MAX: Final = 1_024


class Fetcher:
    """Fetches JSON documents and key sets from configured URLs."""

    def __init__(self, session: aiohttp.ClientSession) -> None:
        self.session: Final = session
        self._cache_by_url: dict[str, tuple[float, float, KeySet]] = {}
        """The fetch time, lifetime in seconds and keys of each URL."""
        self._locks_by_url: dict[str, asyncio.Lock] = {}

    async def json(self, url: str) -> dict[str, Any]:
        """Fetch a JSON object. Raises Refused `smart.unreachable`."""
        return (await self._fetch(url))[0]

    async def _fetch(self, url: str) -> tuple[dict[str, Any], float]:
        """Return a JSON object, and the seconds for which it may be reused."""
        if not is_safe(url):
            raise Refused("smart.unreachable", f"{url}: the URL must use HTTPS or point to this computer")
        try:
            async with self.session.get(
                url,
                allow_redirects=False,
                headers={"Accept": "application/json"},
                timeout=aiohttp.ClientTimeout(total=FETCH_TIMEOUT_S),
            ) as response:
                return await read_object(response, url), _lifetime_s(
                    response.headers.get("Cache-Control", "")
                )
        except (aiohttp.ClientError, TimeoutError) as error:
            raise Refused("smart.unreachable", f"{url}: {str(error) or 'no answer'}") from None

    async def keys(self, url: str, required_kid: str | None = None, *, refresh: bool = False) -> KeySet:
        """Return the key set at a URL. Fetch it again if the cached set does not contain the key id `required_kid`.

        With `refresh`, fetch it again in any case. A cached set that is younger than `REFRESH_MIN_S` is not replaced.

        Raises:
            Refused: `smart.bad_keys` or `smart.unreachable`.
        """
        async with self._locks_by_url.setdefault(url, asyncio.Lock()):
            now_s = monotonic_s()
            cache_entry = self._cache_by_url.get(url)
            if cache_entry is not None:
                fetched_s, lifetime_s, key_set_at_url = cache_entry
                lacks_key = required_kid is not None and required_kid not in kids_of(key_set_at_url)
                if now_s - fetched_s < min(
                    lifetime_s, REFRESH_MIN_S if refresh or lacks_key else CACHE_LIFETIME_S
                ):
                    return key_set_at_url
            document, lifetime_s = await self._fetch(url)
            key_set_at_url = key_set(document, url, PUBLISHED_KEYS_MAX)
            if len(self._cache_by_url) >= CACHED_URLS_MAX:
                self._cache_by_url.clear()
            self._cache_by_url[url] = (now_s, lifetime_s, key_set_at_url)
            return key_set_at_url


def _lifetime_s(cache_control: str) -> float:
    directives = cache_control.lower()
    if "no-store" in directives or "no-cache" in directives:
        return 0.0
    age = re.search(r"\bmax-age=([0-9]{1,9})", directives)
    return CACHE_LIFETIME_S if age is None else float(age[1])


async def read_body(response: aiohttp.ClientResponse, url: str) -> bytes:
    """Read a response's body, with a size limit. Raises Refused `smart.unreachable`."""
    raw = b""
    async for chunk in response.content.iter_any():
        raw += chunk
        if len(raw) > JSON_BYTES_MAX:
            raise Refused("smart.unreachable", f"{url}: more than {JSON_BYTES_MAX} bytes")
    return raw


async def read_object(
    response: aiohttp.ClientResponse, url: str, expected_errors: Sequence[str] = ()
) -> dict[str, Any]:
    """Read a JSON object from a response, with a size limit. Raises Refused `smart.unreachable`.

    A response that reports one of the OAuth errors `expected_errors` is returned too.
    """
    try:
        document = msgspec.json.decode(await read_body(response, url))
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        document = None
    if (
        response.status in (400, 401, 403)
        and isinstance(document, dict)
        and document.get("error") in expected_errors
    ):
        return document
    if response.status != 200 or not isinstance(document, dict):
        error_text = (
            document.get("error_description") or document.get("error") if isinstance(document, dict) else None
        )
        raise Refused(
            "smart.unreachable",
            f"{url}: status {response.status}: {str(error_text or 'no JSON object')[:200]}",
        )
    return document


def key_set(document: dict[str, Any], source: str, keys_max: int = KEYS_MAX) -> KeySet:
    """Validate a set of public keys, and import those that are usable. Raises Refused `smart.bad_keys`."""
    keys = document.get("keys")
    if (
        not isinstance(keys, list)
        or not 0 < len(keys) <= keys_max
        or not all(isinstance(key, dict) for key in keys)
    ):
        raise Refused("smart.bad_keys", f"{source}: expected a JWK set with 1 to {keys_max} keys")
    if any("d" in key or key.get("kty") == "oct" for key in keys):
        raise Refused(
            "smart.bad_keys", f"{source}: the key set contains a secret key. Give only the public keys"
        )
    try:
        return signed_tokens.usable_keys(keys)
    except ValueError as error:
        raise Refused("smart.bad_keys", f"{source}: {error}") from None


def kids_of(keys: KeySet) -> set[str | None]:
    """Return the key ids in a set."""
    return {key.kid for key in keys.keys}
