"""The console route that reports the validators' current state, the node's history and the background jobs."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec

from consilium.appkit.route_context import Context
from consilium.appkit.routes import Request
from consilium.database.jobs.overview import node_jobs, overview_in
from consilium.gateway.workflows.oversight.names import known_names


class Period(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The number of hours of node history to return."""

    hours: Annotated[int, msgspec.Meta(ge=1, le=24)] = 1


async def read_monitor(context: Context, request: Request) -> dict[str, Any]:
    """Return the parts of `node.status` that the page shows, the points of `node.history`, and the jobs."""
    rpc = context.session.rpc
    status = await rpc.status()
    since_ms = status["clock"]["time_ms"] - request.parameters.hours * 60 * 60 * 1_000
    jobs = await context.database.query(overview_in, context.database.backend, node_jobs(status))
    return {
        **{name: status[name] for name in ("healthy", "reason", "height", "validators", "replication")},
        "backup": status["backup"],
        "points": (await rpc.call("node.history", since_ms=since_ms))["points"],
        "jobs": msgspec.to_builtins(jobs),
        "names": await known_names(context, status),
    }
