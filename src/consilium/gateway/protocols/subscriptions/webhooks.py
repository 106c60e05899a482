"""Deliver notifications to webhooks, with protection against server-side request forgery.

Private addresses are rejected unless the operator lists them. Connections go only to the resolved addresses that
were checked, and redirects are not followed. A proxy is given the checked address, and never the host name.

Source: RFC 6890 (special-purpose addresses), RFC 6052, RFC 3056, RFC 4380 (IPv4 within IPv6).
"""

from __future__ import annotations

import asyncio
import ipaddress
import socket
from collections.abc import Sequence
from contextlib import suppress
from typing import Final
from urllib.parse import urlsplit

import aiohttp
from aiohttp import hdrs
from aiohttp.abc import AbstractResolver
from yarl import URL

from consilium.gateway.protocols.smart.urls import is_safe
from consilium.gateway.protocols.subscriptions.models import Message
from consilium.gateway.protocols.subscriptions.requests import SubscriptionSettings, split_header
from consilium.ledger.errors import Refused
from consilium.runtime.net.listener import LOOPBACK, is_address
from consilium.runtime.net.outbound import DIRECT, Outbound

CONCURRENT_CALLS_MAX: Final = 32
CONNECT_TIMEOUT_S: Final = 2.0
"""How long to wait for a connection if the host has another address to try."""
NOT_DELETED: Final = frozenset({404, 405, 410, 501})
"""The statuses for which a DELETE is not retried, because FHIR R4 does not require a webhook to accept that method."""
_IPV4_EMBEDDING_RANGES: Final = [
    ipaddress.ip_network(cidr) for cidr in ("64:ff9b::/96", "2002::/16", "2001::/32")
]
"""IPv6 ranges that embed an IPv4 address, which may be private."""


class ForbiddenAddress(OSError):
    """A host name resolves to an address that is not allowed."""


class WebhookClient:
    """The webhook client. `networks` are the allowed private networks, and `is_tried` also allows loopback."""

    def __init__(
        self,
        networks: Sequence[str],
        *,
        is_tried: bool,
        resolver: AbstractResolver | None = None,
        outbound: Outbound = DIRECT,
    ) -> None:
        allowed_cidrs = [*networks, *(["127.0.0.0/8", "::1/128"] if is_tried else [])]
        self._allowed_networks = [ipaddress.ip_network(cidr) for cidr in allowed_cidrs]
        self._resolver = resolver
        self._outbound = outbound
        self._http: aiohttp.ClientSession | None = None
        self._call_slots = asyncio.Semaphore(CONCURRENT_CALLS_MAX)

    def may_call(self, address: str) -> bool:
        """Return whether an IP address is public or in an allowed network."""
        ip = ipaddress.ip_address(address.partition("%")[0])
        if isinstance(ip, ipaddress.IPv6Address) and ip.ipv4_mapped is not None:
            ip = ip.ipv4_mapped
        if any(ip in network for network in self._allowed_networks):
            return True
        return (
            ip.is_global
            and not ip.is_multicast
            and not any(ip in network for network in _IPV4_EMBEDDING_RANGES)
        )

    def require(self, endpoint: str) -> None:
        """Validate a webhook URL without resolving its host. Raises Refused `gateway.hook_refused`."""
        if not is_safe(endpoint):
            raise Refused("gateway.hook_refused", "expected https://, or http:// on this computer")
        host = urlsplit(endpoint).hostname or ""
        if (host == LOOPBACK and not self.may_call("127.0.0.1")) or (
            is_address(host) and not self.may_call(host)
        ):
            raise Refused("gateway.hook_refused", f"{host} is inside the institution's network")

    async def post(self, settings: SubscriptionSettings, message: Message) -> str:
        """Send a notification. Return an empty string on success, or else the reason for the failure."""
        try:
            self.require(settings.endpoint)
        except Refused as refusal:
            return f"The webhook is not allowed: {refusal.detail}."
        headers = {hdrs.CONTENT_TYPE: message.media_type, **dict(map(split_header, settings.headers))}
        url = urlsplit(settings.endpoint)
        if message.path:
            url = url._replace(path=f"{url.path.rstrip('/')}/{message.path}")
        async with self._call_slots:
            try:
                async with asyncio.timeout(settings.answer_s):
                    status = await self._send(message, URL(url.geturl()), headers)
            except TimeoutError:
                return f"The webhook did not respond within {settings.answer_s} s."
            except ForbiddenAddress:
                return (
                    "The webhook is not allowed: its host name resolves to an address inside the "
                    "institution's network."
                )
            except aiohttp.ClientHttpProxyError as error:
                return f"The institution's proxy refused the connection with status {error.status}."
            except aiohttp.ClientConnectorCertificateError as error:
                reason = getattr(error.certificate_error, "verify_message", "")
                return f"The webhook's TLS certificate was rejected: {reason.rstrip('.')}."
            except aiohttp.ClientConnectorError, socket.gaierror:
                return "The webhook cannot be reached."
            except (aiohttp.ClientError, OSError, ValueError) as error:
                return f"The webhook did not return a valid HTTP response ({type(error).__name__})."
        if message.method == hdrs.METH_DELETE and status in NOT_DELETED:
            return ""
        if 300 <= status < 400:
            return f"The webhook returned status {status}: redirects are not followed."
        return "" if 200 <= status < 300 else f"The webhook returned status {status}."

    async def close(self) -> None:
        """Close the HTTP session."""
        if self._http is not None:
            await self._http.close()

    async def _send(self, message: Message, url: URL, headers: dict[str, str]) -> int:
        """Send a request to the first checked address that accepts a connection, and return the status."""
        host = url.raw_host or ""
        *other_addresses, last_address = await self._checked_addresses(host, url.port or 0)
        for address in other_addresses:
            with suppress(
                aiohttp.ClientConnectorError, aiohttp.ClientHttpProxyError, aiohttp.ConnectionTimeoutError
            ):
                return await self._send_to(address, message, url, headers, CONNECT_TIMEOUT_S)
        return await self._send_to(last_address, message, url, headers, None)

    async def _send_to(
        self,
        address: str,
        message: Message,
        url: URL,
        headers: dict[str, str],
        connect_timeout_s: float | None,
    ) -> int:
        if self._http is None:
            # Without connection reuse, two host names at one address never share a verified certificate.
            self._http = self._outbound.session(force_close=True)
        async with self._http.request(
            message.method,
            url.with_host(address),
            data=message.body,
            headers=headers | {hdrs.HOST: url.host_port_subcomponent or ""},
            server_hostname=url.raw_host if url.scheme == "https" else None,
            allow_redirects=False,
            timeout=aiohttp.ClientTimeout(sock_connect=connect_timeout_s),
        ) as response:
            return response.status

    async def _checked_addresses(self, host: str, port: int) -> list[str]:
        """Resolve a host. Raises `ForbiddenAddress` if any of its addresses is not allowed."""
        if is_address(host):
            addresses = [host]
        else:
            resolved_hosts = await (self._resolver or aiohttp.ThreadedResolver()).resolve(
                host, port, socket.AF_UNSPEC
            )
            addresses = [resolved_host["host"] for resolved_host in resolved_hosts]
        for address in addresses:
            is_fake_loopback = host == LOOPBACK and not ipaddress.ip_address(address).is_loopback
            if is_fake_loopback or not self.may_call(address):
                raise ForbiddenAddress(f"{host} resolves to an address that is not allowed")
        return addresses
