"""The `consilium claims figures` and `check-figures` commands, for payers' prior authorisation metrics."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

from msgspec.structs import asdict

from consilium.appkit import (
    Answer,
    ExitStatus,
    Node,
    argument,
    example,
    group,
    identity_id,
    options,
    table,
    unsigned,
    variant,
)
from consilium.applications.claims.model import figures as yearly
from consilium.applications.claims.model.figures import FILE_BYTES_MAX, Figures, Row
from consilium.client import Session, read_given, write_new

app = group()


@app.command(
    "figures",
    epilog=example(
        "consilium claims figures 2027 --node demo/node-1",
        "consilium claims figures 2027 node-1 --out figures-2027.csv --node demo/node-0",
    ),
)
@unsigned
async def figures(
    session: Session,
    chosen: Node,
    year: Annotated[int, argument("YEAR", "The year in which the requests were made.", min=1970, max=9998)],
    payer: Annotated[
        bytes | None,
        argument(
            "PAYER",
            "The payer to report on.",
            parser=identity_id,
            show_default="the institution that runs the node",
        ),
    ] = None,
    out: Annotated[
        Path | None,
        variant(
            options.OutFile, "Write the metrics to a file: JSON if the name ends in .json, otherwise CSV."
        ),
    ] = None,
) -> Answer:
    """Report a payer's prior authorisation decisions and turnaround times for a year.

    CMS-0057-F requires payers in the United States to publish these metrics. They are computed from the ledger, so
    every node gets the same result.
    """
    metrics = await yearly.figures(session, payer or chosen.institution().identity, year)
    json_output = {**yearly.provenance_fields(metrics), "figures": [_row_json(row) for row in metrics.rows]}
    if out is None:
        return Answer(json_output, _table(metrics))
    write_new(out, yearly.to_json(metrics) if out.suffix.casefold() == ".json" else yearly.to_csv(metrics))
    return Answer(
        {"file": str(out), **json_output}, f"{out}: {len(metrics.rows)} figures, up to block {metrics.last}"
    )


@app.command(
    "check-figures", epilog=example("consilium claims check-figures figures-2027.csv --node demo/node-0")
)
@unsigned
async def check_figures(
    session: Session,
    file: Annotated[Path, argument("FILE", "The metrics file that the payer published.")],
) -> Answer:
    """Verify a payer's published metrics against the ledger. Exits with status 1 if they differ."""
    differences = await yearly.differing(session, read_given(file, FILE_BYTES_MAX))
    json_output = {"right": not differences, "differing": differences}
    if not differences:
        return Answer(json_output, "These figures match the ledger.")
    return Answer(
        json_output, "\n".join(("These figures differ from the ledger:", *differences)), ExitStatus.REFUSED
    )


def _row_json(row: Row) -> dict[str, Any]:
    """Return a row as JSON fields. Decimals become strings so that they keep their precision."""
    return {
        name: field_value if isinstance(field_value, int) else str(field_value)
        for name, field_value in asdict(row).items()
        if field_value not in (None, "")
    }


def _table(metrics: Figures) -> Any:
    """Format the metrics as a table, omitting rows with a count of zero."""
    rows = [
        (row.requests, row.figure, f"{row.count} of {row.of}", _percent_or_hours(row), row.rule)
        for row in metrics.rows
        if row.count
    ]
    title = f"Prior authorisation requests in {metrics.year}, up to block {metrics.last}"
    return table(title, ("requests", "figure", "count", "share or time", "42 CFR 422.122"), rows)


def _percent_or_hours(row: Row) -> str:
    return f"{row.hours} hours" if row.hours is not None else f"{row.percent} %"
