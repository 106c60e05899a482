"""`consilium jobs`: show the background jobs, and retry or discard the items that they could not finish."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.output import Answer, example, one_line, plural, table
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported, reported_lookup
from consilium.appkit.cli.timestamps import when
from consilium.cli.context.nodes import node_config, target
from consilium.cli.gateway.database import database_of
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction

LISTED_MAX: Final = 200
NUMBER_MAX: Final = 2**53

app = group()

JobName = Annotated[str, option("--job NAME", "Only the items of this job, from `consilium jobs list`.")]


@app.command("list", epilog=example("consilium jobs list --node demo/node-0"))
@reported_lookup
def list_(node: options.NodeFolder) -> Answer:
    """List the jobs of the node and its gateways, with their last success, oldest waiting item and failed items."""
    from consilium.database.jobs.overview import overview_of

    config, node_status = node_config(node), None
    with suppress(Refused):  # The title says which processes have reported.
        node_status = asyncio.run(target(str(node)).status())
    jobs = overview_of(config, node_status)
    rows = [
        (
            job.name,
            job.process,
            "" if job.last_success_ms is None else when(job.last_success_ms),
            "" if job.waiting_since_ms is None else when(job.waiting_since_ms),
            job.delayed_items,
            job.failed_items,
            job.last_error,
        )
        for job in jobs
    ]
    silent_processes = sorted({"node", "gateway"} - {job.process for job in jobs})
    title = plural(len(jobs), "job") + "".join(f"; no {process} has reported" for process in silent_processes)
    columns = ("job", "process", "last success", "waiting since", "delayed", "failed", "error")
    return Answer(msgspec.to_builtins(jobs), table(title, columns, rows) if rows else title)


@app.command("items", epilog=example("consilium jobs items --node demo/node-0"))
@reported_lookup
def items(
    node: options.NodeFolder,
    job: JobName = "",
    after: Annotated[
        int, option("--after ID", "List only the items after this one.", min=0, max=NUMBER_MAX)
    ] = 0,
) -> Answer:
    """List the oldest 200 items that have failed or are delayed. Their errors can contain patients' data."""
    from consilium.database.jobs import failed_items

    with _transaction_of(node) as transaction:
        summaries = failed_items.oldest(transaction, job, after, LISTED_MAX)
    rows = [
        (item.id, item.job, item.state, when(item.since_ms), item.attempts, item.code, one_line(item.message))
        for item in summaries
    ]
    title, columns = (
        plural(len(rows), "item"),
        ("id", "job", "state", "since", "attempts", "error", "message"),
    )
    return Answer(msgspec.to_builtins(summaries), table(title, columns, rows) if rows else title)


@app.command(
    "retry",
    epilog=example(
        "consilium jobs retry 12 --node demo/node-0",
        "consilium jobs retry --job inbox.checks --node demo/node-0",
    ),
)
@reported
def retry(
    node: options.NodeFolder,
    number: Annotated[
        int | None,
        argument(
            "[ID]", "The item, from `consilium jobs items`.", min=1, max=NUMBER_MAX, show_default="all items"
        ),
    ] = None,
    job: JobName = "",
) -> Answer:
    """Ask the jobs to try items again now. An item that fails again stays in the list."""
    from consilium.database.jobs import failed_items

    with _transaction_of(node) as transaction:
        item_count = failed_items.request_retry(transaction, job, number)
    message = f"{plural(item_count, 'item')} will be tried again. `consilium jobs items` shows what remains."
    return Answer({"requested": item_count}, message)


@app.command("discard", epilog=example("consilium jobs discard 12 --node demo/node-0"))
@reported
def discard(
    number: Annotated[int, argument("ID", "The item, from `consilium jobs items`.", min=1, max=NUMBER_MAX)],
    node: options.NodeFolder,
) -> Answer:
    """Discard a failed item, so that its work is never done. Jobs that protect patients refuse this."""
    from consilium.database.jobs import failed_items

    with _transaction_of(node) as transaction:
        job = failed_items.request_discard(transaction, number)
    return Answer({"id": number, "job": job}, f"The job {job} will discard item {number} when it next runs.")


@contextmanager
def _transaction_of(node: Path) -> Iterator[DatabaseTransaction]:
    from consilium.database.jobs import failed_items

    with database_of(node) as database:
        database.prepare(failed_items.SCHEMA)
        with database.write() as transaction:
            yield transaction
