"""A passwordless demo login that lists the staff.

It starts only on a loopback address. It also rejects remote clients and other Host names, which prevents DNS
rebinding.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final
from urllib.parse import urlsplit

from aiohttp import web

from consilium.gateway.smart.oauth import EndpointUrls
from consilium.gateway.smart.provider import Attempt, AuthenticatedUser, LogoutEvent
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_s
from consilium.runtime.net.listener import is_loopback

PATH: Final = "demo"


class DemoLogin:
    """Implements `provider.Provider`. `host` is what the endpoint listens on. Raises Refused `smart.demo_is_local`."""

    def __init__(self, place: EndpointUrls, host: str) -> None:
        public = urlsplit(place.fhir).hostname or ""
        for one in (host, public):
            if not is_loopback(one):
                raise Refused("smart.demo_is_local", f"{one or 'nothing'} is not a loopback address")
        self._place = place

    async def address(self, attempt: Attempt) -> str:
        """Return the URL of the demo login page."""
        return f"{self._place.issuer}/{PATH}?state={attempt.state}"

    async def who(self, attempt: Attempt, returned: Mapping[str, str]) -> AuthenticatedUser:
        """Return the user who was selected on the page."""
        subject = returned.get("subject", "")
        if not subject:
            raise Refused("smart.login_failed", "no user was selected")
        return AuthenticatedUser(subject, subject, authenticated_s=int(wall_s()))

    async def left(self, token: str) -> LogoutEvent:
        """Raise Refused `smart.login_failed`, because the demo has no back-channel logout."""
        raise Refused("smart.login_failed", "the demo login does not support back-channel logout")


def require_loopback_request(request: web.Request) -> None:
    """Raise Refused `smart.demo_is_local` unless both the client's address and the Host header are loopback."""
    named = urlsplit(f"//{request.host}").hostname or ""
    for one in (request.remote or "", named):
        if not is_loopback(one):
            raise Refused("smart.demo_is_local", f"{one or 'nothing'} is not a loopback address")
