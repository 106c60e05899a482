"""`consilium records status`: show whether records are durable."""

from __future__ import annotations

from collections import Counter
from typing import Annotated

import msgspec
import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identifier
from consilium.appkit.cli.nodes import require_known
from consilium.appkit.cli.output import Answer, example, table
from consilium.appkit.cli.parameters import argument, duration_option, variant
from consilium.appkit.cli.signing import unsigned
from consilium.client.operations.network.history import records_of
from consilium.client.operations.records.durability import durability_of, wait_until_durable
from consilium.client.session import Session

app = group()


@app.command(
    "status",
    epilog=example(
        "consilium records status --node demo/node-1 --patient 5b0c…",
        "consilium records status 77a1… --node demo/node-1 --wait 60",
    ),
)
@unsigned
async def status(
    session: Session,
    records: Annotated[list[str] | None, argument("[RECORD]...", "The records' ids.")] = None,
    patient: Annotated[bytes | None, variant(options.Patient, "Show all records of this patient.")] = None,
    wait_s: Annotated[
        int | None,
        duration_option("--wait", "Wait until all are durable, and fail after this time.", "seconds", min=0),
    ] = None,
) -> Answer:
    """Show whether records are durable: held by enough custodians to survive the loss of an institution.

    The command queries the custodians directly. If too few of them confirm a record, its status is only "anchored".
    """
    if bool(records) == (patient is not None):
        raise typer.BadParameter("give either the records' ids or --patient")
    record_ids = list(map(identifier("a record's id"), records or ()))
    if patient is not None:
        await require_known(session.rpc, patient)
        record_ids = [
            line.record for line in await records_of(session.rpc, patient, with_parts=True) if line.visible
        ]
    if wait_s is not None:
        await wait_until_durable(session.rpc, record_ids, wait_s)
    durabilities = await durability_of(session.rpc, record_ids)
    rows = [
        (
            durability.record.hex(),
            f"{durability.status}, but no node has its envelope" if durability.lost else durability.status,
            f"{durability.holders} of {durability.needed}" if durability.needed else "",
        )
        for durability in durabilities
    ]
    counts = Counter(durability.status for durability in durabilities)
    title = ", ".join(f"{count} {name}" for name, count in sorted(counts.items())) or "0 records"
    if not (await session.rpc.status())["replication"]["replicated"]:
        title += "; this network does not replicate records"
    json_output = [
        {**msgspec.structs.asdict(durability), "record": durability.record.hex()}
        for durability in durabilities
    ]
    return Answer(json_output, table(title, ("record", "status", "custodians"), rows))
