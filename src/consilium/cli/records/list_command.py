"""`consilium records list`: list a patient's anchored records."""

from __future__ import annotations

from typing import Annotated, Any

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import when
from consilium.appkit.cli.nodes import require_known
from consilium.appkit.cli.output import Answer, example, table
from consilium.appkit.cli.parameters import option, variant
from consilium.appkit.cli.signing import unsigned
from consilium.cli.context.write_reasons import reason_value
from consilium.client.operations.network.history import RecordLine, records_of
from consilium.client.session import Session
from consilium.contracts.descriptions import describe_written

app = group()


@app.command("list", epilog=example("consilium records list --node demo/node-1 --patient 5b0c…"))
@unsigned
async def list_(
    session: Session,
    patient: Annotated[bytes, variant(options.Patient, "The patient's id or did:key.")],
    hidden: Annotated[bool, option("--hidden", "Include records that the patient has hidden.")] = False,
) -> Answer:
    """List the ids and ledger metadata of a patient's records, without their content.

    Records that were added without a reason are listed last, and are unconfirmed until the patient confirms them.
    """
    await require_known(session.rpc, patient)
    found = await records_of(session.rpc, patient)
    lines = [line for line in found if hidden or line.written is None or not line.written.is_hidden]
    rows = [
        (
            line.record.hex(),
            when(line.anchored_ms),
            line.author.hex(),
            line.bundle.hex(),
            _place(line),
            describe_written(line.written) if line.visible else "",
        )
        for line in lines
    ]
    title = f"{len(lines)} records"
    if len(lines) < len(found):
        title += f"; {len(found) - len(lines)} hidden records are not shown (--hidden)"
    columns = ("record", "anchored", "author", "bundle", "place", "why")
    return Answer([_record_value(line) for line in lines], table(title, columns, rows))


def _place(line: RecordLine) -> str:
    place = f"{line.position + 1} of {line.count}"
    if line.erased:
        return f"{place}, erased"
    if line.later is not None:
        return f"{place}, corrected by {line.later.hex()}"
    if line.kept:
        return f"{place}, kept by a hold"
    return place if line.visible else f"{place}, bundle incomplete"


def _record_value(line: RecordLine) -> dict[str, Any]:
    return {
        "record": line.record.hex(),
        "compartment": line.compartment.hex(),
        "bundle": line.bundle.hex(),
        "position": line.position,
        "count": line.count,
        "author": line.author.hex(),
        "anchored_ms": line.anchored_ms,
        "transaction": line.transaction.hex(),
        "visible": line.visible,
        "erased": line.erased,
        "kept": line.kept,
        "later": None if line.later is None else line.later.hex(),
        **reason_value(line.written),
    }
