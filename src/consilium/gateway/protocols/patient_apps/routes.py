"""The routes of the approval flow, and the `PatientApps` that the authorisation server uses.

GET       /smart/apps/requests/{request}    what an application requests
POST      /smart/apps/requests/{request}    approve it
DELETE    /smart/apps/requests/{request}    decline it
GET       /smart/apps/return                send the browser back to the application
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from aiohttp import web

from consilium.client.session import Session
from consilium.gateway.protocols.patient_apps.flow import ApprovalFlow
from consilium.gateway.protocols.patient_apps.guests import Approval, guest_session
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.protocols.smart.routes.http_adapters import to_http_response
from consilium.gateway.protocols.smart.routes.people import browser_cookie, with_error_page
from consilium.gateway.protocols.smart.server import Server
from consilium.gateway.protocols.smart.store import Grant
from consilium.ledger.errors import Refused

_REQUEST: Final = "/smart/apps/requests/{request:[A-Za-z0-9_-]{1,64}}"


def portal_url(configured_url: str, known_urls: Sequence[str]) -> str:
    """Choose the portal URL to send patients to from `known_urls`. Return "" if no URL is known.

    Raises:
        Refused: `config.invalid_value` if the configured URL is not the portal's, because CORS would block that page.
    """
    urls = [f"{known_url.rstrip('/')}/" for known_url in known_urls]
    if not configured_url:
        return next(
            (known_url for known_url in urls if known_url.startswith("https:")), urls[0] if urls else ""
        )
    if (url := f"{configured_url.rstrip('/')}/") not in urls:
        expected_urls = ", ".join(urls) or "none is known"
        raise Refused(
            "config.invalid_value", f"login.patient_portal: {url} is not a portal URL ({expected_urls})"
        )
    return url


class PortalApps:
    """Implements `smart.patient_apps.PatientApps`. `portal` is the portal's URL. The constructor does blocking I/O."""

    def __init__(self, institution: Session, portal: str, server: Server) -> None:
        self._institution = institution
        self._server = server
        self._flow = ApprovalFlow(server, institution, portal)

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        return [
            web.get(_REQUEST, self._describe),
            web.post(_REQUEST, self._approve),
            web.delete(_REQUEST, self._decline),
            web.get("/smart/apps/return", with_error_page(self._finish), allow_head=False),
        ]

    async def begin(self, parameters: dict[str, str], browser: str) -> str:
        """Store an authorisation request, as `ApprovalFlow.begin` does."""
        return await self._flow.begin(parameters, browser)

    async def session(self, grant: Grant) -> Session | None:
        """Return the ledger session with which a patient's application reads. If the ledger has ended its access,
        revoke the grant and return None.
        """
        return await guest_session(self._institution, self._server.store, grant)

    async def _describe(self, request: web.Request) -> web.Response:
        return private_json_response(await self._flow.describe(request.match_info["request"]))

    async def _approve(self, request: web.Request) -> web.Response:
        return await self._decide(request, await read_value(request, Approval))

    async def _decline(self, request: web.Request) -> web.Response:
        return await self._decide(request, None)

    async def _decide(self, request: web.Request, approval: Approval | None) -> web.Response:
        ticket = await self._flow.decide(request.match_info["request"], approval)
        return private_json_response({"next": f"{self._server.place.issuer}/apps/return?ticket={ticket}"})

    async def _finish(self, request: web.Request) -> web.Response:
        ticket = request.query.get("ticket", "")
        return to_http_response(await self._flow.finish(ticket, browser_cookie(request)))
