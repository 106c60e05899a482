"""`consilium view`: run a SQL on FHIR ViewDefinition on files."""

from __future__ import annotations

import shutil
import sys
from enum import StrEnum
from pathlib import Path
from tempfile import SpooledTemporaryFile
from typing import Annotated, Final

from consilium.appkit.cli.output import Report, example
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported
from consilium.client import read_given

EPILOG: Final = example(
    "consilium view patients.view.json Patient.ndjson > patients.csv",
    "consilium view pressures.view.json bundles --format ndjson",
)
BUFFER_BYTES_MAX: Final = 64 * 1024 * 1024


class Format(StrEnum):
    """The formats of a view's table."""

    CSV = "csv"
    JSON = "json"
    NDJSON = "ndjson"


@reported
def view(
    report: Report,
    definition: Annotated[Path, argument("VIEW", "A ViewDefinition as JSON.")],
    paths: Annotated[
        list[Path],
        argument("FILE…", "Files or folders of FHIR R4: resources, bundles or NDJSON, optionally gzipped."),
    ],
    output_format: Annotated[
        Format, option("--format FORMAT", "csv, json or ndjson. --json selects json.")
    ] = Format.CSV,
) -> None:
    """Run a SQL on FHIR ViewDefinition on FHIR files and print the table. It needs no node.

    If the view or a file has an error, the command prints no rows and exits with status 2.
    """
    # The FHIR definitions load slowly, so import them only here.
    from consilium.formats import views
    from consilium.formats.views import files, output

    parsed_view = views.read(read_given(definition, views.VIEW_BYTES_MAX))
    rows = (
        row for path in paths for file in files.files_in(path) for row in files.rows_in(parsed_view, file)
    )
    writers = {
        Format.CSV: output.csv_lines,
        Format.JSON: output.json_lines,
        Format.NDJSON: output.ndjson_lines,
    }
    with SpooledTemporaryFile(BUFFER_BYTES_MAX) as table:
        for line in writers[Format.JSON if report.as_json else output_format](parsed_view.names, rows):
            table.write(line)
        table.seek(0)
        shutil.copyfileobj(table, sys.stdout.buffer)
    sys.stdout.buffer.flush()
