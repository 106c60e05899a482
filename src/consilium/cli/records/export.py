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
from consilium.cli.records.study_files import RECORD_BYTES_MAX, content_ids_of, write_study
from consilium.client.documents.export_format import (
    ERASED,
    INDEX_FILE,
    PAGE_FILE,
    SCOPE_NOTES,
    Index,
    resource_in,
)
from consilium.client.documents.package_files import open_package
from consilium.client.operations.charts import export, export_verification
from consilium.client.session import Session
from consilium.client.user_files import private_folder, require_free
from consilium.ledger.errors import Refused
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


@app.command(
    "images", epilog=example("consilium export images ada/ --genesis demo/genesis.json --out scans/")
)
@reported
def images(
    report: Report,
    folder: Annotated[
        Path, argument("PATH", "The export's folder, or a ZIP archive such as the portal saves.")
    ],
    genesis: options.Genesis,
    out: Annotated[Path, variant(options.OutFolder, "The folder to create.")],
) -> None:
    """Verify an export offline, and write its studies as DICOM files."""
    require_free(out)
    index = export_verification.verify(folder, ceremony.read_genesis(genesis))
    file_names = {bytes.fromhex(entry.record): entry.file for entry in index.records}
    file_count, incomplete_ids = 0, []
    private_folder(out)
    with open_package(folder) as files:
        for entry in index.records:
            if entry.resource_type != "ImagingStudy" or entry.status == "superseded":
                continue
            study = resource_in(files, entry.file) or {}
            if not (content_ids := set(content_ids_of(study))) <= file_names.keys():
                incomplete_ids.append(entry.record)
            elif content_ids:
                file_count += write_study(
                    study,
                    lambda record_id: files.read(file_names[record_id], RECORD_BYTES_MAX),
                    out / entry.record,
                )
    message = f"{out} has {file_count} DICOM files."
    if incomplete_ids:
        raise Refused(
            "export.incomplete", f"{message} The export lacks images of {', '.join(incomplete_ids)}"
        )
    report.answer(Answer({"folder": str(out), "files": file_count}, message))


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
