"""Read the files of a Withings export that the general table reader would misread.

The files of a watch do not name their measurement: only the file's name does. Each of their rows has a start, a list
of durations in seconds and a list of values. `weight.csv` and `height.csv` are ordinary tables.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import timedelta, tzinfo
from typing import Final

from consilium.applications.devices.errors import BAD_TABLE, TOO_MANY
from consilium.applications.devices.formats.table_rows import Table, cell_at, require_named, table_of
from consilium.applications.devices.formats.tables import identified_by_time, readings_of
from consilium.applications.devices.model import measurements
from consilium.applications.devices.model.measurements import kind_of
from consilium.applications.devices.model.readings import READINGS_MAX, Names, Reading
from consilium.formats import Row, dates

HEADINGS: Final = {
    "raw_hr_hr.csv": "Heart rate (bpm)",
    "raw_tracker_hr.csv": "Heart rate (bpm)",
    "raw_spo2_auto_spo2.csv": "SpO2 (%)",
    "manual_spo2.csv": "SpO2 (%)",
    "body_temperature.csv": "Temperature",
    "aggregates_steps.csv": "Steps",
}
"""The column heading to assume for each Withings file whose own header does not say what was measured."""
FILES: Final = frozenset(("bp.csv", "height.csv", "weight.csv", *HEADINGS))
"""The files that are read from an archive."""
DURATION_DIGITS_MAX: Final = 6


def read_withings(sheet: Table, zone: tzinfo, device: Names, file_name: str) -> tuple[Reading, ...] | None:
    """Read a watch's file or `bp.csv`, or return None for any other sheet. Raises `devices.bad_table`."""
    (_, column_names), *rows = sheet.rows
    header = [name.casefold() for name in column_names]
    if header == ["date", "heart rate", "systolic", "diastolic", "comments"]:
        return _pressures(table_of(sheet.separator, sheet.rows, sheet.day_first), zone, device)
    heading = HEADINGS.get(file_name.casefold())
    if heading == "Temperature" and header[-1].startswith("value ("):
        heading, header[-1] = f"{heading}{column_names[-1][len('value') :]}", "value"
    if heading is None or header not in (["start", "duration", "value"], ["date", "value"]):
        return None
    require_named(column_names, rows)
    samples: list[Row] = []
    for row in rows:
        samples += _samples(*row) if "duration" in header else [row]
        if len(samples) > READINGS_MAX:
            raise TOO_MANY(f"more than {READINGS_MAX} readings")
    if not samples:
        return ()
    readings = readings_of(replace(sheet, names=("Time", heading), rows=samples), zone, device)
    return tuple(identified_by_time(readings, f"withings/{heading}"))


def _pressures(table: Table, zone: tzinfo, device: Names) -> tuple[Reading, ...]:
    """Read `bp.csv`, which has blood pressures from a cuff and pulse readings from a scale.

    A scale's pulse has the same time as a row in `weight.csv`, so it is identified as a separate series.
    """
    cuff_readings: list[Reading] = []
    scale_readings: list[Reading] = []
    for reading in readings_of(replace(table, units=("", "bpm", "mmHg", "mmHg")), zone, device):
        is_pulse = all(kind_of(value.kind) is measurements.PULSE for value in reading.values)
        (scale_readings if is_pulse else cuff_readings).append(reading)
    return (*identified_by_time(cuff_readings), *identified_by_time(scale_readings, "withings/pulse"))


def _samples(line_number: int, row: Sequence[str]) -> Iterator[Row]:
    durations, values = (cell_at(row, index).strip("[]").split(",") for index in (1, 2))
    if len(durations) != len(values):
        raise BAD_TABLE(f"line {line_number} has {len(durations)} durations for {len(values)} values")
    try:
        moment = dates.parse_datetime(row[0])
        for duration, value in zip(durations, values, strict=True):
            yield line_number, [moment.isoformat(), value.strip()]
            if not duration.strip().isdecimal() or len(duration) > DURATION_DIGITS_MAX:
                raise ValueError(f"{duration[:40]!r} is not a duration in seconds")
            moment += timedelta(seconds=int(duration))
    except (ValueError, OverflowError) as error:
        raise BAD_TABLE(f"line {line_number}: {error}") from None
