"""A passwordless demo login that lists the staff.

It starts only on a loopback address. It also rejects remote clients and other Host names, which prevents DNS
rebinding.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final
from urllib.parse import urlsplit

from aiohttp import web

from consilium.gateway.protocols.smart.oauth import EndpointUrls
from consilium.gateway.protocols.smart.provider import Attempt, AuthenticatedUser, LogoutEvent
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_s
from consilium.runtime.net.listener import is_loopback

PATH: Final = "demo"


class DemoLogin:
    """Implements `provider.Provider`. `host` is what the endpoint listens on. Raises Refused `smart.demo_is_local`."""

    def __init__(self, urls: EndpointUrls, host: str) -> None:
        public_host = urlsplit(urls.fhir).hostname or ""
        for checked_host in (host, public_host):
            if not is_loopback(checked_host):
                raise Refused("smart.demo_is_local", f"{checked_host or 'nothing'} is not a loopback address")
        self._urls = urls

    async def address(self, attempt: Attempt) -> str:
        """Return the URL of the demo login page."""
        return f"{self._urls.issuer}/{PATH}?state={attempt.state}"

    async def identify_user(
        self, attempt: Attempt, callback_parameters: Mapping[str, str]
    ) -> AuthenticatedUser:
        """Return the user who was selected on the page."""
        subject = callback_parameters.get("subject", "")
        if not subject:
            raise Refused("smart.login_failed", "no user was selected")
        return AuthenticatedUser(subject, subject, authenticated_s=int(wall_s()))

    async def validate_logout(self, token: str) -> LogoutEvent:
        """Raise Refused `smart.login_failed`, because the demo has no back-channel logout."""
        raise Refused("smart.login_failed", "the demo login does not support back-channel logout")


def require_loopback_request(request: web.Request) -> None:
    """Raise Refused `smart.demo_is_local` unless both the client's address and the Host header are loopback."""
    host_header = urlsplit(f"//{request.host}").hostname or ""
    for checked_host in (request.remote or "", host_header):
        if not is_loopback(checked_host):
            raise Refused("smart.demo_is_local", f"{checked_host or 'nothing'} is not a loopback address")
