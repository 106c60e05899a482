"""Check for drug interactions against a table that the institution supplies.

The table is CSV with a header row, and its columns can be in any order:

    first,second,severity,sentence
    http://www.whocc.no/atc|B01AA03,http://www.whocc.no/atc|M01A*,serious,Both slow clotting: bleeding.

Decision support matches the cells with the medicines, so a pharmacy finds the same interactions as a prescriber.
Results are reported in the table's order, so list the most serious interactions first.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from itertools import combinations
from pathlib import Path
from typing import Final, NamedTuple

from consilium.client import read_given
from consilium.formats import csv_reader, decision_support, terminology
from consilium.ledger.api import Refused

TABLE_BYTES_MAX: Final = 64 * 1024 * 1024
TITLES: Final = ("first", "second", "severity", "sentence")


class Interaction(NamedTuple):
    """An interaction between two named medicines, with the table's severity and description."""

    first: str
    second: str
    severity: str
    sentence: str


class InteractionReport(NamedTuple):
    """The interactions that were found, and the medicines that the table does not cover completely."""

    found: Sequence[Interaction]
    unknown: Sequence[str]


class Interactions:
    """An indexed drug interaction table."""

    def __init__(
        self, rows: Sequence[tuple[str, str, str, str]], tables: terminology.Tables | None = None
    ) -> None:
        self._rows = rows
        self._rules = decision_support.Rules.of_interactions(
            (dict(zip(TITLES, row, strict=True)) for row in rows), tables or terminology.Tables()
        )

    def among(self, medicines: Mapping[str, Collection[str]]) -> InteractionReport:
        """Check medicines that are taken together, given as a mapping from name to codes (`system|code`)."""
        drugs = {name: self._rules.identify(name, codes) for name, codes in medicines.items()}
        rows_by_medicine = {name: self._rules.interaction_rows(drug) for name, drug in drugs.items()}
        numbered_interactions: list[tuple[int, Interaction]] = []
        for (medicine, (first_rows, second_rows)), (
            other_medicine,
            (other_first_rows, other_second_rows),
        ) in combinations(rows_by_medicine.items(), 2):
            for row_index in (first_rows & other_second_rows) | (second_rows & other_first_rows):
                _, _, severity, sentence = self._rows[row_index]
                numbered_interactions.append(
                    (row_index, Interaction(medicine, other_medicine, severity, sentence))
                )
        unlisted_medicines = [
            name
            for name, drug in drugs.items()
            if not any(rows_by_medicine[name])
            or drug.unclassified
            or (drug.substances and not drug.is_complete)
        ]
        return InteractionReport(
            [interaction for _, interaction in sorted(numbered_interactions)], unlisted_medicines
        )


def read(path: Path, tables: terminology.Tables | None = None) -> Interactions:
    """Read an interaction table. Raises Refused `cli.bad_value` with the line number, and `cli.unreadable`."""
    try:
        table = csv_reader.read_table(read_given(path, TABLE_BYTES_MAX), TITLES, allow_short_rows=True)
    except ValueError as error:
        raise Refused("cli.bad_value", f"{path}: {error}") from None
    column_indexes = [index for title in TITLES if (index := table.column(title)) is not None]
    if len(column_indexes) < len(TITLES):
        raise Refused("cli.bad_value", f"{path}: the header row must contain {','.join(TITLES)}")
    rows_by_line = {}
    for line_number, cells in table.rows:
        first_code, second_code, severity, sentence = row = [cells[index] for index in column_indexes]
        if not all(row):
            raise Refused(
                "cli.bad_value", f"{path}, line {line_number}: all {len(TITLES)} cells must be filled in"
            )
        rows_by_line[line_number] = (first_code, second_code, severity, sentence)
    try:
        decision_support.check_cells(
            {line_number: dict(zip(TITLES, row, strict=True)) for line_number, row in rows_by_line.items()},
            tables,
        )
    except ValueError as error:
        raise Refused("cli.bad_value", f"{path}, {error}") from None
    return Interactions(list(rows_by_line.values()), tables)
