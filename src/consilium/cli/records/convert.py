"""`consilium convert`: print what an import of a file would record."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated, Final

import typer

from consilium.appkit.cli import options
from consilium.appkit.cli.output import ExitStatus, Report, example, with_notes, write_value
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.runner import reported
from consilium.cli.context.nodes import node_config
from consilium.config.sections.values import time_zone_of
from consilium.formats import strict

EPILOG: Final = example(
    "consilium convert summary.xml > summary.json",
    "consilium convert results.hl7 --node demo/node-0",
    "consilium convert export.csv --for devices",
)


@reported
def convert(
    report: Report,
    file: Annotated[
        Path,
        argument(
            "FILE",
            "A file or folder of FHIR R4, C-CDA or HL7 v2, optionally compressed, or a file of an application.",
        ),
    ],
    node: Annotated[
        Path | None,
        variant(
            options.NodeFolder,
            "The folder of a node whose time zone and sender profiles apply. It need not be running.",
        ),
    ] = None,
    application: Annotated[
        str | None,
        option(
            "--for APPLICATION",
            help="The application whose reader to use, or `chart`.",
            show_default="chosen by the file's content",
        ),
    ] = None,
) -> None:
    """Print what would be read from a file, without importing anything.

    For a chart, it prints a FHIR Bundle whose last entry is an OperationOutcome. That lists each segment, field or
    entry that was not converted, with its value. For a prescription, claim, device export or other file of an
    application, it prints what the application reads. Exit status 2 means that the file has errors.
    """
    # The FHIR definitions load slowly, so import them only here.
    from consilium.cli.records import application_files, import_report
    from consilium.ingest.preview import bundle_json

    config = None if node is None else node_config(node)
    strict.use_institution_zone(None if config is None else time_zone_of(config.node.time_zone))
    if (application_result := application_files.read_as(file, application)) is not None:
        write_value(with_notes(application_result))
        return
    with import_report.read(report, [file], {}, config, is_preview=True) as input_files:
        sys.stdout.buffer.writelines(bundle_json(input_files))
        sys.stdout.buffer.flush()
    faulty_outcomes = [
        outcome for outcome in input_files.outcomes if import_report.is_faulty(outcome, [file])
    ]
    for line in (line for outcome in faulty_outcomes for line in import_report.error_lines(outcome)):
        report.note(line)
    if faulty_outcomes:
        raise typer.Exit(ExitStatus.BAD_INPUT)
