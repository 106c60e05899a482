"""A reader for the release table of the Data Use Ontology."""

from __future__ import annotations

from dataclasses import dataclass

from consilium.applications.datasets.errors import BAD_ONTOLOGY
from consilium.applications.datasets.model.duo_codes import PUBLISHED
from consilium.formats import csv_reader


@dataclass(frozen=True, slots=True)
class Release:
    """A summary of a published Data Use Ontology table: its row count, its codes and the unsupported codes."""

    rows: int
    codes: tuple[str, ...]
    unknown: tuple[str, ...]


def read_release(raw: bytes) -> Release:
    """Parse a release table. Rows without a shorthand are groups. Raises `datasets.bad_ontology` if it is invalid."""
    try:
        rows = [row for _, row in csv_reader.read_table(raw, ["shorthand"], allow_short_rows=True).records()]
    except ValueError as error:
        raise BAD_ONTOLOGY(str(error)) from None
    if not rows or not {"id", "shorthand"} <= set(rows[0]):
        raise BAD_ONTOLOGY("a release of the Data Use Ontology is a table with the columns id and shorthand")
    ids_by_shorthand = {row["shorthand"]: row["id"] for row in rows}
    codes = tuple(shorthand for shorthand in ids_by_shorthand if shorthand)
    unknown_codes = tuple(
        shorthand
        for shorthand in codes
        if PUBLISHED.get(shorthand, ("", ""))[0] != ids_by_shorthand[shorthand]
    )
    return Release(len(rows), codes, unknown_codes)
