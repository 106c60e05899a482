"""Check for drug interactions against a table that the institution supplies. No table is built in.

The table is CSV with a header row, and its columns can be in any order:

    first,second,severity,sentence
    http://www.whocc.no/atc|B01AA03,http://www.whocc.no/atc|M01A*,serious,Both slow clotting: bleeding.

A code is written as `system|code`, or alone to match any system. A trailing `*` matches a prefix. Results are
reported in the table's order, so list the most serious interactions first.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import combinations
from pathlib import Path
from typing import Final, NamedTuple

from consilium.client import read_given
from consilium.formats import csv_reader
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
    """The interactions that were found, and the medicines that the table does not mention at all."""

    found: Sequence[Interaction]
    unknown: Sequence[str]


class Interactions:
    """An indexed drug interaction table."""

    def __init__(self, rows: Sequence[tuple[str, str, str, str]]) -> None:
        self._rows = rows
        self._rows_by_pattern: defaultdict[str, tuple[set[int], set[int]]] = defaultdict(
            lambda: (set(), set())
        )
        for row_index, row in enumerate(rows):
            for side in (0, 1):
                self._rows_by_pattern[row[side]][side].add(row_index)

    def among(self, medicines: Mapping[str, Collection[str]]) -> InteractionReport:
        """Check medicines that are taken together, given as a mapping from name to codes (`system|code`)."""
        rows_by_medicine = {name: self._matching_rows(codes) for name, codes in medicines.items()}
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
            for name, (first_column_rows, second_column_rows) in rows_by_medicine.items()
            if not first_column_rows | second_column_rows
        ]
        return InteractionReport(
            [interaction for _, interaction in sorted(numbered_interactions)], unlisted_medicines
        )

    def _matching_rows(self, codes: Collection[str]) -> tuple[set[int], set[int]]:
        """Return two sets of row indexes: the rows whose first column matches one of the codes, and those whose second
        does.
        """
        patterns = {
            pattern for code in codes for pattern in _matching_patterns(code)
        } & self._rows_by_pattern.keys()
        first_rows, second_rows = set[int](), set[int]()
        for pattern in patterns:
            first_rows |= self._rows_by_pattern[pattern][0]
            second_rows |= self._rows_by_pattern[pattern][1]
        return first_rows, second_rows


def read(path: Path) -> Interactions:
    """Read an interaction table. Raises Refused `cli.bad_value` with the line number, and `cli.unreadable`."""
    try:
        table = csv_reader.read_table(read_given(path, TABLE_BYTES_MAX), TITLES, allow_short_rows=True)
    except ValueError as error:
        raise Refused("cli.bad_value", f"{path}: {error}") from None
    column_indexes = [index for title in TITLES if (index := table.column(title)) is not None]
    if len(column_indexes) < len(TITLES):
        raise Refused("cli.bad_value", f"{path}: the header row must contain {','.join(TITLES)}")
    rows = []
    for line_number, cells in table.rows:
        first_code, second_code, severity, sentence = row = [cells[index] for index in column_indexes]
        if not all(row):
            raise Refused(
                "cli.bad_value", f"{path}, line {line_number}: all {len(TITLES)} cells must be filled in"
            )
        rows.append((first_code, second_code, severity, sentence))
    return Interactions(rows)


def _matching_patterns(code: str) -> Iterator[str]:
    """Yield every table pattern that matches a code."""
    for text, start in ((code, code.rfind("|") + 1), (code.rpartition("|")[2], 0)):
        yield text
        for end in range(start, len(text) + 1):
            yield f"{text[:end]}*"
