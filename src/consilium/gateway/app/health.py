"""The gateway's health. It needs a healthy node, revocation events, a writable database and its recorder."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from typing import Any, Final

import msgspec

from consilium.client.rpc import RpcClient
from consilium.database import Database, StoreSchema
from consilium.database.jobs.overview import JobOverview, overview_in
from consilium.database.schema import IDENTITY
from consilium.database.write_probe import probe_writes
from consilium.gateway.app.recorder_supervisor import RecorderSupervisor
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.ingest.backlog import backlog_in
from consilium.ingest.review.items import UNDELIVERED_RESULT
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s
from consilium.runtime.jobs import JobRunner

HEALTH_S: Final = 2.0
COUNT_EVERY_S: Final = 10.0
"""The shortest time between two counts of stuck writes and failed items, because anyone may ask for the health."""


class GatewayHealth:
    """Answers health checks. They need no token, so a reason names an error code and never a server."""

    def __init__(
        self,
        rpc: RpcClient,
        charts: OpenCharts,
        database: Database,
        schemas: Sequence[StoreSchema],
        recorder: RecorderSupervisor | None,
        *,
        jobs: JobRunner | None = None,
    ) -> None:
        self._jobs = jobs
        self._job_overview: list[JobOverview] = []
        self._rpc = rpc
        self._charts = charts
        self._database = database
        self._schemas = schemas
        self._recorder = recorder
        self._write_probe: asyncio.Task[None] | None = None
        self._write_problem = ""
        self._stuck_writes = 0
        self._undelivered_results = 0
        self._next_count_s = 0.0

    async def report(self) -> dict[str, Any]:
        """Return the body of `/health`.

        Stuck writes, undelivered results and failed jobs leave the gateway healthy, because no restart would help.
        """
        charts, recorder = self._charts, self._recorder
        node_problem, database_problem, _ = await asyncio.gather(
            self._node_problem(), self._database_problem(), self._count_backlog()
        )
        recording_problem = database_problem or (recorder.problem if recorder else "")
        return {
            "healthy": not (node_problem or recording_problem),
            "reason": node_problem or recording_problem,
            "charts": len(charts),
            "memory_bytes": charts.memory_bytes,
            **(
                {"recorder": {"running": recorder.is_running, "restarts": recorder.restarts}}
                if recorder
                else {}
            ),
            **({"cannot_record": recording_problem} if recording_problem else {}),
            **({"stuck_writes": self._stuck_writes} if self._stuck_writes else {}),
            **(
                {"undelivered_critical_results": self._undelivered_results}
                if self._undelivered_results
                else {}
            ),
            **({"jobs": msgspec.to_builtins(self._job_overview)} if self._jobs else {}),
        }

    async def close(self) -> None:
        """End a probe that is still waiting."""
        if self._write_probe is not None:
            self._write_probe.cancel()
            await asyncio.gather(self._write_probe, return_exceptions=True)

    async def _count_backlog(self) -> None:
        if monotonic_s() < self._next_count_s:
            return
        self._next_count_s = monotonic_s() + COUNT_EVERY_S
        with contextlib.suppress(Refused, TimeoutError):  # `_database_problem` reports the outage.
            async with asyncio.timeout(HEALTH_S):
                backlog = await self._database.query(backlog_in, self._database.backend)
                self._stuck_writes = backlog.stuck
                self._undelivered_results = backlog.review.kinds.get(UNDELIVERED_RESULT, 0)
                if self._jobs is not None:
                    own_jobs = [("gateway", status) for status in self._jobs.status()]
                    self._job_overview = await self._database.query(
                        overview_in, self._database.backend, own_jobs
                    )

    async def _node_problem(self) -> str:
        try:
            async with asyncio.timeout(HEALTH_S):
                status = await self._rpc.status()
        except (Refused, TimeoutError) as error:
            return f"the node does not answer{f': {error}' if str(error) else ' in time'}"
        if not status["healthy"]:
            return str(status["reason"])
        return "" if self._charts.is_receiving_events else "the node is not delivering revocation events"

    async def _database_problem(self) -> str:
        try:
            async with asyncio.timeout(HEALTH_S):
                await self._database.query(self._read)
        except Refused as refusal:
            return f"the database does not answer: {refusal.code}"
        except TimeoutError:
            return "the database does not answer in time"
        # Concurrent checks share one probe. A write may queue behind others, so a slow probe changes nothing yet.
        if self._write_probe is None or self._write_probe.done():
            self._write_probe = asyncio.create_task(self._probe_writes(), name="gateway.health")
        await asyncio.wait([self._write_probe], timeout=HEALTH_S)
        return self._write_problem

    def _read(self) -> None:
        with self._database.read() as transaction:
            transaction.execute(IDENTITY.select()).all()

    async def _probe_writes(self) -> None:
        try:
            await self._database.run(probe_writes, self._database, self._schemas)
            self._write_problem = ""
        except Refused as refusal:
            self._write_problem = f"the database does not accept writes: {refusal.code}"
