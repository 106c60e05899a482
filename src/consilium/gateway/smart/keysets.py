"""Fetch and cache the JWK sets of applications and the identity provider.

An unknown key id triggers a refresh, which allows key rotation. Refreshes are limited to one per REFRESH_MIN_S,
because any caller can send an unknown key id. A set is never reused for longer than its Cache-Control header allows.

Source: RFC 7517.
"""

from __future__ import annotations

import asyncio
import re
from typing import Any, Final

import aiohttp
import msgspec
from joserfc.errors import JoseError
from joserfc.jwk import KeySet

from consilium.gateway.smart.urls import is_safe
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s

KEYS_MAX: Final = 16
JSON_BYTES_MAX: Final = 256 * 1024
FETCH_TIMEOUT_S: Final = 5.0
KEPT_S: Final = 3_600.0
REFRESH_MIN_S: Final = 30.0
ADDRESSES_KEPT_MAX: Final = 1_024


class Fetcher:
    """Fetches JSON documents and key sets from configured URLs."""

    def __init__(self, session: aiohttp.ClientSession) -> None:
        self.session: Final = session
        self._sets: dict[str, tuple[float, float, KeySet]] = {}
        """The fetch time, lifetime in seconds and keys of each URL."""
        self._turns: dict[str, asyncio.Lock] = {}

    async def json(self, url: str) -> dict[str, Any]:
        """Fetch a JSON object. Raises Refused `smart.unreachable`."""
        return (await self._fetch(url))[0]

    async def _fetch(self, url: str) -> tuple[dict[str, Any], float]:
        """Return a JSON object, and the seconds for which it may be reused."""
        if not is_safe(url):
            raise Refused("smart.unreachable", f"{url}: neither HTTPS nor on this computer")
        try:
            async with self.session.get(
                url,
                allow_redirects=False,
                headers={"Accept": "application/json"},
                timeout=aiohttp.ClientTimeout(total=FETCH_TIMEOUT_S),
            ) as answer:
                return await read_object(answer, url), _lifetime_s(answer.headers.get("Cache-Control", ""))
        except (aiohttp.ClientError, TimeoutError) as error:
            raise Refused("smart.unreachable", f"{url}: {str(error) or 'no answer'}") from None

    async def keys(self, url: str, lacking: str | None = None) -> KeySet:
        """Return the key set at a URL, refreshing the cache if it lacks the key id `lacking`.

        Raises:
            Refused: `smart.bad_keys` or `smart.unreachable`.
        """
        async with self._turns.setdefault(url, asyncio.Lock()):
            now_s = monotonic_s()
            known = self._sets.get(url)
            if known is not None:
                fetched_s, lifetime_s, found = known
                is_there = lacking is None or lacking in kids_of(found)
                if now_s - fetched_s < min(lifetime_s, KEPT_S if is_there else REFRESH_MIN_S):
                    return found
            document, lifetime_s = await self._fetch(url)
            found = key_set(document, url)
            if len(self._sets) >= ADDRESSES_KEPT_MAX:
                self._sets.clear()
            self._sets[url] = (now_s, lifetime_s, found)
            return found


def _lifetime_s(cache_control: str) -> float:
    directives = cache_control.lower()
    if "no-store" in directives or "no-cache" in directives:
        return 0.0
    age = re.search(r"\bmax-age=([0-9]{1,9})", directives)
    return KEPT_S if age is None else float(age[1])


async def read_object(answer: aiohttp.ClientResponse, url: str) -> dict[str, Any]:
    """Read a JSON object from a response, with a size limit. Raises Refused `smart.unreachable`."""
    raw = b""
    async for part in answer.content.iter_any():
        raw += part
        if len(raw) > JSON_BYTES_MAX:
            raise Refused("smart.unreachable", f"{url}: more than {JSON_BYTES_MAX} bytes")
    try:
        found = msgspec.json.decode(raw)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        found = None
    if answer.status != 200 or not isinstance(found, dict):
        told = found.get("error_description") or found.get("error") if isinstance(found, dict) else None
        raise Refused(
            "smart.unreachable", f"{url}: status {answer.status}: {str(told or 'no JSON object')[:200]}"
        )
    return found


def key_set(found: dict[str, Any], where: str) -> KeySet:
    """Validate and import a set of public keys. Raises Refused `smart.bad_keys`."""
    keys = found.get("keys")
    if (
        not isinstance(keys, list)
        or not 0 < len(keys) <= KEYS_MAX
        or not all(isinstance(one, dict) for one in keys)
    ):
        raise Refused("smart.bad_keys", f"{where}: expected a JWK set with 1 to {KEYS_MAX} keys")
    if any("d" in one or one.get("kty") == "oct" for one in keys):
        raise Refused(
            "smart.bad_keys", f"{where}: the key set contains a secret key. Give only the public keys"
        )
    try:
        return KeySet.import_key_set({"keys": keys})
    except (JoseError, ValueError, TypeError, KeyError) as error:
        raise Refused("smart.bad_keys", f"{where}: {error}") from None


def kids_of(keys: KeySet) -> set[str | None]:
    """Return the key ids in a set."""
    return {one.kid for one in keys.keys}
