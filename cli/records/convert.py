"""`consilium convert`: print what an import of a file would record."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated, Final

import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.output import ExitStatus, Report, example
from consilium.appkit.cli.parameters import argument, variant
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import node_config

EPILOG: Final = example(
    "consilium convert summary.xml > summary.json",
    "consilium convert results.hl7 --node demo/node-0",
)


@reported
def convert(
    report: Report,
    file: Annotated[
        Path, argument("FILE", "A file or folder of FHIR R4, C-CDA or HL7 v2, optionally compressed.")
    ],
    node: Annotated[
        Path | None,
        variant(
            options.NodeFolder,
            "The folder of a node whose time zone and sender profiles apply. It need not be running.",
        ),
    ] = None,
) -> None:
    """Print the FHIR Bundle that an import would record, without importing anything.

    The Bundle's last entry is an OperationOutcome. It lists each segment, field or entry that was not converted, with
    its value. Exit status 2 means that the file has errors, which it also lists.
    """
    # The FHIR definitions load slowly, so import them only here.
    from consilium.cli.records import import_report
    from consilium.ingest.preview import bundle_json

    config = None if node is None else node_config(node)
    with import_report.read(report, [file], {}, config, is_preview=True) as read:
        sys.stdout.buffer.writelines(bundle_json(read))
        sys.stdout.buffer.flush()
    faulty = [one for one in read.outcomes if import_report.is_faulty(one, [file])]
    for line in (line for one in faulty for line in import_report.error_lines(one)):
        report.note(line)
    if faulty:
        raise typer.Exit(ExitStatus.BAD_INPUT)
