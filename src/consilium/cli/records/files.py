"""`consilium records send` and `contribute`, and the large-file part of `consilium records read`.

Transfers are chunked and resumable.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any, Final

from consilium.appkit.cli import completion, options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identifier
from consilium.appkit.cli.output import Answer, Report, example
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.signing import anybody, signed
from consilium.client.operations.charts import files
from consilium.client.operations.charts.access import Asked
from consilium.client.operations.charts.charts import Asker
from consilium.client.operations.charts.decisions import KeptDecisions
from consilium.client.operations.charts.files import Progress, ReadFile
from consilium.client.operations.records import contributions
from consilium.client.operations.records.records import Payload
from consilium.client.rpc import RpcClient
from consilium.client.rpc.patient_requests import UPLOAD_BYTES_MAX
from consilium.client.session import Session
from consilium.client.user_files import read_given
from consilium.contracts.kernel.classes import GENERAL, NAMES
from consilium.ledger.errors import Refused

JSON_SUFFIX: Final = ".json"
FILE_SUFFIX: Final = ".bin"

app = group()
"""The commands that this module adds to `consilium records`."""


def class_code(category_name: str) -> int:
    """Parse a sensitivity category's name into its code. Raises `Refused` (`cli.bad_value`) if it is unknown."""
    for code, name in NAMES.items():
        if name == category_name:
            return code
    raise Refused(
        "cli.bad_value",
        f"{category_name[:100]!r} is not a sensitivity category: use one of {', '.join(NAMES.values())}",
    )


@app.command(
    "send",
    epilog=example(
        "consilium records send scan.dcm --node demo/node-0 --patient 5b0c…",
        "consilium records send letter.pdf --node demo/node-0 --patient 5b0c… --class psychiatry",
    ),
)
@signed(by=anybody)
async def send(
    session: Session,
    report: Report,
    file: Annotated[Path, argument("FILE", "Any file, such as an image, a PDF or an export.")],
    patient: options.Patient,
    kind: Annotated[
        int | None,
        option(
            "--class NAME",
            f"Its sensitivity category: {', '.join(NAMES.values())}.",
            parser=class_code,
            autocompletion=completion.classes,
            show_default=NAMES[GENERAL],
        ),
    ] = None,
    scratch: Annotated[
        Path | None,
        option(
            "--scratch DIR",
            "A temporary folder with enough space for a copy of the file.",
            show_default="the file's folder",
        ),
    ] = None,
    corrects: Annotated[
        bytes | None,
        option(
            "--corrects ID",
            "Your record that the file replaces. This needs --class.",
            parser=identifier("a record's id"),
        ),
    ] = None,
) -> Answer:
    """Encrypt a file of up to 60 GiB, store it at the node, and anchor it as a record.

    Run the command again to resume an interrupted transfer. A sensitive file is encrypted under all sensitive
    categories, so readers other than the patient need permission for each one.
    """
    if corrects is not None and kind is None:
        raise Refused("cli.bad_value", "--corrects needs --class, because a correction inherits no category")
    with report.progress("sending") as update_bar:
        sent_file = await files.send(
            session,
            patient,
            file,
            progress=update_bar,
            classes=(GENERAL if kind is None else kind,),
            scratch=scratch,
            corrects=corrects,
        )
    json_output = {
        "record": sent_file.record.hex(),
        "bytes": sent_file.size,
        "envelope": sent_file.envelope.hex(),
        "transaction": sent_file.transaction.hex(),
        "height": sent_file.height,
    }
    return Answer(json_output, f"record {sent_file.record.hex()}: {file}, {sent_file.size} bytes")


@app.command(
    "contribute",
    epilog=example(
        "consilium records contribute letter.pdf --node demo/node-0 --patient 5b0c… --class general --wallet ada.wallet"
    ),
)
@signed(by=anybody)
async def contribute(
    session: Session,
    file: Annotated[Path, argument("FILE", "A file of up to 10 MB.")],
    patient: options.Patient,
    kind: Annotated[
        int,
        option(
            "--class NAME",
            f"Its sensitivity category: {', '.join(NAMES.values())}.",
            parser=class_code,
            autocompletion=completion.classes,
        ),
    ],
) -> Answer:
    """Add a file to a chart as the patient, a guardian or a delegate. Readers see it as patient-supplied."""
    raw = await asyncio.to_thread(read_given, file, UPLOAD_BYTES_MAX)
    record_id = await contributions.contribute(session, patient, Payload(raw, files.header_of(file), (kind,)))
    return Answer(
        {"record": record_id.hex(), "bytes": len(raw)}, f"record {record_id.hex()}: {file}, {len(raw)} bytes"
    )


async def read_file(
    session: Session,
    custodians: Sequence[RpcClient],
    purpose: str,
    record_id: bytes,
    out_folder: Path,
    access_request: Asked,
    decisions: KeptDecisions,
    requester: Asker,
    progress: Progress,
) -> ReadFile:
    """Stream a record that is too large for memory to a file in the output folder."""
    output_path = out_folder / f"{record_id.hex()}{FILE_SUFFIX}"
    downloaded_file = await files.read(
        session,
        custodians,
        purpose,
        record_id,
        output_path,
        progress,
        application=requester.application,
        automated=requester.automated,
        asked=access_request,
        decisions=decisions,
    )
    if not downloaded_file.header.fields.media_type.endswith("json"):
        return downloaded_file
    return replace(
        downloaded_file,
        path=await asyncio.to_thread(output_path.replace, output_path.with_suffix(JSON_SUFFIX)),
    )


def file_value(downloaded_file: ReadFile) -> dict[str, Any]:
    """Describe a downloaded file as JSON, without the reason why its author was entitled to add it to the chart."""
    fields = downloaded_file.header.fields
    return {
        "record": downloaded_file.record.hex(),
        "file": str(downloaded_file.path),
        "bytes": downloaded_file.size,
        "sha256": downloaded_file.sha256,
        "resource_type": fields.resource_type,
        "resource_id": fields.resource_id,
        "full_url": fields.full_url,
        "notice": downloaded_file.notice,
    }
