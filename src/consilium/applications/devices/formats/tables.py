"""Read a table with a time column and value columns, as exported by a device or kept by hand.

Each row is a reading. Its sequence number is its row position, because tables have no counter and real sensors
repeat timestamps across thousands of rows.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Sequence
from dataclasses import replace
from datetime import tzinfo
from decimal import Decimal
from itertools import pairwise
from statistics import median
from typing import Final

import msgspec

from consilium.applications.devices.errors import BAD_TABLE, WRONG_UNIT
from consilium.applications.devices.formats.table_cells import (
    decimal_sign,
    is_number,
    is_unix_time,
    number_in,
    parts_of_time,
    pressures_in,
)
from consilium.applications.devices.formats.table_columns import (
    DAYS,
    PEOPLE,
    TIMES,
    UNIT_HEADINGS,
    ZONES,
    Column,
    column_of,
    index_of,
    is_called,
    names_no_measurement,
    unit_by_numbers,
)
from consilium.applications.devices.formats.table_rows import NO_UNIT, Table, cell_at, sheet_of, table_of
from consilium.applications.devices.formats.table_times import is_clock, times_in
from consilium.applications.devices.model import measurements
from consilium.applications.devices.model.measurements import measured
from consilium.applications.devices.model.readings import (
    WORD_CHARS_MAX,
    DeviceFileContents,
    Names,
    Reading,
    Value,
)
from consilium.applications.devices.model.units import display_unit, percent, ucum
from consilium.formats import Row, strict

BEATS_APART_MS: Final = 200
"""A pulse column that is sampled faster than a heart can beat is treated as a raw pulse wave."""
SAMPLED_ROWS: Final = 100

Cell = tuple[Value, ...]


def read_table(raw: bytes, zone: tzinfo, device: Names = ()) -> DeviceFileContents:
    """Read every row as a reading of `device`. `zone` is used for times without one.

    Raises:
        Refused: `devices.bad_document`, `devices.bad_table`, `devices.wrong_unit` or `devices.too_many`.
    """
    return DeviceFileContents(readings=readings_of(table_of(*sheet_of(raw)), zone, device))


def readings_of(table: Table, zone: tzinfo, device: Names = ()) -> tuple[Reading, ...]:
    """Read the rows of a table, and report the columns that are not read. Raises the errors of `read_table`."""
    _require_one_person(table)
    date_index, time_index = _time_columns(table)
    zone_index, unit_index = index_of(table.names, ZONES), index_of(table.names, UNIT_HEADINGS)
    times = times_in(table, date_index, time_index, zone_index, zone)
    columns = _value_columns(table, {date_index, time_index, zone_index, unit_index})
    intervals_ms = [
        abs(next_ms - previous_ms)
        for (previous_ms, _), (next_ms, _) in pairwise(times)
        if next_ms != previous_ms
    ]
    if intervals_ms and median(intervals_ms) < BEATS_APART_MS:
        columns = [
            replace(column, kind=measurements.SIGNAL) if column.kind is measurements.PULSE else column
            for column in columns
        ]
    columns.sort(key=lambda column: column.order)
    cells = [_cells(table, column, _row_units(table, unit_index, column, columns)) for column in columns]
    return tuple(
        Reading(
            device=device,
            number=number,
            taken_ms=taken_ms,
            until_ms=until_ms,
            values=(row_cells[0] if len(row_cells) == 1 else sum(row_cells, ())) or _blank(columns[0]),
        )
        for number, ((taken_ms, until_ms), row_cells) in enumerate(
            zip(times, zip(*cells, strict=True), strict=True), 1
        )
    )


def identified_by_time(readings: Sequence[Reading], series: str = "") -> list[Reading]:
    """Identify each of a table's readings by its time and its index among the readings with that time, because row
    numbers differ between exports.

    `series` separates readings that one device may take at the same time, such as a scan and an automatic reading.
    """
    counts_by_time: Counter[int | None] = Counter()
    identified_readings = []
    for reading in readings:
        name = f"{series}|{reading.taken_ms}/{counts_by_time[reading.taken_ms]}"
        counts_by_time[reading.taken_ms] += 1
        identified_readings.append(msgspec.structs.replace(reading, number=None, names=(name,)))
    return identified_readings


def glucose_table(sheet: Table, heading: str, rows: Sequence[Row]) -> Table:
    """Build a table from rows of a time and a glucose value. `heading` is in any language, and gives the unit."""
    column = column_of(1, heading, "")
    name = heading if column.kind is measurements.GLUCOSE else f"Glucose ({column.unit})"
    return replace(sheet, names=("Time", name), rows=rows)


def report_columns(
    column_names: Sequence[str], rows: Sequence[Row], used_indexes: Container[int | None]
) -> None:
    """Report each column that has a value and is not in `used_indexes`."""
    for index, name in enumerate(column_names):
        if index not in used_indexes and any(cell_at(row, index) not in ("", "-") for _, row in rows):
            strict.skipped(f"column {name[:WORD_CHARS_MAX] or index + 1}")


def _require_one_person(table: Table) -> None:
    index = index_of(table.names, PEOPLE)
    patient_cells = [(line, cell) for line, row in table.rows if (cell := cell_at(row, index))]
    if conflicting_line := next((line for line, cell in patient_cells if cell != patient_cells[0][1]), None):
        raise BAD_TABLE(
            f"line {conflicting_line}, column {cell_at(table.names, index)!r}: "
            "the table has readings of several people: export one file for each"
        )


def _value_columns(table: Table, used_indexes: set[int | None]) -> list[Column]:
    """Return the columns of known measurements or, if there are none, all columns with numbers."""
    named_columns = [
        column_of(index, name, cell_at(table.units, index))
        for index, name in enumerate(table.names)
        if index not in used_indexes and name
    ]
    columns = [column for column in named_columns if column.kind or column.is_both]
    if columns:
        _require_pressures(table, named_columns)
    if not columns:
        columns = [column for column in named_columns if _has_numbers(table, column)]
        if vague_heading := next(
            (column.name for column in columns if names_no_measurement(column.name)), None
        ):
            raise BAD_TABLE(
                f"column {vague_heading!r} does not say what was measured: rename it, for example to glucose_mg_dl"
            )
        for column in columns:
            strict.note(f"Column {column.name} is not a known measurement, so no alert rule evaluates it.")
    if not columns:
        raise BAD_TABLE("no column has values: name one such as glucose_mg_dl")
    report_columns(table.names, table.rows, used_indexes | {column.index for column in columns})
    return columns


def _require_pressures(table: Table, named_columns: Sequence[Column]) -> None:
    """Reject a blood pressure table whose pressure columns are not recognised.

    Otherwise only the pulse would be imported, and a dangerous pressure would raise no alert.
    """
    if any(
        column.is_both or column.kind in (measurements.SYSTOLIC, measurements.DIASTOLIC)
        for column in named_columns
    ):
        return
    unknown_headings = [
        column.name
        for column in named_columns
        if not column.kind and column.unit == "mm[Hg]" and _has_numbers(table, column)
    ]
    if len(unknown_headings) > 1:
        raise BAD_TABLE(
            f"columns {unknown_headings[0]!r} and {unknown_headings[1]!r} are not recognised: "
            "if they are blood pressures, rename them to Systolic (mmHg) and Diastolic (mmHg)"
        )


def _row_units(table: Table, unit_index: int | None, column: Column, columns: Sequence[Column]) -> list[str]:
    """Return the unit that each row's unit cell gives for a column, or an empty string."""
    if unit_index is None:
        return [""] * len(table.rows)
    units = []
    for line_number, row in table.rows:
        unit_text = cell_at(row, unit_index)
        unit = "" if unit_text.casefold() in NO_UNIT else ucum(unit_text)
        if unit and not any(_suits(unit, other_column) for other_column in columns):
            raise WRONG_UNIT(f"line {line_number}: {unit_text[:40]!r} is not the unit of any column")
        units.append(unit if _suits(unit, column) else "")
    return units


def _suits(unit: str, column: Column) -> bool:
    if column.unit:
        return unit == column.unit
    kind = measurements.SYSTOLIC if column.is_both else column.kind
    return kind is None or unit in kind.scale.units


def _time_columns(table: Table) -> tuple[int, int | None]:
    """Return the index of the date column, and of the time column if it is separate."""
    width = len(table.names)
    row = next((row for _, row in table.rows if any(map(parts_of_time, row[:width]))), ())
    date_indexes = [index for index, cell in enumerate(row[:width]) if parts_of_time(cell)]
    date_indexes = [
        index for index in date_indexes if not is_unix_time(row[index])
    ] or date_indexes  # it may be a serial number
    if not date_indexes:
        raise BAD_TABLE("no column with a name has times")
    named_indexes = [index for index in date_indexes if is_called(table.names[index], TIMES | DAYS)]
    date_index = (named_indexes or date_indexes)[0]
    if (parts_of_time(row[date_index]) or ("", ""))[1]:
        return date_index, None
    clock_indexes = [
        index for index, cell in enumerate(row[:width]) if index != date_index and is_clock(cell)
    ]
    named_indexes = [
        index for index in clock_indexes if is_called(table.names[index], TIMES)
    ]  # A duration looks like a time.
    if (
        not clock_indexes
        and (index := index_of(table.names, TIMES)) != date_index
        and ":" in cell_at(row, index)
    ):
        return (
            date_index,
            index,
        )  # The caller refuses this time, so that the reading does not move to midnight.
    return date_index, next(iter(named_indexes or clock_indexes), None)


def _has_numbers(table: Table, column: Column) -> bool:
    sample_cells = [cell for cell in _texts(table, column)[:SAMPLED_ROWS] if cell.strip()]
    return any(map(is_number, sample_cells))


def _texts(table: Table, column: Column) -> list[str]:
    return [cell_at(row, column.index) for _, row in table.rows]


def _cells(table: Table, column: Column, row_units: Sequence[str]) -> list[Cell]:
    """Return a column's values row by row, with none for an empty cell. Each distinct text is parsed once."""
    texts = _texts(table, column)
    try:
        decimal_separator = decimal_sign(texts, table.separator)
    except ValueError as error:
        raise BAD_TABLE(f"column {column.name!r}: {error}") from None
    cell_keys = list(zip(texts, row_units, strict=True))
    lines_by_key = {
        cell_key: line_number
        for (line_number, _), cell_key in zip(reversed(table.rows), reversed(cell_keys), strict=True)
    }
    values_by_key: dict[tuple[str, str], Cell] = {}
    numbers_by_key: dict[tuple[str, str], tuple[Decimal | None, str, str]] = {}
    for text, unit in dict.fromkeys(cell_keys):
        location = f"line {lines_by_key[text, unit]}, column {column.name!r}"
        try:
            if not text:
                values_by_key[text, unit] = ()
            elif column.is_both:
                values_by_key[text, unit] = _pressures(
                    column, pressures_in(text), unit or column.unit, location
                )
            else:
                number, bound, inline_unit = number_in(text, decimal_separator)
                numbers_by_key[text, unit] = number, bound, inline_unit or unit or column.unit
        except ValueError as error:
            raise BAD_TABLE(f"{location}: {error}") from None
    unitless_numbers = [
        numbers_by_key[cell_key][0]
        for cell_key in cell_keys
        if cell_key in numbers_by_key and not numbers_by_key[cell_key][2]
    ]
    inferred_unit = (
        _infer_unit(
            column, [unitless_number for unitless_number in unitless_numbers if unitless_number is not None]
        )
        if unitless_numbers
        else ""
    )
    is_fraction = _is_fraction(
        column, [number for number, *_ in numbers_by_key.values() if number is not None]
    )
    for key, (number, bound, unit) in numbers_by_key.items():
        if is_fraction and number is not None:
            number, unit = percent(number), "%"
        location = f"line {lines_by_key[key]}, column {column.name!r}"
        values_by_key[key] = (_value(column, number, unit or inferred_unit, bound, location),)
    return [values_by_key[cell_key] for cell_key in cell_keys]


def _is_fraction(column: Column, numbers: Sequence[Decimal]) -> bool:
    """Return whether a column gives oxygen saturation as a fraction, as Apple Health does even with the unit %."""
    if column.kind is not measurements.OXYGEN or not 0 < max(numbers, default=0) <= 1:
        return False
    strict.note(f"Column {column.name} has only values up to 1, so they were read as fractions of 100 %.")
    return True


def _infer_unit(column: Column, numbers: Sequence[Decimal]) -> str:
    if column.kind is None:
        return ""
    unit = unit_by_numbers(column.kind, numbers)
    if not unit:
        unit_list = column.kind.scale.format_units()
        raise BAD_TABLE(f"column {column.name!r} has no unit: add {unit_list} to its name")
    if numbers and len(column.kind.scale.units.keys() - {"1"}) > 1:
        strict.note(
            f"Column {column.name} has no unit. It was read in {display_unit(unit)}, the only plausible one."
        )
    return unit


def _value(column: Column, number: Decimal | None, unit: str, bound: str, location: str) -> Value:
    return measured(_names(column, ucum(unit)), number, unit, where=location, bound=bound)


def _blank(column: Column) -> Cell:
    """Return the missing value for a row that has only a time."""
    return (Value(kind=_names(column, column.unit), number=None, unit=column.unit),)


def _names(column: Column, unit: str) -> Names:
    """Return a column's codes plus its heading, which distinguishes blood glucose from sensor glucose in one table."""
    heading_code = f"|{column.name}"[:WORD_CHARS_MAX]
    return (*column.kind.names(unit), heading_code) if column.kind else (heading_code,)


def _pressures(column: Column, numbers: Sequence[Decimal], unit: str, location: str) -> Cell:
    systolic, diastolic, pulse = measurements.SYSTOLIC, measurements.DIASTOLIC, measurements.PULSE
    unit = unit or _infer_unit(replace(column, kind=systolic), numbers[:1])
    return tuple(
        _value(
            replace(column, kind=measurement_type),
            number,
            pulse.scale.default_unit if measurement_type is pulse else unit,
            "",
            location,
        )
        for measurement_type, number in zip((systolic, diastolic, pulse), numbers, strict=False)
    )
