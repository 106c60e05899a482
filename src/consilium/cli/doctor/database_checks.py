"""Check the institution's database, including accepted writes that have not yet reached the ledger."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from consilium.appkit import plugins
from consilium.appkit.cli.output import plural
from consilium.appkit.cli.timestamps import when
from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.doctor.finding import Finding, check
from consilium.cli.doctor.machine import shell_command
from consilium.cli.doctor.own_files import configuration, owners
from consilium.database.layout import was_created
from consilium.ingest import errors  # noqa: F401 (declares the backlog's codes)
from consilium.runtime.clock import wall_ms

JOB_OVERDUE_AFTER_MS: Final = 15 * 60_000


@check(after=(configuration, owners))
def database(node: ExaminedNode) -> Iterator[Finding]:
    """If the institution has a database, it is complete and accepts writes, and no restore awaits confirmation."""
    if not was_created(node.config):
        return
    from consilium.database.checking import probe

    for activity in probe(node.config, plugins.schemas()):
        command = shell_command(["consilium", "database", "confirm", node.folder, activity])
        yield Finding("database.suspended", f"a restore has suspended {activity}", command)


@check(after=(database,))
def backlog(node: ExaminedNode) -> Iterator[Finding]:
    """The review queue has no open item, and no accepted write is stuck on its way to the ledger."""
    if not was_created(node.config):
        return
    from consilium.ingest.backlog import STUCK_AFTER_MS, backlog_of

    backlog_status = backlog_of(node.config)
    if backlog_status.review.oldest_ms is not None:
        kinds = ", ".join(f"{kind} {count}" for kind, count in sorted(backlog_status.review.kinds.items()))
        detail = f"open items in the review queue: {kinds}; the oldest since {when(backlog_status.review.oldest_ms)}"
        command = shell_command(["consilium", "review", "list", "--node", node.folder])
        yield Finding("review.items_open", detail, command)
    if backlog_status.stuck:
        detail = (
            f"{backlog_status.stuck} of {backlog_status.pending} have waited for more than "
            f"{STUCK_AFTER_MS // 60_000} minutes"
        )
        yield Finding("receiving.stuck", detail)


@check(after=(database,))
def jobs(node: ExaminedNode) -> Iterator[Finding]:
    """No background job has failed items, has been failing for 15 minutes, or has an item that waits that long."""
    from consilium.database.jobs.overview import overview_of

    overdue_ms = wall_ms() - JOB_OVERDUE_AFTER_MS
    for job in overview_of(node.config, node.status):
        command = shell_command(["consilium", "jobs", "items", "--job", job.name, "--node", node.folder])
        last_success = (
            "" if job.last_success_ms is None else f"; it last worked at {when(job.last_success_ms)}"
        )
        if job.failing_since_ms is not None and job.failing_since_ms < overdue_ms:
            detail = f"{job.name} has been failing with {job.last_error} since {when(job.failing_since_ms)}"
            yield Finding("jobs.failing", detail + last_success)
        if job.waiting_since_ms is None:
            continue
        waiting = f"its oldest item has waited since {when(job.waiting_since_ms)}{last_success}"
        if job.failed_items:
            detail = f"{job.name} has {plural(job.failed_items, 'failed item')}, and {waiting}"
            yield Finding("jobs.items_failed", detail, command)
        elif job.waiting_since_ms < overdue_ms:
            yield Finding("jobs.behind", f"{job.name} is behind: {waiting}", command)


@check(after=(configuration, owners))
def earlier_files(node: ExaminedNode) -> Iterator[Finding]:
    """No file of an earlier release, which may hold personal data in plaintext, awaits its import."""
    from consilium.database.legacy import waiting_files

    for path in waiting_files(node.config, plugins.schemas()):
        command = shell_command(["consilium", "node", "migrate", node.folder])
        yield Finding("database.earlier_files", f"{path} is not in the database yet", command)


@check()
def application_stores(node: ExaminedNode) -> Iterator[Finding]:
    """Each store of an installed application is backed up and journaled, and its rows name their patients, unless it
    declares why not.
    """
    from consilium.database.guarantees import gaps_of

    for name, plugin in plugins.installed().items():
        for store in plugin.manifest.stores:
            if store.schema is None:
                yield Finding(
                    "application.unprotected_store",
                    f"{name}, file {store.path}: It is neither journaled nor backed up, and no erasure reaches it. "
                    "Move its data into tables, and name their module in the store's `schema`.",
                )
        for schema in plugins.schemas_of(name):
            for table in schema.tables:
                if gaps := " ".join(gaps_of(table)):
                    yield Finding("application.unprotected_store", f"{name}, table {table.name}: {gaps}")
