"""The `OPTIONS` routes with which an EPCIS client discovers versions, methods and limits."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from functools import partial

from consilium.appkit import Response, Route
from consilium.applications.supply.routes import protocol
from consilium.applications.supply.routes.capture import BEHAVIOUR


def routes_for(routes: Iterable[Route]) -> Iterator[Route]:
    """Yield an `OPTIONS` route for each path of these routes."""
    methods_by_path: dict[str, list[str]] = defaultdict(list)
    for route in routes:
        methods_by_path[route.path.removeprefix(protocol.ROOT).removeprefix("/")].append(route.method)
    for path, allowed_methods in methods_by_path.items():
        headers = {
            "Allow": ", ".join(("OPTIONS", *sorted(allowed_methods))),
            "GS1-EPC-Format": "Never_Translates",
        }
        if path == "capture":
            headers |= {**protocol.CAPTURE_LIMITS, BEHAVIOUR: "rollback"}
        handler, summary = (
            partial(_describe, headers=headers),
            "Discover this resource's methods and versions.",
        )
        yield protocol.route("OPTIONS", path, handler, ("capture", "query"), summary, status=204)


async def _describe(call: protocol.Call, headers: Mapping[str, str]) -> Response:
    return call.reply(None, 204, headers)
