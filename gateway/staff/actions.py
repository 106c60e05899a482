"""What staff do with applications in the name of their institution (`appkit.staff_actions`), over HTTP, for the
portal's pages.

POST   /staff/desk/APPLICATION/ACT       do it; answers what the application says
"""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Final

from aiohttp import web

from consilium.appkit.staff_actions import Act, Desk, Desks
from consilium.client.session import Session
from consilium.gateway.rest.authentication import Askers
from consilium.gateway.rest.values import answered, read_value
from consilium.gateway.staff.routes import ROOT, person

DESK: Final = f"{ROOT}/desk"


def routes(askers: Askers, institution: Session, folder: Path, desks: Desks) -> list[web.RouteDef]:
    """One for each act. `folder` is the node's."""

    async def handle(act: Act, request: web.Request) -> web.Response:
        asker = await person(request, askers)
        asked = await read_value(request, act.asked)
        return answered(await act.perform(Desk(institution, asker.session.identity, folder), asked))

    return [
        web.post(f"{DESK}/{application}/{name}", partial(handle, act))
        for application, acts in desks.items()
        for name, act in acts.items()
    ]
