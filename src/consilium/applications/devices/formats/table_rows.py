"""Find the header and the first data row in a table of readings.

A table may have titles, export details and a row of units above the data, and totals below it. Empty rows may occur
anywhere.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from consilium.applications.devices.errors import BAD_DOCUMENT, BAD_TABLE, TOO_MANY
from consilium.applications.devices.formats.table_cells import is_number, parts_of_time
from consilium.applications.devices.model.readings import READINGS_MAX
from consilium.applications.devices.model.units import UNITS, ucum
from consilium.formats import SAMPLE_ROWS, TITLE_ROWS_MAX, Row, csv_reader, strict, typed_dates

TABLE_BYTES_MAX: Final = 32 * 1024 * 1024
NO_UNIT: Final = frozenset(("", "-", "--", "n/a", "none", "unit", "units", "einheit"))
"""The contents of a units-row cell for a column without a unit."""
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


@dataclass(frozen=True, slots=True)
class Table:
    """A parsed table.

    `units` is the optional row of units below the headings. `day_first` is the order of a date such as 2/3/2026, if
    something other than the column itself shows it.
    """

    names: Sequence[str]
    units: Sequence[str]
    rows: Sequence[Row]
    separator: str
    day_first: bool | None = None


def cell_at(row: Sequence[str], index: int | None) -> str:
    """Return a cell, or an empty string if there is no such column or the row ends before it."""
    return row[index] if index is not None and index < len(row) else ""


def sheet_of(raw: bytes) -> tuple[str, list[Row]]:
    """Return a file's separator and rows. Raises `devices.bad_document`, `devices.bad_table` or `devices.too_many`."""
    if len(raw) > TABLE_BYTES_MAX:
        raise BAD_DOCUMENT(f"{len(raw)} bytes; the limit is {TABLE_BYTES_MAX}")
    try:
        return csv_reader.read_sheet(raw, rows_max=READINGS_MAX)
    except csv_reader.TooManyRows as error:
        raise TOO_MANY(str(error)) from None
    except csv_reader.NotText as error:
        raise BAD_DOCUMENT(str(error)) from None
    except ValueError as error:
        raise BAD_TABLE(str(error)) from None


def require_named(column_names: Sequence[str], rows: Sequence[Row]) -> None:
    """Raise `devices.bad_table` if a row has more values than the header has names."""
    for line_number, cells in rows:
        if any(cells[len(column_names) :]):  # An unquoted decimal comma would otherwise turn 71,5 into 71.
            raise BAD_TABLE(f"line {line_number} has {csv_reader.UNNAMED_VALUE}")


def table_of(separator: str, rows: Sequence[Row], day_first: bool | None = None) -> Table:
    """Find the table among a file's rows, and report the other rows. Raises `devices.bad_table`."""
    header_index = _header(rows)
    units: Sequence[str] = ()
    data_rows = rows[header_index + 1 :]
    if not any(map(parts_of_time, data_rows[0][1])):
        units, data_rows = data_rows[0][1], data_rows[1:]
    (line_number, column_names), reading_rows = rows[header_index], _without_totals(data_rows)
    if any(is_number(name) and not any(map(str.isalpha, name)) for name in column_names):
        raise BAD_TABLE(
            f"line {line_number} has a number but no time, so it is neither the header nor a reading"
        )
    require_named(column_names, reading_rows)
    if header_index:
        strict.skipped(f"the lines above the header on line {line_number}")
    if len(reading_rows) < len(data_rows):
        strict.skipped(f"the totals from line {data_rows[len(reading_rows)][0]}")
    return Table(column_names, units, reading_rows, separator, day_first)


def _header(rows: Sequence[Row]) -> int:
    """Return the index of the header: the last row above the first data row, skipping a row of units."""
    for index, (_, row) in enumerate(rows[: TITLE_ROWS_MAX + SAMPLE_ROWS]):
        if not (any(map(parts_of_time, row)) and any(map(is_number, row))):
            continue
        header_index = index - 1
        while (
            header_index >= 0
            and len(rows[header_index][1]) == len(row)
            and any(map(parts_of_time, rows[header_index][1]))
        ):
            header_index -= 1  # a data row may have no number
        if header_index > 0 and _are_units(rows[header_index][1]):
            header_index -= 1
        if header_index < 0 or sum(bool(cell) for cell in rows[header_index][1]) < 2:
            raise BAD_TABLE("the table has no header row: add one, such as time,glucose_mg_dl")
        return header_index
    serial = next((cell for _, row in rows[:SAMPLE_ROWS] for cell in row if typed_dates.is_serial(cell)), "")
    hint = f"; {serial!r} may be a spreadsheet date serial: format its column as a date" if serial else ""
    raise BAD_TABLE(f"no row has a time and a number, such as 2026-03-02 08:00,95{hint}")


def _are_units(row: Sequence[str]) -> bool:
    """Return whether a row contains only units."""
    return all(ucum(cell.strip(" ()[]")) in UNITS or cell.casefold() in NO_UNIT for cell in row)


def _without_totals(rows: Sequence[Row]) -> Sequence[Row]:
    """Drop summary rows, such as totals and averages, from the end of a table."""
    end = len(rows)
    while end and _is_total(rows[end - 1][1]):
        end -= 1
    return rows[:end]


def _is_total(row: Sequence[str]) -> bool:
    """Return whether a row is a summary. A row with a date is a reading, even if its comment is `Average`."""
    is_dated = any(typed_dates.split(cell) for cell in row)
    return not is_dated and any(cell.strip(" :").casefold() in TOTALS for cell in row)
