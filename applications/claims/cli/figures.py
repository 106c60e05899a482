"""`consilium claims figures`, `consilium claims check-figures`: what payers publish of their authorisations."""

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
    year: Annotated[int, argument("YEAR", "In which it was asked.", min=1970, max=9998)],
    payer: Annotated[
        bytes | None,
        argument(
            "PAYER",
            "Whose figures: an institution's.",
            parser=identity_id,
            show_default="the institution of the node's folder",
        ),
    ] = None,
    out: Annotated[
        Path | None,
        variant(options.OutFile, "Write them to publish: as JSON where the name ends so, else as CSV."),
    ] = None,
) -> Answer:
    """Count how a payer answered requests for authorisations in a year, and how long it took.

    CMS-0057-F asks payers in the United States to publish this. It follows from the ledger, so whoever has a node gets
    the same.
    """
    found = await yearly.figures(session, payer or chosen.institution().identity, year)
    value = {**yearly.made_from(found), "figures": [_plain(row) for row in found.rows]}
    if out is None:
        return Answer(value, _table(found))
    write_new(out, yearly.to_json(found) if out.suffix.casefold() == ".json" else yearly.to_csv(found))
    return Answer({"file": str(out), **value}, f"{out}: {len(found.rows)} figures, up to block {found.last}")


@app.command(
    "check-figures", epilog=example("consilium claims check-figures figures-2027.csv --node demo/node-0")
)
@unsigned
async def check_figures(
    session: Session,
    file: Annotated[Path, argument("FILE", "The file as the payer published it.")],
) -> Answer:
    """Hold a payer's published figures against the ledger. Status 1: they are not what follows from it."""
    told = await yearly.differing(session, read_given(file, FILE_BYTES_MAX))
    value = {"right": not told, "differing": told}
    if not told:
        return Answer(value, "These figures follow from the ledger.")
    return Answer(value, "\n".join(("The ledger says otherwise:", *told)), ExitStatus.REFUSED)


def _plain(row: Row) -> dict[str, Any]:
    """For programs; numbers keep their digits."""
    return {
        name: one if isinstance(one, int) else str(one)
        for name, one in asdict(row).items()
        if one not in (None, "")
    }


def _table(found: Figures) -> Any:
    """What was asked for; figures that are about nothing are left out."""
    rows = [
        (row.requests, row.figure, f"{row.count} of {row.of}", _share(row), row.rule)
        for row in found.rows
        if row.count
    ]
    title = f"Authorisations that were asked for in {found.year}, up to block {found.last}"
    return table(title, ("requests", "figure", "how many", "share or time", "42 CFR 422.122"), rows)


def _share(row: Row) -> str:
    return f"{row.hours} hours" if row.hours is not None else f"{row.percent} %"
