"""A table as text: how its cells are separated, which row names the columns, and where the data begins.

Titles, export details and a row of units may stand above the data, empty rows anywhere, and totals below it.
"""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import islice, pairwise
from typing import Final

from consilium.applications.devices.errors import BAD_DOCUMENT, BAD_TABLE, TOO_MANY
from consilium.applications.devices.formats.table_cells import is_number, parts_of_time
from consilium.applications.devices.model.readings import READINGS_MAX
from consilium.applications.devices.model.units import UNITS, ucum
from consilium.runtime.encodings import as_utf8

TABLE_BYTES_MAX: Final = 32 * 1024 * 1024
TITLE_ROWS_MAX: Final = 40
"""So many rows may stand above the table."""
LOOKED_AT_ROWS: Final = 200
SEPARATORS: Final = ";\t|,"
"""Those first that nobody writes within a number."""
NO_UNIT: Final = frozenset(("", "-", "--", "n/a", "none", "unit", "units", "einheit"))
"""What stands in a row of units where a column has none."""
TOTALS: Final = frozenset(
    (
        "average",
        "count",
        "durchschnitt",
        "max",
        "maximum",
        "mean",
        "median",
        "min",
        "minimum",
        "summe",
        "sum",
        "total",
    )
)

_SERIAL: Final = re.compile(r"[2-6][0-9]{4}(?:\.[0-9]+)?")

Row = tuple[int, Sequence[str]]
"""The line on which it ends, and its cells."""


@dataclass(frozen=True, slots=True)
class Table:
    """`units` stand in a row of their own below the names, or are nothing."""

    names: Sequence[str]
    units: Sequence[str]
    rows: Sequence[Row]
    separator: str


def table_of(raw: bytes) -> Table:
    """The table in a file. Raises Refused `devices.bad_document`, `devices.bad_table`, `devices.too_many`."""
    if len(raw) > TABLE_BYTES_MAX:
        raise BAD_DOCUMENT(f"{len(raw)} bytes; the limit is {TABLE_BYTES_MAX}")
    text = _text(raw)
    if text.count("\n") > 2 * (READINGS_MAX + TITLE_ROWS_MAX):  # of which half may be empty
        raise TOO_MANY(f"more than {READINGS_MAX} rows")
    first, _, rest = text.partition("\n")
    separator = ""
    if first.strip().casefold().startswith("sep="):  # so Excel is told
        separator, text = first.strip("\n ")[4:5], f"\n{rest}"
    separator = separator or _separator(text)
    rows = _rows(text, separator)
    header = _header(rows)
    units: Sequence[str] = ()
    data = rows[header + 1 :]
    if not any(map(parts_of_time, data[0][1])):
        units, data = data[0][1], data[1:]
    return Table([name.strip() for name in rows[header][1]], units, _without_totals(data), separator)


def _text(raw: bytes) -> str:
    utf8 = as_utf8(raw)
    try:
        text = utf8.decode()
    except UnicodeDecodeError:
        text = utf8.decode("cp1252", errors="replace")  # as spreadsheets on Windows still save it
    if "\0" in text:
        raise BAD_DOCUMENT("it has zero bytes, as no table has: save it as CSV again")
    return text.replace("\r\n", "\n").replace("\r", "\n")


def _separator(text: str) -> str:
    """The one that parts most rows into as many cells as the row before."""

    def fit(separator: str) -> tuple[int, int]:
        rows = islice(csv.reader(io.StringIO(text), delimiter=separator), LOOKED_AT_ROWS)
        widths = [len(row) for row in rows if row]
        alike = sum(one == other > 1 for one, other in pairwise(widths))
        return alike, max(widths, default=0)

    try:
        return max(SEPARATORS, key=fit)
    except csv.Error as error:
        raise BAD_TABLE(f"no table: {error}") from None


def _rows(text: str, separator: str) -> list[Row]:
    """All that have something in them."""
    reader = csv.reader(io.StringIO(text), delimiter=separator, skipinitialspace=True)
    rows: list[Row] = []
    try:
        for row in reader:
            if any(cell and not cell.isspace() for cell in row):
                rows.append((reader.line_num, row))
                if len(rows) > READINGS_MAX + TITLE_ROWS_MAX:
                    raise TOO_MANY(f"more than {READINGS_MAX} rows")
    except csv.Error as error:
        raise BAD_TABLE(f"line {reader.line_num}: {error}") from None
    return rows


def _header(rows: Sequence[Row]) -> int:
    """Which row names the columns: the last above the first row with a time and a number, but for a row of units."""
    for place, (_, row) in enumerate(rows[: TITLE_ROWS_MAX + LOOKED_AT_ROWS]):
        if not (any(map(parts_of_time, row)) and any(map(is_number, row))):
            continue
        above = place - 1
        while above >= 0 and len(rows[above][1]) == len(row) and any(map(parts_of_time, rows[above][1])):
            above -= 1  # rows of data may have no number
        if above > 0 and _are_units(rows[above][1]):
            above -= 1
        if above < 0 or sum(bool(cell.strip()) for cell in rows[above][1]) < 2:
            raise BAD_TABLE("no row names the columns: write one above, such as time,glucose_mg_dl")
        return above
    if not rows:
        raise BAD_TABLE("it is empty")
    serial = next(
        (cell for _, row in rows[:LOOKED_AT_ROWS] for cell in row if _SERIAL.fullmatch(cell.strip())), ""
    )
    said = (
        f"; {serial!r} may be one in a spreadsheet's own count: format its column as a date" if serial else ""
    )
    raise BAD_TABLE(f"no row has a time and a number, such as 2026-03-02 08:00,95{said}")


def _are_units(row: Sequence[str]) -> bool:
    """Whether a row says in which unit each column is."""
    return all(ucum(cell.strip(" ()[]")) in UNITS or cell.strip().casefold() in NO_UNIT for cell in row)


def _without_totals(rows: Sequence[Row]) -> Sequence[Row]:
    """What a spreadsheet adds below is no reading."""
    end = len(rows)
    while end and any(cell.strip(" :").casefold() in TOTALS for cell in rows[end - 1][1]):
        end -= 1
    return rows[:end]
