"""Read the tables that Dexcom Clarity exports for the G5, G6 and G7 sensors.

Only the rows of estimated glucose values (EGV) are readings. The numbers in the alert rows are thresholds, and the
other rows describe the patient, calibrations and what the patient logged. Clarity translates the headings and the
event types, but keeps the order of the columns.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import tzinfo
from typing import Final

from consilium.applications.devices.errors import BAD_TABLE
from consilium.applications.devices.formats.table_cells import OFF_SCALE
from consilium.applications.devices.formats.table_columns import TIMES, glucose_columns, index_of, is_called
from consilium.applications.devices.formats.table_rows import Table, cell_at, require_named
from consilium.applications.devices.formats.tables import glucose_table, readings_of, report_columns
from consilium.applications.devices.model.readings import Names, Reading
from consilium.formats import Row, strict

TIME_AT: Final = 1
TYPE_AT: Final = 2
TRANSMITTER_TIME_AT: Final = 12
"""The index of the transmitter time column. In any language, only a sensor reading has both a glucose value and a
transmitter time.
"""
HARMLESS: Final = frozenset(("index", "source device id", "transmitter id", "transmitter time long integer"))

_ISO_TIME: Final = re.compile(r"\(\w{4}-\w\w-\w\w[T ]\w\w:mm:ss\)", re.IGNORECASE)


def read_dexcom(sheet: Table, zone: tzinfo, device_names: Names) -> tuple[Reading, ...] | None:
    """Read the sensor's values, or return None if the sheet is not a Clarity export. Raises `devices.bad_table`."""
    (_, headings), *rows = sheet.rows
    event_type_index, glucose_indexes = (
        index_of(headings, frozenset(("event type",))),
        glucose_columns(headings),
    )
    is_translated = event_type_index is None
    if not glucose_indexes or (is_translated and not _is_translated_header(headings)):
        return None
    type_index = TYPE_AT if event_type_index is None else event_type_index
    has_sensor_rows = any(cell_at(row, type_index).casefold() == "egv" for _, row in rows)
    if not (has_sensor_rows or _ISO_TIME.search(cell_at(headings, type_index - 1))):
        return None
    require_named(headings, rows)
    time_index = next((index for index, name in enumerate(headings) if is_called(name, TIMES)), TIME_AT)
    time_index, value_index = TIME_AT if is_translated else time_index, glucose_indexes[0]
    subtype_index = type_index + 1 if is_translated else index_of(headings, frozenset(("event subtype",)))
    sensor_rows: list[Row] = []
    for line_number, row in rows:
        event_type = cell_at(row, type_index)
        if event_type.casefold() == "egv" or (is_translated and _is_sensor_row(row, value_index)):
            sensor_rows.append((line_number, row))
        elif event_type:
            strict.skipped(f"rows of the event type {event_type[:40]}")
        else:
            raise BAD_TABLE(f"line {line_number} has no event type")
    if not sensor_rows:
        raise BAD_TABLE("this Dexcom export has no sensor readings (event type EGV): export another period")
    ignored_indexes = {index for index, name in enumerate(headings) if index_of([name], HARMLESS) is not None}
    report_columns(
        headings, sensor_rows, {time_index, type_index, subtype_index, value_index, *ignored_indexes}
    )
    values = [
        (line_number, [cell_at(row, time_index), _value(row, value_index, subtype_index)])
        for line_number, row in sensor_rows
    ]
    return readings_of(glucose_table(sheet, headings[value_index], values), zone, device_names)


def _is_translated_header(names: Sequence[str]) -> bool:
    return (
        len(names) > TYPE_AT + 1
        and bool(_ISO_TIME.search(names[TIME_AT]))
        and TYPE_AT not in glucose_columns(names)
    )


def _is_sensor_row(row: Sequence[str], value_index: int) -> bool:
    return all(cell_at(row, index) for index in (TIME_AT, value_index, TRANSMITTER_TIME_AT))


def _value(row: Sequence[str], value_index: int, subtype_index: int | None) -> str:
    """Return a row's glucose value, or its Low or High subtype if the value is empty.

    Clarity may also write Low or High next to a number, in which case the number is the reading.
    """
    subtype = cell_at(row, subtype_index)
    if subtype.casefold() in OFF_SCALE:
        return cell_at(row, value_index) or subtype
    if subtype:
        strict.skipped("column Event Subtype")
    return cell_at(row, value_index)
