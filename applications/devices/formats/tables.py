"""Read a table with a time column and value columns, as exported by a device or kept by hand.

Each row is a reading. Its sequence number is its row position, because tables have no counter and real sensors
repeat timestamps across thousands of rows.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import tzinfo
from decimal import Decimal
from itertools import pairwise
from statistics import median
from typing import Final

from consilium.applications.devices.errors import BAD_TABLE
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
    TIMES,
    Column,
    column_of,
    is_called,
    unit_by_numbers,
)
from consilium.applications.devices.formats.table_rows import Table, table_of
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
from consilium.applications.devices.model.units import ucum

BEATS_APART_MS: Final = 200
"""A pulse column that is sampled faster than a heart can beat is treated as a raw pulse wave."""
LOOKED_AT_ROWS: Final = 100

Cell = tuple[Value, ...]


def read_table(raw: bytes, zone: tzinfo, device: Names = ()) -> DeviceFileContents:
    """Read every row as a reading of `device`. `zone` is the patient's time zone, used for times without one.

    Raises:
        Refused: `devices.bad_document`, `devices.bad_table`, `devices.wrong_unit` or `devices.too_many`.
    """
    table = table_of(raw)
    day_at, clock_at = _time_columns(table)
    times = times_in(table.rows, day_at, clock_at, zone)
    units = (*table.units, *[""] * len(table.names))
    columns = [
        column_of(place, name, units[place])
        for place, name in enumerate(table.names)
        if place not in (day_at, clock_at) and name
    ]
    columns = [one for one in columns if one.kind or one.is_both] or [
        one for one in columns if _has_numbers(table, one)
    ]
    if not columns:
        raise BAD_TABLE("no column has values: name one such as glucose_mg_dl")
    apart = [abs(after - before) for (before, _), (after, _) in pairwise(times) if after != before]
    if apart and median(apart) < BEATS_APART_MS:
        columns = [
            replace(one, kind=measurements.SIGNAL) if one.kind is measurements.PULSE else one
            for one in columns
        ]
    columns.sort(key=lambda one: one.order)
    cells = [_cells(table, one) for one in columns]
    return DeviceFileContents(
        readings=tuple(
            Reading(
                device=device,
                number=number,
                taken_ms=taken,
                until_ms=until,
                values=(found[0] if len(found) == 1 else sum(found, ())) or _blank(columns[0]),
            )
            for number, ((taken, until), found) in enumerate(
                zip(times, zip(*cells, strict=True), strict=True), 1
            )
        )
    )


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
    return day_at, next((place for place, cell in enumerate(row) if place != day_at and is_clock(cell)), None)


def _has_numbers(table: Table, column: Column) -> bool:
    found = [cell for cell in _texts(table, column)[:LOOKED_AT_ROWS] if cell.strip()]
    return any(map(is_number, found))


def _texts(table: Table, column: Column) -> list[str]:
    place = column.place
    return [row[place] if place < len(row) else "" for _, row in table.rows]


def _cells(table: Table, column: Column) -> list[Cell]:
    """Return a column's values row by row, with none for an empty cell. Each distinct text is parsed once."""
    texts = _texts(table, column)
    try:
        sign = decimal_sign(texts, table.separator)
    except ValueError as error:
        raise BAD_TABLE(f"column {column.name!r}: {error}") from None
    known: dict[str, Cell] = {}
    parsed: dict[str, tuple[Decimal | None, str, str]] = {}
    for text in dict.fromkeys(texts):
        try:
            if not text or text.isspace():
                known[text] = ()
            elif column.is_both:
                known[text] = _pressures(column, pressures_in(text))
            else:
                parsed[text] = number_in(text, sign)
        except ValueError as error:
            line = table.rows[texts.index(text)][0]
            raise BAD_TABLE(f"line {line}, column {column.name!r}: {error}") from None
    if parsed:
        unit = column.unit or _unit(column, [parsed[text][0] for text in texts if text in parsed])
        for text, (number, bound, own) in parsed.items():
            known[text] = (_value(column, number, own or unit, bound),)
    return [known[text] for text in texts]


def _unit(column: Column, numbers: Sequence[Decimal | None]) -> str:
    if column.kind is None:
        return ""
    unit = unit_by_numbers(column.kind, [one for one in numbers if one is not None])
    if not unit:
        spoken = column.kind.scale.spoken()
        raise BAD_TABLE(f"column {column.name!r} has no unit: add {spoken} to its name")
    return unit


def _value(column: Column, number: Decimal | None, unit: str, bound: str) -> Value:
    return measured(_names(column, ucum(unit)), number, unit, where=f"column {column.name!r}", bound=bound)


def _blank(column: Column) -> Cell:
    """Return the missing value for a row that has only a time."""
    return (Value(kind=_names(column, column.unit), number=None, unit=column.unit),)


def _names(column: Column, unit: str) -> Names:
    """Return a column's codes plus its heading, which distinguishes blood glucose from sensor glucose in one table."""
    own = f"|{column.name}"[:WORD_CHARS_MAX]
    return (*column.kind.names(unit), own) if column.kind else (own,)


def _pressures(column: Column, found: Sequence[Decimal]) -> Cell:
    parts = (measurements.SYSTOLIC, measurements.DIASTOLIC, measurements.PULSE)
    return tuple(
        _value(replace(column, kind=kind), number, kind.scale.usual, "")
        for kind, number in zip(parts, found, strict=False)
    )
