"""Combine the status of an institution's jobs with their stored items. This needs no key, and names no patient."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

import msgspec
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.config.loader import Config
from consilium.database.backends import Backend
from consilium.database.jobs.failed_items import ITEMS
from consilium.database.jobs.status_reports import REPORTS, current_reports
from consilium.database.layout import was_created
from consilium.database.opening import backends_of
from consilium.runtime.jobs import JobStatus

_ITEM_TOTALS: Final = sa.select(
    ITEMS.c.job, ITEMS.c.is_failed, sa.func.count(), sa.func.min(ITEMS.c.since_ms)
).group_by(ITEMS.c.job, ITEMS.c.is_failed)


class JobOverview(msgspec.Struct, frozen=True):
    """One job in all processes that run it. `JobStatus` explains the times.

    Attributes:
        process: `node`, `gateway` or `connector`, or an empty string if no running process has reported the job.
        failed_items: The number of items whose error will not pass by itself.
        delayed_items: The number of items that wait for an error to pass, or for an earlier item.
    """

    name: str
    process: str = ""
    last_success_ms: int | None = None
    last_error: str = ""
    failing_since_ms: int | None = None
    waiting_since_ms: int | None = None
    failed_items: int = 0
    delayed_items: int = 0


def node_jobs(node_status: Mapping[str, Any] | None) -> list[tuple[str, JobStatus]]:
    """Return the jobs in a node's status. A stopped node and an earlier release have none."""
    statuses = msgspec.convert((node_status or {}).get("jobs", ()), list[JobStatus])
    return [("node", status) for status in statuses]


def overview_in(
    backend: Backend | None, known_jobs: Iterable[tuple[str, JobStatus]] = ()
) -> list[JobOverview]:
    """Return the known jobs, the reported ones and those with stored items, by name.

    This blocks, and raises Refused `database.*`.
    """
    reports, item_totals = list(known_jobs), list[Any]()
    if backend is not None:
        has_reports, has_items = backend.has_table(REPORTS.name), backend.has_table(ITEMS.name)
        with backend.transaction(write=False) as connection:
            reports += current_reports(connection) if has_reports else ()
            item_totals += connection.execute(_ITEM_TOTALS) if has_items else ()
    jobs: dict[str, JobOverview] = {}
    for process, status in reports:
        job = jobs.get(status.name) or JobOverview(status.name, process)
        jobs[job.name] = replace(
            job,
            last_success_ms=max(job.last_success_ms or 0, status.last_success_ms or 0) or None,
            last_error=job.last_error or status.last_error,
            failing_since_ms=_earliest(job.failing_since_ms, status.failing_since_ms),
            waiting_since_ms=_earliest(job.waiting_since_ms, status.waiting_since_ms),
        )
    for name, is_failed, item_count, since_ms in item_totals:
        job = jobs.get(name) or JobOverview(name)
        job = replace(job, failed_items=item_count) if is_failed else replace(job, delayed_items=item_count)
        jobs[name] = replace(job, waiting_since_ms=_earliest(job.waiting_since_ms, since_ms))
    return [jobs[name] for name in sorted(jobs)]


def overview_of(config: Config, node_status: Mapping[str, Any] | None) -> list[JobOverview]:
    """Return the jobs of a folder's node and gateways. This blocks, and raises Refused `database.*`."""
    if not was_created(config):
        return overview_in(None, node_jobs(node_status))
    data_backend, key_store = backends_of(config, config.database.url)
    try:
        return overview_in(data_backend, node_jobs(node_status))
    finally:
        data_backend.close()
        key_store.close()


def _earliest(first_ms: int | None, second_ms: int | None) -> int | None:
    return min((time_ms for time_ms in (first_ms, second_ms) if time_ms is not None), default=None)
