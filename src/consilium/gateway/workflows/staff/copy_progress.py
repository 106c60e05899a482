"""Report how far the gateway has copied the large files of a write, such as the release of a scan.

    GET /staff/copies/PATIENT    list your copies in her chart that are running, or have just ended

The gateway finishes a write even if its client has stopped waiting, so the portal follows the copy here.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final, Literal

import msgspec
import structlog
from aiohttp import web

from consilium.client.operations.records.contents import Content
from consilium.database import Database
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.protocols.rest.values import private_json_response
from consilium.gateway.workflows.staff.draft_store import DraftStore, Limits
from consilium.gateway.workflows.staff.routes import ROOT, person
from consilium.ledger.errors import Refused

REPORT_EVERY_S: Final = 1.0
REPORTED_BYTES_MIN: Final = 1024**2
"""A smaller copy ends before anybody could watch it."""
LIMITS: Final = Limits(life_s=30, bytes_max=1_024, own_max=20, items_max=1_000)
"""A report expires soon, so that a copy does not seem to run after its gateway has stopped."""

_log: Final = structlog.get_logger("gateway")


class Progress(msgspec.Struct):
    """One resource's copy. `error` is the code with which it has failed."""

    patient: str
    total_bytes: int
    copied_bytes: int = 0
    state: Literal["running", "copied", "failed"] = "running"
    error: str = ""


class CopyProgress:
    """Keeps the reports where all of the institution's gateways can read them. The constructor blocks."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._store = DraftStore(database, "copy", LIMITS)

    async def run(
        self,
        writer: bytes,
        patient: bytes,
        resource: str,
        contents: Sequence[Content],
        store: Callable[[Sequence[Content]], Awaitable[object]],
    ) -> None:
        """Store some contents, and report the count of their bytes meanwhile. Raises as `store`."""
        progress = Progress(patient.hex(), sum(content.size for content in contents))
        if progress.total_bytes < REPORTED_BYTES_MIN:
            await store(contents)
            return
        has_ended = asyncio.Event()

        def counted(content: Content) -> Iterator[bytes]:
            for piece in content.pieces:
                progress.copied_bytes += len(piece)
                yield piece

        async def report() -> None:
            try:
                await self._database.run(self._store.put, writer, resource, msgspec.json.encode(progress))
            except Refused as refusal:  # A lost report must not stop the copy.
                _log.warning("gateway.refused", code=refusal.code, detail="a copy's progress was not stored")

        async def keep_reporting() -> None:
            while not has_ended.is_set():
                await report()
                with suppress(TimeoutError):
                    await asyncio.wait_for(has_ended.wait(), REPORT_EVERY_S)
            await report()

        async def copy() -> None:
            try:
                await store([replace(content, pieces=counted(content)) for content in contents])
                progress.state, progress.copied_bytes = "copied", progress.total_bytes
            except Refused as refusal:
                progress.error = refusal.code
                raise
            finally:
                progress.state = "copied" if progress.state == "copied" else "failed"
                has_ended.set()

        await asyncio.gather(copy(), keep_reporting())

    def routes(self, token_resolver: TokenResolver) -> list[web.RouteDef]:
        """Return the route."""

        async def list_copies(request: web.Request) -> web.Response:
            requester = await person(request, token_resolver)
            stored = await self._database.query(self._store.of, requester.session.identity)
            reports = (
                {"resource": resource, **msgspec.json.decode(value)} for resource, value in stored.items()
            )
            return private_json_response(
                [report for report in reports if report["patient"] == request.match_info["patient"]]
            )

        return [web.get(f"{ROOT}/copies/{{patient:[0-9a-f]{{32}}}}", list_copies)]
