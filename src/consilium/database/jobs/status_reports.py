"""The store in which each gateway process reports its jobs' status, so that commands and other gateways can read it."""

from __future__ import annotations

from typing import Final

import msgspec
import sqlalchemy as sa

from consilium.database.connection import Database
from consilium.database.leases import new_holder
from consilium.database.schema import StoreSchema, Unowned
from consilium.runtime.clock import wall_ms
from consilium.runtime.jobs import JobRunner, JobStatus, Periodic
from consilium.runtime.periodic import Pause

FIRST_REPORT_S: Final = 3.0
REPORT_EVERY_S: Final = 30.0
CURRENT_FOR_MS: Final = 90_000
"""A process that has not reported for this long has stopped."""

SCHEMA: Final = StoreSchema("job_status")
REPORTS: Final = SCHEMA.table(
    "reports",
    sa.Column("holder", sa.Text, primary_key=True),
    sa.Column("process", sa.Text, nullable=False),
    sa.Column("reported_ms", sa.BigInteger, nullable=False, index=True),
    sa.Column("jobs", sa.Text, nullable=False),
    short_lived="Each running process reports again.",
    unowned=Unowned("A job's status names no patient.", days=1, column="reported_ms"),
)


def reporting_job(database: Database, runner: JobRunner, process: str) -> Periodic:
    """Return the job that stores the status of a runner's jobs."""
    holder = new_holder()

    def store(statuses: list[JobStatus]) -> None:
        database.prepare(SCHEMA)
        row = {"holder": holder, "process": process, "jobs": msgspec.json.encode(statuses).decode()}
        with database.write() as transaction:
            transaction.execute(REPORTS.delete().where(REPORTS.c.reported_ms < wall_ms() - CURRENT_FOR_MS))
            transaction.upsert(REPORTS, {**row, "reported_ms": wall_ms()})

    async def report() -> Pause:
        await database.run(store, runner.status())
        return Pause(REPORT_EVERY_S)

    return Periodic("jobs.status", FIRST_REPORT_S, report)


def current_reports(connection: sa.Connection) -> list[tuple[str, JobStatus]]:
    """Return each job's status in each running process, with the kind of that process. This blocks."""
    rows = connection.execute(REPORTS.select().where(REPORTS.c.reported_ms >= wall_ms() - CURRENT_FOR_MS))
    return [
        (row.process, status)
        for row in rows
        for status in msgspec.json.decode(row.jobs, type=list[JobStatus])
    ]
