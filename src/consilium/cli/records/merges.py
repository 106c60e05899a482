"""`consilium merges`: merge two of the institution's patients, list the merges, and undo one."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identifier
from consilium.appkit.cli.output import Answer, example, one_line, plural, table
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported, reported_lookup
from consilium.appkit.cli.timestamps import when
from consilium.cli.context.audit import audit_trail_of, reviewer_of
from consilium.cli.gateway.database import database_of
from consilium.cli.records.review import By, connect

if TYPE_CHECKING:
    from consilium.database.staff_merges import Merge
    from consilium.gateway.workflows.review.merge_service import MergeService

LISTED_MAX: Final = 200

app = group()

Reason = Annotated[str, option("--reason TEXT", "The reason for your decision, kept with the merge.")]


@app.command(
    "create",
    epilog=example(
        'consilium merges create --node demo/node-0 --patient 5b0c… --duplicate 91fe… --reason "Same passport"'
    ),
)
@reported
def create(
    node: options.NodeFolder,
    patient: Annotated[bytes, variant(options.Patient, "The account that searches will show.")],
    duplicate: Annotated[
        bytes,
        option("--duplicate ID", "The same person's other account.", parser=identifier("a patient's id")),
    ],
    reason: Reason,
    by: By = "",
) -> Answer:
    """Merge two patients at this institution. No record moves, and each account keeps its own consents."""
    merge = _decide(node, by, lambda service: service.merge(patient, duplicate, reason))
    return Answer(
        merge, f"Merge {merge['id']} is in effect. `consilium patients link` extends it to the network."
    )


@app.command("list", epilog=example("consilium merges list --node demo/node-0"))
@reported_lookup
def list_(
    node: options.NodeFolder,
    before: Annotated[int | None, option("--before ID", "List only older merges.", min=1, max=2**53)] = None,
) -> Answer:
    """List the newest 200 merges, including the undone ones. The node need not be running."""
    from consilium.database import staff_merges
    from consilium.gateway.workflows.review.merge_service import describe

    with database_of(node) as database:
        database.prepare(staff_merges.SCHEMA)
        with database.read() as transaction:
            merges = list(map(describe, staff_merges.newest(transaction, before, LISTED_MAX)))
    rows = [
        (
            merge["id"],
            when(merge["made"]["at_ms"]),
            merge["survivor"],
            merge["retired"] or one_line(", ".join(merge["numbers"])),
            "undone" if merge["undone"] else "in effect",
            one_line((merge["undone"] or merge["made"])["reason"]),
        )
        for merge in merges
    ]
    title = plural(len(merges), "merge")
    columns = ("id", "merged", "patient", "duplicate", "state", "reason")
    return Answer(merges, table(title, columns, rows) if rows else title)


@app.command("undo", epilog=example('consilium merges undo 3 --node demo/node-0 --reason "They are twins"'))
@reported
def undo(
    number: Annotated[int, argument("ID", "The merge's number, from `consilium merges list`.")],
    node: options.NodeFolder,
    reason: Reason,
    by: By = "",
) -> Answer:
    """Undo a merge, and open a review item about the records that arrived during it."""
    merge = _decide(node, by, lambda service: service.undo(number, reason))
    return Answer(merge, f"Merge {number} is undone. `consilium review list` has the records to check.")


def _decide(node: Path, name: str, decide: Callable[[MergeService], Awaitable[Merge]]) -> dict[str, Any]:
    from consilium.gateway.workflows.review.merge_service import MergeService, describe
    from consilium.ingest.review.store import ReviewQueue

    async def run() -> Merge:
        async with connect(node) as connections:
            database, session = connections.database, connections.institution
            service = await asyncio.to_thread(
                lambda: MergeService(
                    ReviewQueue(database), session, reviewer_of(name), audit_trail_of(database)
                )
            )
            return await decide(service)

    return describe(asyncio.run(run()))
