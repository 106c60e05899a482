"""Store and read the reports of EPCIS capture jobs that were submitted over HTTP. All functions block."""

from __future__ import annotations

from typing import Final

from consilium.applications.supply.database.records import CaptureJob
from consilium.applications.supply.database.schema import CAPTURE_JOB_DAYS, CAPTURE_JOBS
from consilium.contracts.api import DAY_MS
from consilium.database import Database

_JOBS: Final = CAPTURE_JOBS.c


def save(database: Database, job: CaptureJob) -> None:
    """Store a job, replacing that of an earlier attempt, and delete the jobs that are older than CAPTURE_JOB_DAYS."""
    with database.write() as transaction:
        row = {"id": job.id, "created_ms": job.created_ms, "record": transaction.encrypt(None, job.report)}
        transaction.upsert(CAPTURE_JOBS, row | {"sequence": transaction.next_number("supply.capture_jobs")})
        transaction.execute(
            CAPTURE_JOBS.delete().where(_JOBS.created_ms < job.created_ms - CAPTURE_JOB_DAYS * DAY_MS)
        )


def find(database: Database, job_id: str) -> bytes | None:
    """Return a job's report, or None."""
    with database.read() as transaction:
        row = transaction.execute(CAPTURE_JOBS.select().where(_JOBS.id == job_id)).first()
        return None if row is None else transaction.decrypt(row.record)


def page(database: Database, before_sequence: int | None, count: int) -> tuple[list[bytes], int | None]:
    """Return up to `count` capture reports, newest first, and the `before_sequence` of the next page, if
    there is one.
    """
    query = CAPTURE_JOBS.select().order_by(_JOBS.sequence.desc()).limit(count + 1)
    with database.read() as transaction:
        rows = transaction.execute(
            query if before_sequence is None else query.where(_JOBS.sequence < before_sequence)
        ).all()
        reports = [transaction.decrypt(row.record) for row in rows[:count]]
    return reports, rows[count - 1].sequence if len(rows) > count else None
