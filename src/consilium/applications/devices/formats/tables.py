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
    is_called,
    names_no_measurement,
    place_of,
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
from consilium.applications.devices.model.units import percent, shown, ucum
from consilium.formats import Row, strict

BEATS_APART_MS: Final = 200
"""A pulse column that is sampled faster than a heart can beat is treated as a raw pulse wave."""
LOOKED_AT_ROWS: Final = 100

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
    day_at, clock_at = _time_columns(table)
    zone_at, unit_at = place_of(table.names, ZONES), place_of(table.names, UNIT_HEADINGS)
    times = times_in(table, day_at, clock_at, zone_at, zone)
    columns = _value_columns(table, {day_at, clock_at, zone_at, unit_at})
    apart = [abs(after - before) for (before, _), (after, _) in pairwise(times) if after != before]
    if apart and median(apart) < BEATS_APART_MS:
        columns = [
            replace(one, kind=measurements.SIGNAL) if one.kind is measurements.PULSE else one
            for one in columns
        ]
    columns.sort(key=lambda one: one.order)
    cells = [_cells(table, one, _row_units(table, unit_at, one, columns)) for one in columns]
    return tuple(
        Reading(
            device=device,
            number=number,
            taken_ms=taken,
            until_ms=until,
            values=(found[0] if len(found) == 1 else sum(found, ())) or _blank(columns[0]),
        )
        for number, ((taken, until), found) in enumerate(zip(times, zip(*cells, strict=True), strict=True), 1)
    )


def identified_by_time(readings: Sequence[Reading], series: str = "") -> list[Reading]:
    """Identify a table's readings by their time and occurrence, because row numbers differ between exports.

    `series` separates readings that one device may take at the same time, such as a scan and an automatic reading.
    """
    seen: Counter[int | None] = Counter()
    found = []
    for one in readings:
        name = f"{series}|{one.taken_ms}/{seen[one.taken_ms]}"
        seen[one.taken_ms] += 1
        found.append(msgspec.structs.replace(one, number=None, names=(name,)))
    return found


def glucose_table(sheet: Table, heading: str, rows: Sequence[Row]) -> Table:
    """Build a table from rows of a time and a glucose value. `heading` is in any language, and gives the unit."""
    column = column_of(1, heading, "")
    name = heading if column.kind is measurements.GLUCOSE else f"Glucose ({column.unit})"
    return replace(sheet, names=("Time", name), rows=rows)


def report_columns(names: Sequence[str], rows: Sequence[Row], used: Container[int | None]) -> None:
    """Report each column that has a value and is not in `used`."""
    for place, name in enumerate(names):
        if place not in used and any(cell_at(row, place) not in ("", "-") for _, row in rows):
            strict.skipped(f"column {name[:WORD_CHARS_MAX] or place + 1}")


def _require_one_person(table: Table) -> None:
    place = place_of(table.names, PEOPLE)
    named = [(line, cell) for line, row in table.rows if (cell := cell_at(row, place))]
    if other := next((line for line, cell in named if cell != named[0][1]), None):
        raise BAD_TABLE(
            f"line {other}, column {cell_at(table.names, place)!r}: the table has readings of several people: "
            "export one file for each"
        )


def _value_columns(table: Table, used: set[int | None]) -> list[Column]:
    """Return the columns of known measurements or, if there are none, all columns with numbers."""
    named = [
        column_of(place, name, cell_at(table.units, place))
        for place, name in enumerate(table.names)
        if place not in used and name
    ]
    columns = [one for one in named if one.kind or one.is_both]
    if columns:
        _require_pressures(table, named)
    if not columns:
        columns = [one for one in named if _has_numbers(table, one)]
        if unnamed := next((one.name for one in columns if names_no_measurement(one.name)), None):
            raise BAD_TABLE(
                f"column {unnamed!r} does not say what was measured: rename it, for example to glucose_mg_dl"
            )
        for one in columns:
            strict.note(f"Column {one.name} is not a known measurement, so no alert rule evaluates it.")
    if not columns:
        raise BAD_TABLE("no column has values: name one such as glucose_mg_dl")
    report_columns(table.names, table.rows, used | {one.place for one in columns})
    return columns


def _require_pressures(table: Table, named: Sequence[Column]) -> None:
    """Refuse a cuff's table if only its pulse would be read, because a dangerous pressure would raise no alert."""
    if any(one.is_both or one.kind in (measurements.SYSTOLIC, measurements.DIASTOLIC) for one in named):
        return
    unknown = [
        one.name for one in named if not one.kind and one.unit == "mm[Hg]" and _has_numbers(table, one)
    ]
    if len(unknown) > 1:
        raise BAD_TABLE(
            f"columns {unknown[0]!r} and {unknown[1]!r} are not recognised: "
            "if they are blood pressures, rename them to Systolic (mmHg) and Diastolic (mmHg)"
        )


def _row_units(table: Table, unit_at: int | None, column: Column, columns: Sequence[Column]) -> list[str]:
    """Return the unit that each row's unit cell gives for a column, or an empty string."""
    if unit_at is None:
        return [""] * len(table.rows)
    found = []
    for line, row in table.rows:
        written = cell_at(row, unit_at)
        unit = "" if written.casefold() in NO_UNIT else ucum(written)
        if unit and not any(_suits(unit, one) for one in columns):
            raise WRONG_UNIT(f"line {line}: {written[:40]!r} is not the unit of any column")
        found.append(unit if _suits(unit, column) else "")
    return found


def _suits(unit: str, column: Column) -> bool:
    if column.unit:
        return unit == column.unit
    kind = measurements.SYSTOLIC if column.is_both else column.kind
    return kind is None or unit in kind.scale.units


def _time_columns(table: Table) -> tuple[int, int | None]:
    """Return the index of the date column, and of the time column if it is separate."""
    width = len(table.names)
    row = next((row for _, row in table.rows if any(map(parts_of_time, row[:width]))), ())
    dated = [place for place, cell in enumerate(row[:width]) if parts_of_time(cell)]
    dated = [place for place in dated if not is_unix_time(row[place])] or dated  # it may be a serial number
    if not dated:
        raise BAD_TABLE("no column with a name has times")
    named = [place for place in dated if is_called(table.names[place], TIMES | DAYS)]
    day_at = (named or dated)[0]
    if (parts_of_time(row[day_at]) or ("", ""))[1]:
        return day_at, None
    clocks = [place for place, cell in enumerate(row[:width]) if place != day_at and is_clock(cell)]
    named = [
        place for place in clocks if is_called(table.names[place], TIMES)
    ]  # A duration looks like a time.
    if not clocks and (place := place_of(table.names, TIMES)) != day_at and ":" in cell_at(row, place):
        return day_at, place  # The caller refuses this time, so that the reading does not move to midnight.
    return day_at, next(iter(named or clocks), None)


def _has_numbers(table: Table, column: Column) -> bool:
    found = [cell for cell in _texts(table, column)[:LOOKED_AT_ROWS] if cell.strip()]
    return any(map(is_number, found))


def _texts(table: Table, column: Column) -> list[str]:
    return [cell_at(row, column.place) for _, row in table.rows]


def _cells(table: Table, column: Column, row_units: Sequence[str]) -> list[Cell]:
    """Return a column's values row by row, with none for an empty cell. Each distinct text is parsed once."""
    texts = _texts(table, column)
    try:
        sign = decimal_sign(texts, table.separator)
    except ValueError as error:
        raise BAD_TABLE(f"column {column.name!r}: {error}") from None
    written = list(zip(texts, row_units, strict=True))
    lines = {one: line for (line, _), one in zip(reversed(table.rows), reversed(written), strict=True)}
    known: dict[tuple[str, str], Cell] = {}
    parsed: dict[tuple[str, str], tuple[Decimal | None, str, str]] = {}
    for text, unit in dict.fromkeys(written):
        where = f"line {lines[text, unit]}, column {column.name!r}"
        try:
            if not text:
                known[text, unit] = ()
            elif column.is_both:
                known[text, unit] = _pressures(column, pressures_in(text), unit or column.unit, where)
            else:
                number, bound, own = number_in(text, sign)
                parsed[text, unit] = number, bound, own or unit or column.unit
        except ValueError as error:
            raise BAD_TABLE(f"{where}: {error}") from None
    without_unit = [parsed[one][0] for one in written if one in parsed and not parsed[one][2]]
    inferred = _infer_unit(column, [one for one in without_unit if one is not None]) if without_unit else ""
    is_fraction = _is_fraction(column, [number for number, *_ in parsed.values() if number is not None])
    for key, (number, bound, unit) in parsed.items():
        if is_fraction and number is not None:
            number, unit = percent(number), "%"
        where = f"line {lines[key]}, column {column.name!r}"
        known[key] = (_value(column, number, unit or inferred, bound, where),)
    return [known[one] for one in written]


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
        spoken = column.kind.scale.spoken()
        raise BAD_TABLE(f"column {column.name!r} has no unit: add {spoken} to its name")
    if numbers and len(column.kind.scale.units.keys() - {"1"}) > 1:
        strict.note(
            f"Column {column.name} has no unit. It was read in {shown(unit)}, the only plausible one."
        )
    return unit


def _value(column: Column, number: Decimal | None, unit: str, bound: str, where: str) -> Value:
    return measured(_names(column, ucum(unit)), number, unit, where=where, bound=bound)


def _blank(column: Column) -> Cell:
    """Return the missing value for a row that has only a time."""
    return (Value(kind=_names(column, column.unit), number=None, unit=column.unit),)


def _names(column: Column, unit: str) -> Names:
    """Return a column's codes plus its heading, which distinguishes blood glucose from sensor glucose in one table."""
    own = f"|{column.name}"[:WORD_CHARS_MAX]
    return (*column.kind.names(unit), own) if column.kind else (own,)


def _pressures(column: Column, found: Sequence[Decimal], unit: str, where: str) -> Cell:
    systolic, diastolic, pulse = measurements.SYSTOLIC, measurements.DIASTOLIC, measurements.PULSE
    unit = unit or _infer_unit(replace(column, kind=systolic), found[:1])
    return tuple(
        _value(replace(column, kind=kind), number, pulse.scale.usual if kind is pulse else unit, "", where)
        for kind, number in zip((systolic, diastolic, pulse), found, strict=False)
    )
