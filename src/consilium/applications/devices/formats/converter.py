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

from consilium.applications.devices.formats import readers, withings
from consilium.applications.devices.formats.apple_health import AppleHealthExport
from consilium.applications.devices.formats.files import Part, apple_export_in, format_of, open_readings
from consilium.applications.devices.formats.hub_messages import is_device_line, read_line
from consilium.applications.devices.formats.table_cells import parts_of_time
from consilium.applications.devices.formats.table_columns import column_of, glucose_columns
from consilium.applications.devices.model.measurements import kind_of
from consilium.applications.devices.model.readings import VOID, Reading, Value
from consilium.applications.devices.model.timestamps import AssumedZone, written
from consilium.formats import TITLE_ROWS_MAX, as_utf8, csv_reader, local_zone, strict
from consilium.ledger.api import Refused

HEAD_BYTES: Final = 16 * 1024
SHOWN_MAX: Final = 1_000
"""The summary covers all readings, but only this many are listed."""

_DOCUMENT: Final = re.compile(
    rb'"schema_id"|"effective_time_frame"|(?:"resourceType"\s*:\s*"|<)(?:Observation|DeviceMetric|DeviceUseStatement)\b'
)
_OTHER_TABLES: Final = frozenset(("record_id", "redcap_event_name", "subject", "subject_id", "participant"))
"""The columns of a trial's export, which may have vital signs too."""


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
        zone, skipped = AssumedZone(strict.institution_zone() or local_zone()), Counter[str]()
        found = _describe(_readings(path, zone, skipped))
    except Refused as refusal:
        raise Refused(refusal.code, f"{path}: {refusal.detail.removeprefix(f'{path}: ')}") from None
    if zone.was_used:
        strict.zone()
    return {**found, "not_read": dict(skipped)} if skipped else found


def _readings(path: Path, zone: tzinfo, skipped: Counter[str]) -> Iterator[Reading]:
    with open_readings(path) as found:
        if isinstance(found, list):
            for part in found:
                yield from _read_part(part, zone)
            return
        export = AppleHealthExport(found, zone, ())
        export.check()
        skipped.update(export.skipped)
        for batch in export.readings():
            yield from batch


def _read_part(part: Part, zone: tzinfo) -> Iterator[Reading]:
    if not is_device_line(part.raw.strip().partition(b"\n")[0]):
        found = readers.read(part.raw, zone, file_name=part.name)
        readers.report_unstored(found)
        yield from found.readings
        return
    for number, line in enumerate(part.raw.splitlines(), 1):
        try:
            received = read_line(line, zone, 0) if line.strip() else []
        except Refused as refusal:
            raise Refused(refusal.code, f"line {number}: {refusal.detail}") from None
        yield from (one for one in received if isinstance(one, Reading))


def _describe(readings: Iterable[Reading]) -> dict[str, Any]:
    series: dict[tuple[str, str], _Series] = {}
    shown: list[dict[str, Any]] = []
    count = 0
    for count, reading in enumerate(readings, 1):
        for value in () if reading.status in VOID else reading.values:
            series.setdefault((_name(value), value.unit), _Series()).add(value, reading.taken_ms)
        if count <= SHOWN_MAX:
            values = [
                {"kind": _name(one), "number": _text(one.number), "unit": one.unit, "bound": one.bound}
                for one in reading.values
            ]
            shown.append({"taken": _time(reading.taken_ms), "status": reading.status, "values": values})
    summaries = [
        {
            "kind": kind,
            "unit": unit,
            "count": one.count,
            "first": _time(one.first_ms),
            "last": _time(one.last_ms),
            "min": _text(one.lowest),
            "max": _text(one.highest),
            "sum": _text(one.total),
            "below_range": one.below_range,
            "above_range": one.above_range,
        }
        for (kind, unit), one in series.items()
    ]
    return {"count": count, "series": summaries, "readings": shown}


def _name(value: Value) -> str:
    kind = kind_of(value.kind)
    return kind.name if kind else next(iter(value.kind), "").rpartition("|")[2]


def _text(number: Decimal | None) -> str | None:
    return None if number is None else str(number)


def _time(time_ms: int | None) -> str | None:
    return None if time_ms is None else written(time_ms)


def _is_device_file(path: Path) -> bool:
    """Decide from the start of a file, or from an archive's list of files."""
    key = format_of(path)
    if key == "zip":
        with suppress(zipfile.BadZipFile, Refused), zipfile.ZipFile(path) as archive:
            names = {PurePosixPath(name).name.casefold() for name in archive.namelist()}
            return not names.isdisjoint(withings.FILES) or apple_export_in(archive) is not None
    if key or not path.is_file():
        return key == "apple-health"
    with path.open("rb") as file:
        head = as_utf8(file.read(HEAD_BYTES)).lstrip()
    if head[:1] in b"<{[":
        return bool(_DOCUMENT.search(head)) or is_device_line(head.partition(b"\n")[0])
    return path.name.casefold() in withings.HEADINGS or _is_device_table(head)


def _is_device_table(head: bytes) -> bool:
    """Return whether a heading names a measurement, and a row below it has a time."""
    whole = (
        head if len(head) < HEAD_BYTES // 2 else head.rpartition(b"\n")[0]
    )  # The head may end inside a row.
    try:
        rows = [cells for _, cells in csv_reader.read_sheet(whole).rows]
    except ValueError:
        return False
    for place, names in enumerate(rows[:TITLE_ROWS_MAX]):
        if not _OTHER_TABLES.isdisjoint(map(csv_reader.column_key, names)) or any(
            map(parts_of_time, names[:1])
        ):
            return False
        columns = [column_of(0, name, "") for name in names]
        if glucose_columns(names) or any(one.kind or one.is_both for one in columns):
            return any(parts_of_time(cell) for row in rows[place + 1 :] for cell in row)
    return False
