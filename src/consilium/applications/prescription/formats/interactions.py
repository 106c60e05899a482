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
        self._places: defaultdict[str, tuple[set[int], set[int]]] = defaultdict(lambda: (set(), set()))
        for place, row in enumerate(rows):
            for side in (0, 1):
                self._places[row[side]][side].add(place)

    def among(self, medicines: Mapping[str, Collection[str]]) -> InteractionReport:
        """Check medicines that are taken together, given as a mapping from name to codes (`system|code`)."""
        met = {name: self._met(codes) for name, codes in medicines.items()}
        found: list[tuple[int, Interaction]] = []
        for (one, (one_first, one_second)), (other, (other_first, other_second)) in combinations(
            met.items(), 2
        ):
            for place in (one_first & other_second) | (one_second & other_first):
                _, _, severity, sentence = self._rows[place]
                found.append((place, Interaction(one, other, severity, sentence)))
        unknown = [name for name, (first, second) in met.items() if not first | second]
        return InteractionReport([one for _, one in sorted(found)], unknown)

    def _met(self, codes: Collection[str]) -> tuple[set[int], set[int]]:
        """Return the rows that match one of these codes in the first column, and those that do in the second."""
        keys = {key for code in codes for key in _keys(code)} & self._places.keys()
        first, second = set[int](), set[int]()
        for key in keys:
            first |= self._places[key][0]
            second |= self._places[key][1]
        return first, second


def read(path: Path) -> Interactions:
    """Read an interaction table. Raises Refused `cli.bad_value` with the line number, and `cli.unreadable`."""
    try:
        table = csv_reader.read_table(read_given(path, TABLE_BYTES_MAX), TITLES, allow_short_rows=True)
    except ValueError as error:
        raise Refused("cli.bad_value", f"{path}: {error}") from None
    order = [index for title in TITLES if (index := table.column(title)) is not None]
    if len(order) < len(TITLES):
        raise Refused("cli.bad_value", f"{path}: the header row must contain {','.join(TITLES)}")
    rows = []
    for line, cells in table.rows:
        first, second, severity, sentence = row = [cells[index] for index in order]
        if not all(row):
            raise Refused("cli.bad_value", f"{path}, line {line}: all {len(TITLES)} cells must be filled in")
        rows.append((first, second, severity, sentence))
    return Interactions(rows)


def _keys(code: str) -> Iterator[str]:
    """Yield every table pattern that matches a code."""
    for text, start in ((code, code.rfind("|") + 1), (code.rpartition("|")[2], 0)):
        yield text
        for end in range(start, len(text) + 1):
            yield f"{text[:end]}*"
