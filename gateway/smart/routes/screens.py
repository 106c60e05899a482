"""Who is at the portal's screen, and the key by which they act on the ledger.

GET    /smart/shift    who logged in, and until when a key may speak for them
POST   /smart/shift    let a key of the browser's own speak
"""

from __future__ import annotations

from aiohttp import web

from consilium.gateway.rest.authentication import bearer
from consilium.gateway.rest.values import answered, read_value
from consilium.gateway.smart.requesters import TokenAskers
from consilium.gateway.smart.screens import Asked, Screens


def routes(at_portal: TokenAskers, screens: Screens) -> list[web.RouteDef]:
    """`at_portal` lets the portal in, and no other application: none gets to speak on the ledger."""

    async def tell(request: web.Request) -> web.Response:
        return answered(await screens.about(at_portal.known(bearer(request)).grant))

    async def begin(request: web.Request) -> web.Response:
        grant = at_portal.known(bearer(request)).grant
        await screens.begin(grant, await read_value(request, Asked))
        return answered({}, 201)

    return [web.get("/smart/shift", tell), web.post("/smart/shift", begin)]
