"""`consilium records send`, and the files that `consilium records read` meets: of any size, in pieces, and once more
from where they were cut off."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any, Final

from consilium.appkit.cli import completion, options
from consilium.appkit.cli.commands import Subject
from consilium.appkit.cli.inputs import when
from consilium.appkit.cli.output import Answer, Report, example
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.signing import anybody, signed
from consilium.client.operations.charts import files
from consilium.client.operations.charts.access import Asked
from consilium.client.operations.charts.charts import Asker
from consilium.client.operations.charts.decisions import KeptDecisions
from consilium.client.operations.charts.files import Progress, ReadFile
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.contracts.kernel.classes import GENERAL, NAMES
from consilium.ledger.errors import Refused

JSON_SUFFIX: Final = ".json"
FILE_SUFFIX: Final = ".bin"

charts = Subject()
"""Commands of `consilium records`."""


def class_code(text: str) -> int:
    """A `parser` for the name of a class. Raises Refused `cli.bad_value`."""
    for code, name in NAMES.items():
        if name == text:
            return code
    raise Refused("cli.bad_value", f"{text[:100]!r}: give {', '.join(NAMES.values())}")


@charts.command(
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
    file: Annotated[Path, argument("FILE", "An image, a PDF, an export: any file.")],
    patient: options.Patient,
    kind: Annotated[
        int | None,
        option(
            "--class NAME",
            f"What it is of: {', '.join(NAMES.values())}.",
            parser=class_code,
            autocompletion=completion.classes,
            show_default=NAMES[GENERAL],
        ),
    ] = None,
    scratch: Annotated[
        Path | None,
        option("--scratch DIR", "A folder with room for the file once more.", show_default="the file's own"),
    ] = None,
) -> Answer:
    """Record a file of any size, as it is: seal it, store it at the node, anchor it. Limit: 60 GiB.

    Given again after it was cut off, it goes on where it stopped. What is sensitive is sealed under all sensitive
    classes: others than the patient need a permit for each.
    """
    with report.progress("sending") as bar:
        sent = await files.send(
            session,
            patient,
            file,
            progress=bar,
            classes=(GENERAL if kind is None else kind,),
            scratch=scratch,
        )
    value = {
        "record": sent.record.hex(),
        "bytes": sent.size,
        "envelope": sent.envelope.hex(),
        "transaction": sent.transaction.hex(),
        "height": sent.height,
    }
    return Answer(value, f"record {sent.record.hex()}: {file}, {sent.size} bytes")


def kept_decisions(report: Report, out: Path) -> KeptDecisions:
    """Those of readings into a folder, which say why one is asked for again."""

    def tell(asked: Asked, why: Refused) -> None:
        begun = when(asked.decision.time_ms)
        report.note(f"the decision of {begun} stands no more, and the ledger is asked again: {why.words}")

    return KeptDecisions(out, tell)


async def read_file(
    session: Session,
    custodians: Sequence[RpcClient],
    purpose: str,
    record: bytes,
    out: Path,
    asked: Asked,
    decisions: KeptDecisions,
    asker: Asker,
    progress: Progress,
) -> ReadFile:
    """Read a record that does not fit into memory, to where `records read` writes records."""
    target = out / f"{record.hex()}{FILE_SUFFIX}"
    found = await files.read(
        session,
        custodians,
        purpose,
        record,
        target,
        progress,
        application=asker.application,
        automated=asker.automated,
        asked=asked,
        decisions=decisions,
    )
    if not found.header.fields.media_type.endswith("json"):
        return found
    return replace(found, path=await asyncio.to_thread(target.replace, target.with_suffix(JSON_SUFFIX)))


def file_value(found: ReadFile) -> dict[str, Any]:
    """What `records read` says of each file, but for why it was written."""
    fields = found.header.fields
    return {
        "record": found.record.hex(),
        "file": str(found.path),
        "bytes": found.size,
        "sha256": found.sha256,
        "resource_type": fields.resource_type,
        "resource_id": fields.resource_id,
        "full_url": fields.full_url,
        "notice": found.notice,
    }
