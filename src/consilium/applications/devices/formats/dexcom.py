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
from consilium.applications.devices.formats.table_columns import TIMES, glucose_columns, is_called, place_of
from consilium.applications.devices.formats.table_rows import Table, cell_at, require_named
from consilium.applications.devices.formats.tables import glucose_table, readings_of, report_columns
from consilium.applications.devices.model.readings import Names, Reading
from consilium.formats import Row, strict

TIME_AT: Final = 1
TYPE_AT: Final = 2
TRANSMITTER_TIME_AT: Final = 12
"""In any language, only a sensor reading has both a glucose value and a transmitter time."""
HARMLESS: Final = frozenset(("index", "source device id", "transmitter id", "transmitter time long integer"))

_ISO_TIME: Final = re.compile(r"\(\w{4}-\w\w-\w\w[T ]\w\w:mm:ss\)", re.IGNORECASE)


def read_dexcom(sheet: Table, zone: tzinfo, device: Names) -> tuple[Reading, ...] | None:
    """Read the sensor's values, or return None if the sheet is not a Clarity export. Raises `devices.bad_table`."""
    (_, names), *rows = sheet.rows
    english_at, glucose = place_of(names, frozenset(("event type",))), glucose_columns(names)
    is_translated = english_at is None
    if not glucose or (is_translated and not _is_translated_header(names)):
        return None
    type_at = TYPE_AT if english_at is None else english_at
    has_sensor_rows = any(cell_at(row, type_at).casefold() == "egv" for _, row in rows)
    if not (has_sensor_rows or _ISO_TIME.search(cell_at(names, type_at - 1))):
        return None
    require_named(names, rows)
    time_at = next((place for place, name in enumerate(names) if is_called(name, TIMES)), TIME_AT)
    time_at, value_at = TIME_AT if is_translated else time_at, glucose[0]
    subtype_at = type_at + 1 if is_translated else place_of(names, frozenset(("event subtype",)))
    sensor: list[Row] = []
    for line, row in rows:
        event = cell_at(row, type_at)
        if event.casefold() == "egv" or (is_translated and _is_sensor_row(row, value_at)):
            sensor.append((line, row))
        elif event:
            strict.skipped(f"rows of the event type {event[:40]}")
        else:
            raise BAD_TABLE(f"line {line} has no event type")
    if not sensor:
        raise BAD_TABLE("this Dexcom export has no sensor readings (event type EGV): export another period")
    harmless = {place for place, name in enumerate(names) if place_of([name], HARMLESS) is not None}
    report_columns(names, sensor, {time_at, type_at, subtype_at, value_at, *harmless})
    values = [(line, [cell_at(row, time_at), _value(row, value_at, subtype_at)]) for line, row in sensor]
    return readings_of(glucose_table(sheet, names[value_at], values), zone, device)


def _is_translated_header(names: Sequence[str]) -> bool:
    return (
        len(names) > TYPE_AT + 1
        and bool(_ISO_TIME.search(names[TIME_AT]))
        and TYPE_AT not in glucose_columns(names)
    )


def _is_sensor_row(row: Sequence[str], value_at: int) -> bool:
    return all(cell_at(row, place) for place in (TIME_AT, value_at, TRANSMITTER_TIME_AT))


def _value(row: Sequence[str], value_at: int, subtype_at: int | None) -> str:
    """Return a row's value. The subtype says Low or High beside a number too, and then the number is the reading."""
    subtype = cell_at(row, subtype_at)
    if subtype.casefold() in OFF_SCALE:
        return cell_at(row, value_at) or subtype
    if subtype:
        strict.skipped("column Event Subtype")
    return cell_at(row, value_at)
