"""Where notifications may go, and how they get there.

Who names an address makes this computer call it. So it calls nothing inside the institution's network unless the
operator lists it. A name is resolved, what it means is checked, and the connection goes to what was checked; an answer
that leads elsewhere is not followed.

Source: RFC 6890 (addresses that are not of the internet), RFC 6052, RFC 3056, RFC 4380 (IPv4 within IPv6).
"""

from __future__ import annotations

import asyncio
import ipaddress
import socket
from collections.abc import Sequence
from typing import Final
from urllib.parse import urlsplit

import aiohttp
from aiohttp import hdrs
from aiohttp.abc import AbstractResolver, ResolveResult

from consilium.gateway.smart.clients import is_safe
from consilium.gateway.subscriptions.requests import Asked, split_header
from consilium.ledger.errors import Refused
from consilium.runtime.net.listener import LOOPBACK, is_address

HOOKS_AT_ONCE: Final = 32
_CARRIERS: Final = [ipaddress.ip_network(one) for one in ("64:ff9b::/96", "2002::/16", "2001::/32")]
"""Addresses of IPv6 that lead to one of IPv4, which may be inside."""


class Inside(OSError):
    """A name means an address that is not to be called."""


class Hooks:
    """`networks` are those inside that may be called, `is_tried` says that this computer may be: the endpoint answers
    nobody else. `resolver` finds what names mean."""

    def __init__(
        self, networks: Sequence[str], *, is_tried: bool, resolver: AbstractResolver | None = None
    ) -> None:
        listed = [*networks, *(["127.0.0.0/8", "::1/128"] if is_tried else [])]
        self._listed = [ipaddress.ip_network(one) for one in listed]
        self._resolver = resolver
        self._http: aiohttp.ClientSession | None = None
        self._room = asyncio.Semaphore(HOOKS_AT_ONCE)

    def may_call(self, address: str) -> bool:
        """Whether an IP address is of the internet, or listed."""
        found = ipaddress.ip_address(address.partition("%")[0])
        if isinstance(found, ipaddress.IPv6Address) and found.ipv4_mapped is not None:
            found = found.ipv4_mapped
        if any(found in one for one in self._listed):
            return True
        return found.is_global and not found.is_multicast and not any(found in one for one in _CARRIERS)

    def require(self, endpoint: str) -> None:
        """Raises Refused `gateway.hook_refused` for what can be no hook, as far as the address itself says it."""
        if not is_safe(endpoint):
            raise Refused("gateway.hook_refused", "expected https://, or http:// on this computer")
        host = urlsplit(endpoint).hostname or ""
        if (host == LOOPBACK and not self.may_call("127.0.0.1")) or (
            is_address(host) and not self.may_call(host)
        ):
            raise Refused("gateway.hook_refused", f"{host} is inside the institution's network")

    async def post(self, asked: Asked, body: bytes) -> str:
        """Send a notification. Empty where the hook took it, else a sentence that says why not."""
        try:
            self.require(asked.endpoint)
        except Refused as refusal:
            return f"The hook may not be called: {refusal.detail}."
        headers = {hdrs.CONTENT_TYPE: "application/fhir+json", **dict(map(split_header, asked.headers))}
        limit = aiohttp.ClientTimeout(total=asked.answer_s)
        async with self._room:
            try:
                async with self._session().post(
                    asked.endpoint, data=body, headers=headers, allow_redirects=False, timeout=limit
                ) as answer:
                    status = answer.status
            except TimeoutError:
                return f"The hook did not answer within {asked.answer_s} s."
            except aiohttp.ClientConnectorError as error:
                if isinstance(error.os_error, Inside):
                    return "The hook may not be called: its name leads inside the institution's network."
                return "The hook cannot be reached."
            except (aiohttp.ClientError, ValueError) as error:
                return f"The hook gave no answer of HTTP ({type(error).__name__})."
        if 300 <= status < 400:
            return f"The hook answered {status}: redirections are not followed."
        return "" if 200 <= status < 300 else f"The hook answered {status}."

    async def close(self) -> None:
        """Call nobody any more."""
        if self._http is not None:
            await self._http.close()

    def _session(self) -> aiohttp.ClientSession:
        if self._http is None:
            resolver = _Checked(self, self._resolver or aiohttp.ThreadedResolver())
            # a connection that is kept would outlive what was checked
            connector = aiohttp.TCPConnector(resolver=resolver, use_dns_cache=False, force_close=True)
            self._http = aiohttp.ClientSession(connector=connector, cookie_jar=aiohttp.DummyCookieJar())
        return self._http


class _Checked(AbstractResolver):
    """Gives out no address that may not be called: aiohttp connects to what it gives out."""

    def __init__(self, hooks: Hooks, resolver: AbstractResolver) -> None:
        self._hooks = hooks
        self._resolver = resolver

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_UNSPEC
    ) -> list[ResolveResult]:
        """Raises `Inside` where one of the addresses is."""
        found = await self._resolver.resolve(host, port, family)
        for one in found:
            address = one["host"]
            is_elsewhere = host == LOOPBACK and not ipaddress.ip_address(address).is_loopback
            if is_elsewhere or not self._hooks.may_call(address):
                raise Inside(f"{host} is inside")
        return found

    async def close(self) -> None:
        """See AbstractResolver."""
        await self._resolver.close()
