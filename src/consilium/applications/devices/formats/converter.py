"""Show what the gateway would read from a file, for `consilium convert`."""

from __future__ import annotations

import re
import zipfile
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import tzinfo
from decimal import Decimal
from pathlib import Path, PurePosixPath
from typing import Any, Final

from consilium.appkit import is_file
from consilium.applications.devices.formats import readers, withings
from consilium.applications.devices.formats.apple_health import AppleHealthExport
from consilium.applications.devices.formats.files import Part, apple_export_in, format_of, open_readings
from consilium.applications.devices.formats.hub_messages import is_device_line, read_line
from consilium.applications.devices.formats.table_cells import parts_of_time
from consilium.applications.devices.formats.table_columns import column_of, glucose_columns
from consilium.applications.devices.model.measurements import kind_of
from consilium.applications.devices.model.readings import VOID, Reading, Value
from consilium.applications.devices.model.timestamps import AssumedZone, format_instant
from consilium.formats import TITLE_ROWS_MAX, as_utf8, csv_reader, local_zone, strict
from consilium.ledger.api import Refused

HEAD_BYTES: Final = 16 * 1024
SHOWN_MAX: Final = 1_000
"""The maximum number of readings that are listed. The summary still covers all readings."""

_DOCUMENT: Final = re.compile(
    rb'"schema_id"|"effective_time_frame"|(?:"resourceType"\s*:\s*"|<)(?:Observation|DeviceMetric|DeviceUseStatement)\b'
)
_OTHER_TABLES: Final = frozenset(("record_id", "redcap_event_name", "subject", "subject_id", "participant"))
"""The column names that identify a clinical trial's export. Such a table may have vital signs too, but it is not a
device export.
"""


@dataclass(slots=True)
class _Series:
    """The summary of one measurement in one unit."""

    first_ms: int | None = None
    last_ms: int | None = None
    count: int = 0
    total: Decimal = Decimal(0)
    lowest: Decimal | None = None
    highest: Decimal | None = None
    below_range: int = 0
    above_range: int = 0

    def add(self, value: Value, taken_ms: int | None) -> None:
        """Add a value."""
        if taken_ms is not None:
            self.first_ms = min(taken_ms, self.first_ms or taken_ms)
            self.last_ms = max(taken_ms, self.last_ms or taken_ms)
        self.below_range += value.bound == "<"
        self.above_range += value.bound == ">"
        if value.number is not None:
            self.count += 1
            self.total += value.number
            self.lowest = value.number if self.lowest is None else min(self.lowest, value.number)
            self.highest = value.number if self.highest is None else max(self.highest, value.number)


def convert(path: Path) -> dict[str, Any] | None:
    """Return a file's first readings and a summary of each measurement, or None if it has no device readings.

    Raises the errors of `open_readings` and `readers.read`, with the file's name.
    """
    try:
        if not _is_device_file(path):
            return None
        zone, skipped_counts = AssumedZone(strict.institution_zone() or local_zone()), Counter[str]()
        description = _describe(_readings(path, zone, skipped_counts))
    except Refused as refusal:
        raise Refused(refusal.code, f"{path}: {refusal.detail.removeprefix(f'{path}: ')}") from None
    if zone.was_used:
        strict.zone()
    return {**description, "not_read": dict(skipped_counts)} if skipped_counts else description


def _readings(path: Path, zone: tzinfo, skipped_counts: Counter[str]) -> Iterator[Reading]:
    with open_readings(path) as source:
        if isinstance(source, list):
            for part in source:
                yield from _read_part(part, zone)
            return
        export = AppleHealthExport(source, zone, ())
        export.check()
        skipped_counts.update(export.skipped)
        for batch in export.readings():
            yield from batch


def _read_part(part: Part, zone: tzinfo) -> Iterator[Reading]:
    if not is_device_line(part.raw.strip().partition(b"\n")[0]):
        contents = readers.read(part.raw, zone, file_name=part.name)
        readers.report_unstored(contents)
        yield from contents.readings
        return
    for line_number, line in enumerate(part.raw.splitlines(), 1):
        try:
            messages = read_line(line, zone, 0) if line.strip() else []
        except Refused as refusal:
            raise Refused(refusal.code, f"line {line_number}: {refusal.detail}") from None
        yield from (message for message in messages if isinstance(message, Reading))


def _describe(readings: Iterable[Reading]) -> dict[str, Any]:
    series: dict[tuple[str, str], _Series] = {}
    listed_readings: list[dict[str, Any]] = []
    count = 0
    for count, reading in enumerate(readings, 1):
        for value in () if reading.status in VOID else reading.values:
            series.setdefault((_name(value), value.unit), _Series()).add(value, reading.taken_ms)
        if count <= SHOWN_MAX:
            values = [
                {
                    "kind": _name(measurement),
                    "number": _text(measurement.number),
                    "unit": measurement.unit,
                    "bound": measurement.bound,
                }
                for measurement in reading.values
            ]
            listed_readings.append(
                {"taken": _time(reading.taken_ms), "status": reading.status, "values": values}
            )
    summaries = [
        {
            "kind": kind,
            "unit": unit,
            "count": summary.count,
            "first": _time(summary.first_ms),
            "last": _time(summary.last_ms),
            "min": _text(summary.lowest),
            "max": _text(summary.highest),
            "sum": _text(summary.total),
            "below_range": summary.below_range,
            "above_range": summary.above_range,
        }
        for (kind, unit), summary in series.items()
    ]
    return {"count": count, "series": summaries, "readings": listed_readings}


def _name(value: Value) -> str:
    measurement_type = kind_of(value.kind)
    return measurement_type.name if measurement_type else next(iter(value.kind), "").rpartition("|")[2]


def _text(number: Decimal | None) -> str | None:
    return None if number is None else str(number)


def _time(time_ms: int | None) -> str | None:
    return None if time_ms is None else format_instant(time_ms)


def _is_device_file(path: Path) -> bool:
    """Return whether a file contains device readings, judging by its first bytes or an archive's list of files."""
    file_format = format_of(path)
    if file_format == "zip":
        with suppress(zipfile.BadZipFile, Refused), zipfile.ZipFile(path) as archive:
            names = {PurePosixPath(name).name.casefold() for name in archive.namelist()}
            return not names.isdisjoint(withings.FILES) or apple_export_in(archive) is not None
    if file_format or not is_file(path):
        return file_format == "apple-health"
    with path.open("rb") as file:
        head = as_utf8(file.read(HEAD_BYTES)).lstrip()
    if head[:1] in b"<{[":
        return bool(_DOCUMENT.search(head)) or is_device_line(head.partition(b"\n")[0])
    return path.name.casefold() in withings.HEADINGS or _is_device_table(head)


def _is_device_table(head: bytes) -> bool:
    """Return whether a heading names a measurement, and a row below it has a time."""
    complete_rows = (
        head if len(head) < HEAD_BYTES // 2 else head.rpartition(b"\n")[0]
    )  # The head may end inside a row.
    try:
        rows = [cells for _, cells in csv_reader.read_sheet(complete_rows).rows]
    except ValueError:
        return False
    for index, names in enumerate(rows[:TITLE_ROWS_MAX]):
        if not _OTHER_TABLES.isdisjoint(map(csv_reader.column_key, names)) or any(
            map(parts_of_time, names[:1])
        ):
            return False
        columns = [column_of(0, name, "") for name in names]
        if glucose_columns(names) or any(column.kind or column.is_both for column in columns):
            return any(parts_of_time(cell) for row in rows[index + 1 :] for cell in row)
    return False
