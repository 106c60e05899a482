"""Routes with which the portal registers a browser's session key.

GET    /smart/shift    the logged-in user, and the latest allowed expiry of a key
POST   /smart/shift    authorise the browser's key to sign for the user
"""

from __future__ import annotations

from aiohttp import web

from consilium.gateway.protocols.rest.authentication import authenticate_request, bearer
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.protocols.smart.browser_sessions import BrowserSessions, SessionKeyRequest
from consilium.gateway.protocols.smart.requesters import TokenAskers
from consilium.gateway.protocols.smart.store import Grant


def routes(portal_tokens: TokenAskers, browser_sessions: BrowserSessions) -> list[web.RouteDef]:
    """Return the routes. `portal_tokens` accepts only the portal's tokens, so no other application gets a signing
    key.
    """

    async def grant_of(request: web.Request) -> Grant:
        await authenticate_request(request, portal_tokens)
        return (await portal_tokens.token_record(bearer(request))).grant

    async def show_login(request: web.Request) -> web.Response:
        return private_json_response(await browser_sessions.describe_login(await grant_of(request)))

    async def begin(request: web.Request) -> web.Response:
        await browser_sessions.begin(await grant_of(request), await read_value(request, SessionKeyRequest))
        return private_json_response({}, 201)

    return [web.get("/smart/shift", show_login), web.post("/smart/shift", begin)]
