"""The demo's login: a page that lists the staff, and asks for no password.

It is for trying things out on one computer. It refuses to run where the endpoint has an address that others reach, and
answers nobody who comes from elsewhere or under another name (a page of another site that made its name point here).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final
from urllib.parse import urlsplit

from aiohttp import web

from consilium.gateway.smart.oauth import Place
from consilium.gateway.smart.provider import Attempt, Left, Who
from consilium.ledger.errors import Refused
from consilium.runtime.net.listener import is_loopback

PATH: Final = "demo"


class DemoLogin:
    """Implements `provider.Provider`. `host` is what the endpoint listens on. Raises Refused `smart.demo_is_local`."""

    def __init__(self, place: Place, host: str) -> None:
        public = urlsplit(place.fhir).hostname or ""
        for one in (host, public):
            if not is_loopback(one):
                raise Refused("smart.demo_is_local", f"{one or 'nothing'} is not this computer alone")
        self._place = place

    async def address(self, attempt: Attempt) -> str:
        """See Provider."""
        return f"{self._place.issuer}/{PATH}?state={attempt.state}"

    async def who(self, attempt: Attempt, returned: Mapping[str, str]) -> Who:
        """See Provider."""
        subject = returned.get("subject", "")
        if not subject:
            raise Refused("smart.login_failed", "nobody was chosen")
        return Who(subject, subject)

    async def left(self, token: str) -> Left:
        """See Provider."""
        raise Refused("smart.login_failed", "the demo's login tells nobody who has left")


def require_here(request: web.Request) -> None:
    """Raises Refused `smart.demo_is_local`."""
    named = urlsplit(f"//{request.host}").hostname or ""
    for one in (request.remote or "", named):
        if not is_loopback(one):
            raise Refused("smart.demo_is_local", f"{one or 'nothing'} is not this computer alone")
