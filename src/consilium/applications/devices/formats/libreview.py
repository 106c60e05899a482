"""Read the tables that LibreView exports for FreeStyle Libre sensors.

A row's record type says which column has its value: 0 is an automatic reading, 1 a scan and 2 a test strip. The other
types are ketones and what the patient logged. LibreView translates the headings but keeps their order, and writes
dates and times as the account prefers.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from datetime import date, tzinfo
from itertools import pairwise
from typing import Final

from consilium.applications.devices.errors import BAD_TABLE
from consilium.applications.devices.formats.table_columns import glucose_columns, index_of
from consilium.applications.devices.formats.table_rows import Table, cell_at, require_named
from consilium.applications.devices.formats.tables import (
    glucose_table,
    identified_by_time,
    readings_of,
    report_columns,
)
from consilium.applications.devices.model.readings import Names, Reading
from consilium.formats import TITLE_ROWS_MAX, Row, strict, typed_dates

RECORD_TYPE: Final = frozenset(
    (
        *("record type", "aufzeichnungstyp", "art des eintrags", "type d enregistrement", "tipo de registro"),
        *("tipo de registo", "tipo di registrazione", "gegevenstype"),
    )
)
TYPE_AT: Final = 3
"""The index of the record type column, for languages whose heading is not known. It follows the time column."""
GLUCOSE_TYPES: Final = ("0", "1", "2")
OTHER_TYPES: Final = {"3": "ketones", "4": "insulin", "5": "food", "6": "notes"}


def read_libreview(sheet: Table, zone: tzinfo, device: Names) -> tuple[Reading, ...] | None:
    """Read the glucose values, or return None if the sheet is not a LibreView export. Raises `devices.bad_table`."""
    if (header_position := _header(sheet.rows)) is None:
        return None
    header_index, type_index = header_position
    headings, rows = sheet.rows[header_index][1], sheet.rows[header_index + 1 :]
    require_named(headings, rows)
    columns_by_type = dict(zip(GLUCOSE_TYPES, glucose_columns(headings), strict=False))
    series = _series(rows, type_index, columns_by_type)
    if not series:
        raise BAD_TABLE("this LibreView export has no glucose readings")
    report_columns(headings, rows, {*range(type_index + 1), *columns_by_type.values()})
    if len({serial for serial, _ in series}) > 1:
        strict.note("The export has several serial numbers. All their readings count as those of one device.")
    if sheet.day_first is None:
        titles = [cell for _, row in sheet.rows[:header_index] for cell in row]
        sheet = replace(
            sheet, day_first=_is_day_first(titles, [cell_at(row, type_index - 1) for _, row in rows])
        )
    readings: list[Reading] = []
    for (serial, record_type), series_rows in series.items():
        table = glucose_table(sheet, headings[columns_by_type[record_type]], series_rows)
        readings += identified_by_time(
            readings_of(table, zone, device), f"libreview/{serial[:60]}/{record_type}"
        )
    return tuple(sorted(readings, key=lambda reading: reading.taken_ms or 0))


def _header(rows: Sequence[Row]) -> tuple[int, int] | None:
    """Return the index of the header and of its record type column."""
    for row_index, ((_, headings), (_, next_row)) in enumerate(pairwise(rows[: TITLE_ROWS_MAX + 1])):
        type_index = index_of(headings, RECORD_TYPE)
        if type_index is None and cell_at(next_row, 0).casefold().startswith("freestyle"):
            type_index = TYPE_AT
        if (
            type_index
            and cell_at(next_row, type_index).isdecimal()
            and glucose_columns(headings)[:1] == [type_index + 1]
        ):
            return row_index, type_index
    return None


def _series(
    rows: Sequence[Row], type_index: int, columns_by_type: dict[str, int]
) -> dict[tuple[str, str], list[Row]]:
    """Group the times and values by serial number and record type, because only such a group is in order of time."""
    series: dict[tuple[str, str], list[Row]] = defaultdict(list)
    for line_number, row in rows:
        record_type = cell_at(row, type_index)
        if any(
            cell_at(row, index) for other_type, index in columns_by_type.items() if other_type != record_type
        ):
            raise BAD_TABLE(
                f"line {line_number}: a glucose value is not in the column of record type {record_type[:40]!r}"
            )
        if record_type in columns_by_type:
            serial = row[1] if type_index == TYPE_AT else ""
            series[serial, record_type].append(
                (line_number, [row[type_index - 1], cell_at(row, columns_by_type[record_type])])
            )
        else:
            strict.skipped(
                f"rows of record type {record_type[:40]} ({OTHER_TYPES.get(record_type, 'unknown')})"
            )
    return series


def _is_day_first(titles: Sequence[str], times: Sequence[str]) -> bool | None:
    """Return whether the file's dates put the day first, or None if that cannot be determined.

    All dates are considered, including the export date. If no number exceeds 12, this chooses the order in which some
    dates are consecutive days, as they are for a sensor.
    """
    if (certain_order := typed_dates.is_day_first([*titles, *times])) is not None:
        return certain_order
    date_texts = list(
        dict.fromkeys(parts[0] for time_text in times if (parts := typed_dates.split(time_text)))
    )
    orders = [order for order in (True, False) if _has_consecutive_days(date_texts, order)]
    return orders[0] if len(orders) == 1 else None


def _has_consecutive_days(date_texts: Sequence[str], day_first: bool) -> bool:
    days: set[date] = set()
    for date_text in date_texts:
        days.update(
            typed_dates.possible_days(date_text, day_first=day_first, window=typed_dates.THIS_CENTURY)
        )
    return any((later - earlier).days == 1 for earlier, later in pairwise(sorted(days)))
