"""Which medicines do not go together, as far as a table says: of an institution that has one, and none comes with the
program.

The table is CSV with a line of titles, in any order:

    first,second,severity,sentence
    http://www.whocc.no/atc|B01AA03,http://www.whocc.no/atc|M01A*,serious,Both slow clotting: bleeding.

A code stands with its system, as in a FHIR search, or alone, for every system. One that ends in `*` means all codes
that begin so. What is found is told in the table's order: the worst stands first in it.
"""

from __future__ import annotations

import csv
import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from io import StringIO
from itertools import combinations
from pathlib import Path
from typing import Final, NamedTuple

from consilium.client.user_files import read_given
from consilium.ledger.errors import Refused
from consilium.runtime.encodings import as_utf8

TABLE_BYTES_MAX: Final = 64 * 1024 * 1024
TITLES: Final = ("first", "second", "severity", "sentence")
SEPARATORS: Final = ",;\t"
"""Spreadsheets write what is usual in their country."""
_SEPARATOR: Final = re.compile(r"sep=(.)\r?\n")
"""A first line that some have, and no table."""


class Interaction(NamedTuple):
    """Two medicines that do not go together, by their names, and what the table says of that."""

    first: str
    second: str
    severity: str
    sentence: str


class Checked(NamedTuple):
    """What a table says of some medicines, and of which it says nothing at all."""

    found: Sequence[Interaction]
    unknown: Sequence[str]


class Interactions:
    """A table, read and indexed."""

    def __init__(self, rows: Sequence[tuple[str, str, str, str]]) -> None:
        self._rows = rows
        self._places: defaultdict[str, tuple[set[int], set[int]]] = defaultdict(lambda: (set(), set()))
        for place, row in enumerate(rows):
            for side in (0, 1):
                self._places[row[side]][side].add(place)

    def among(self, medicines: Mapping[str, Collection[str]]) -> Checked:
        """What it says of medicines that are taken together, given as names with their codes (`system|code`)."""
        met = {name: self._met(codes) for name, codes in medicines.items()}
        found: list[tuple[int, Interaction]] = []
        for (one, (one_first, one_second)), (other, (other_first, other_second)) in combinations(
            met.items(), 2
        ):
            for place in (one_first & other_second) | (one_second & other_first):
                _, _, severity, sentence = self._rows[place]
                found.append((place, Interaction(one, other, severity, sentence)))
        unknown = [name for name, (first, second) in met.items() if not first | second]
        return Checked([one for _, one in sorted(found)], unknown)

    def _met(self, codes: Collection[str]) -> tuple[set[int], set[int]]:
        """The rows that name one of these codes, first or second."""
        keys = {key for code in codes for key in _keys(code)} & self._places.keys()
        first, second = set[int](), set[int]()
        for key in keys:
            first |= self._places[key][0]
            second |= self._places[key][1]
        return first, second


def read(path: Path) -> Interactions:
    """A table from its file. Raises Refused `cli.bad_value`, which names the line, and `cli.unreadable`."""
    try:
        text = as_utf8(read_given(path, TABLE_BYTES_MAX)).decode("utf-8-sig")
        said = _SEPARATOR.match(text)
        text = text if said is None else text[said.end() :]
        separator = max(SEPARATORS, key=text.partition("\n")[0].count) if said is None else said[1]
        lines = csv.reader(StringIO(text, ""), strict=True, delimiter=separator)
        titles = [title.strip().lower() for title in next(lines, [])]
        if any(titles.count(title) != 1 for title in TITLES):
            raise Refused("cli.bad_value", f"{path}: the first line must say {','.join(TITLES)}")
        order = [titles.index(title) for title in TITLES]
        rows = []
        for line in lines:
            cells = [cell.strip() for cell in line]
            wanted = [cells[place] for place in order if place < len(cells)]
            if not any(cells):
                continue
            if len(wanted) != len(TITLES) or not all(wanted):
                number = lines.line_num + (said is not None)
                raise Refused("cli.bad_value", f"{path}, line {number}: {len(TITLES)} cells, none empty")
            first, second, severity, sentence = wanted
            rows.append((first, second, severity, sentence))
    except UnicodeDecodeError as error:
        raise Refused("cli.bad_value", f"{path}: no UTF-8 at byte {error.start}") from None
    except csv.Error as error:
        raise Refused("cli.bad_value", f"{path}, line {lines.line_num}: {error}") from None
    return Interactions(rows)


def _keys(code: str) -> Iterator[str]:
    """All that a table may say for a code."""
    for text, start in ((code, code.rfind("|") + 1), (code.rpartition("|")[2], 0)):
        yield text
        for end in range(start, len(text) + 1):
            yield f"{text[:end]}*"
