"""`consilium export`: write a patient's data to a folder, and verify an export offline."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from consilium.appkit.cli import naming, options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identifier
from consilium.appkit.cli.output import Answer, ExitStatus, Report, error_value, example
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.appkit.cli.signing import person, signed
from consilium.appkit.cli.timestamps import when
from consilium.client.documents.export_format import ERASED, INDEX_FILE, PAGE_FILE, SCOPE_NOTES, Index
from consilium.client.operations.charts import export, export_verification
from consilium.client.session import Session
from consilium.node.membership.genesis import ceremony

OMISSIONS_SHOWN_MAX: Final = 20

app = group()


@app.command(
    "create", epilog=example("consilium export create --node demo/node-0 --wallet ada.wallet --out ada/")
)
@signed(by=person)
async def create(
    session: Session,
    report: Report,
    out: Annotated[Path, variant(options.OutFolder, "The folder to create.")],
    patient: Annotated[
        bytes | None,
        variant(options.Patient, "For a guardian: the patient whose general category to export."),
    ] = None,
    only: Annotated[
        list[str] | None, option("--only RECORD", "Export only this record and its corrections. Repeatable.")
    ] = None,
) -> Answer:
    """Export a patient's records, preferences, consents, application data and accounting, with proofs.

    The folder is a BagIt package that only your user account can open. It is not encrypted. Exit status 1 means that
    something was withheld or that a member did not answer; the folder is still written, and lists what it lacks.
    """
    record_ids = [identifier("a record's id")(id_text) for id_text in only] if only else None
    with report.progress("exporting") as update_bar:
        index = await export.create(
            session, out, naming.current().called, update_bar, patient=patient, only=record_ids
        )
    return _answer(index, out, f"Open {out / PAGE_FILE} to read it. The folder is not encrypted.")


@app.command("verify", epilog=example("consilium export verify ada/ --genesis demo/genesis.json"))
@reported
def verify(
    report: Report,
    folder: Annotated[
        Path, argument("PATH", "The export's folder, or a ZIP archive such as the portal saves.")
    ],
    genesis: Annotated[
        Path, variant(options.Genesis, "The network's genesis file, from a source that you trust.")
    ],
) -> None:
    """Verify an export offline: each record's content, author, account and time, and the accounting.

    Exit status 1 means that the export was changed (`export.invalid`), or that it is intact but lacked something from
    the start (`export.incomplete`).
    """
    index = export_verification.verify(folder, ceremony.read_genesis(genesis))
    report.answer(_answer(index, folder, "Every file is verified."))


def summary(index: Index, folder: Path) -> list[str]:
    """Return lines that name the export's patient and list anything that is missing from the export."""
    lines = [
        f"{folder} has {len(index.records)} records of patient {index.patient}, as of {when(index.as_of_ms)}."
    ]
    if index.scope in SCOPE_NOTES:
        lines.append(SCOPE_NOTES[index.scope])
    if index.omissions:
        lines += [
            "The export is incomplete. It lacks:",
            *map("  {}".format, index.omissions[:OMISSIONS_SHOWN_MAX]),
        ]
    if (hidden_count := len(index.omissions) - OMISSIONS_SHOWN_MAX) > 0:
        lines.append(f"  {hidden_count} more items, which {folder / INDEX_FILE} lists")
    return lines


def _answer(index: Index, folder: Path, last_line: str) -> Answer:
    """Describe an export. Erased records alone do not fail the command, because no retry can bring them back."""
    json_output: dict[str, Any] = {
        "folder": str(folder),
        "patient": index.patient,
        "as_of_ms": index.as_of_ms,
        "records": len(index.records),
        "scope": index.scope,
        "complete": index.is_complete,
        "omissions": msgspec.to_builtins(index.omissions),
    }
    missing_count = sum(omission.code != ERASED for omission in index.omissions)
    if missing_count:
        json_output["error"] = error_value(
            "export.incomplete", f"{missing_count} items are missing from {folder}"
        )
    message = "\n".join([*summary(index, folder), last_line])
    return Answer(json_output, message, ExitStatus.REFUSED if missing_count else ExitStatus.OK)
