"""`consilium records list`: list a patient's anchored records."""

from __future__ import annotations

from typing import Annotated, Any

from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import when
from consilium.appkit.cli.nodes import require_known
from consilium.appkit.cli.output import Answer, Report, example, table
from consilium.appkit.cli.parameters import option, variant
from consilium.appkit.cli.signing import unsigned
from consilium.cli.context.write_reasons import reason_value
from consilium.cli.records.erased_keys import ask_for_keys
from consilium.client.operations.network.history import RecordLine, records_of
from consilium.client.session import Session
from consilium.contracts.descriptions import describe_written

app = group()


@app.command("list", epilog=example("consilium records list --node demo/node-1 --patient 5b0c…"))
@unsigned
async def list_(
    session: Session,
    report: Report,
    patient: Annotated[bytes, variant(options.Patient, "The patient's id or did:key.")],
    hidden: Annotated[bool, option("--hidden", "Include records that the patient has hidden.")] = False,
) -> Answer:
    """List the ids and ledger metadata of a patient's records, without their content.

    Records that were added without a reason are listed last, and are unconfirmed until the patient confirms them.
    """
    await require_known(session.rpc, patient)
    all_records = await records_of(session.rpc, patient)
    await ask_for_keys(session, patient, report)
    listed_records = [
        record_line
        for record_line in all_records
        if hidden or record_line.written is None or not record_line.written.is_hidden
    ]
    rows = [
        (
            record_line.record.hex(),
            when(record_line.anchored_ms),
            record_line.author.hex(),
            record_line.bundle.hex(),
            _describe_position(record_line),
            describe_written(record_line.written) if record_line.visible else "",
        )
        for record_line in listed_records
    ]
    title = f"{len(listed_records)} records"
    if len(listed_records) < len(all_records):
        title += f"; {len(all_records) - len(listed_records)} hidden records are not shown (--hidden)"
    columns = ("record", "anchored", "author", "bundle", "place", "why")
    return Answer([_record_value(record_line) for record_line in listed_records], table(title, columns, rows))


def _describe_position(record_line: RecordLine) -> str:
    position = f"{record_line.position + 1} of {record_line.count}"
    if record_line.erased:
        return f"{position}, erased"
    if record_line.later is not None:
        return f"{position}, corrected by {record_line.later.hex()}"
    if record_line.kept:
        return f"{position}, kept by a hold"
    return position if record_line.visible else f"{position}, bundle incomplete"


def _record_value(record_line: RecordLine) -> dict[str, Any]:
    return {
        "record": record_line.record.hex(),
        "compartment": record_line.compartment.hex(),
        "bundle": record_line.bundle.hex(),
        "position": record_line.position,
        "count": record_line.count,
        "author": record_line.author.hex(),
        "anchored_ms": record_line.anchored_ms,
        "transaction": record_line.transaction.hex(),
        "visible": record_line.visible,
        "erased": record_line.erased,
        "kept": record_line.kept,
        "later": None if record_line.later is None else record_line.later.hex(),
        **reason_value(record_line.written),
    }
