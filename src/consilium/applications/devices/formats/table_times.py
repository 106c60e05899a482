"""Parse the time of each table row from one date-time column, or from a date column and a time column.

A time without an offset is in the zone that its row names, or else in the caller's. When daylight saving time
ends and an hour repeats, the order of the rows decides which occurrence is meant.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import date, datetime, time, timedelta, timezone, tzinfo
from functools import cache, partial
from typing import Final

from consilium.applications.devices.errors import BAD_TABLE
from consilium.applications.devices.formats.table_cells import parts_of_time
from consilium.applications.devices.formats.table_rows import Table, cell_at
from consilium.applications.devices.model.timestamps import to_checked_ms
from consilium.formats import dates, typed_dates

SPAN: Final = timedelta(days=1)
_HOURS: Final = re.compile(r"[+-]?(?:1[0-4]|0?[0-9])(?:\.(?:0|5|75))?")


def is_clock(cell: str) -> bool:
    """Return whether a cell contains only a time of day."""
    try:
        _clock(cell)
    except ValueError:
        return False
    return ":" in cell


def time_in(text: str) -> date | datetime:
    """Parse a single date or date-time in a table notation. Raises ValueError with the reason."""
    day, clock = _parts(text)
    return _combine(typed_dates.parse_day(day, window=typed_dates.THIS_CENTURY), clock)


def times_in(
    table: Table, date_index: int, time_index: int | None, zone_index: int | None, zone: tzinfo
) -> list[tuple[int, int | None]]:
    """Return each row's time and, for a date without a time, the end of that day. Raises `devices.bad_table`."""
    parsed_times = list(_read(table, date_index, time_index))
    times: list[tuple[int, int | None]] = []
    is_newest_first = len(parsed_times) > 1 and _naive(parsed_times[0]) > _naive(parsed_times[-1])
    previous_ms, parse_zone = 0, cache(_zone)
    rows = list(zip(table.rows, parsed_times, strict=True))
    for (line_number, row), moment in reversed(rows) if is_newest_first else rows:
        try:
            zone_name = "" if getattr(moment, "tzinfo", None) else cell_at(row, zone_index)
            row_zone = parse_zone(zone_name) if zone_name else zone
            if isinstance(moment, datetime):
                taken_ms = to_checked_ms(moment, row_zone)
                if taken_ms < previous_ms:
                    repeated_hour_ms = to_checked_ms(moment.replace(fold=1), row_zone)
                    taken_ms = repeated_hour_ms if repeated_hour_ms >= previous_ms else taken_ms
                times.append((taken_ms, None))
                previous_ms = taken_ms
            else:
                start = datetime.combine(moment, time())
                times.append((to_checked_ms(start, row_zone), to_checked_ms(start + SPAN, row_zone)))
        except ValueError as error:
            raise BAD_TABLE(f"line {line_number}: {error}") from None
    return times[::-1] if is_newest_first else times


def _zone(cell: str) -> tzinfo:
    """Parse a zone's name, an offset such as +01:00, or a number of hours. Raises ValueError."""
    if _HOURS.fullmatch(cell):
        return timezone(timedelta(hours=float(cell)))
    with suppress(ValueError):
        if (zone := typed_dates.parse_clock(f"00:00:00 {cell}").tzinfo) is not None:
            return zone
    raise ValueError(f"{cell[:40]!r} is not a time zone: write one such as Europe/Berlin or +01:00")


def _naive(moment: date | datetime) -> datetime:
    return moment.replace(tzinfo=None) if isinstance(moment, datetime) else datetime.combine(moment, time())


def _read(table: Table, date_index: int, time_index: int | None) -> Iterator[date | datetime]:
    cells = [cell_at(row, date_index) for _, row in table.rows]
    if time_index is None:
        with suppress(ValueError):  # Most tables use ISO 8601, which is much faster to parse.
            yield from [dates.parse_datetime(cell) for cell in cells]
            return
    day_first = typed_dates.is_day_first(cells) if table.day_first is None else table.day_first
    parse_day = cache(partial(typed_dates.parse_day, day_first=day_first, window=typed_dates.THIS_CENTURY))
    for (line_number, row), cell in zip(table.rows, cells, strict=True):
        try:
            day_text, time_text = _parts(cell)
            if time_index is not None and time_index < len(row):
                time_text = row[time_index]
            yield _combine(parse_day(day_text), time_text)
        except ValueError as error:
            raise BAD_TABLE(f"line {line_number}: {error}") from None


def _parts(cell: str) -> tuple[str, str]:
    parts = parts_of_time(cell)
    if parts is None:
        raise ValueError(f"{cell[:40]!r} is not a time: write 2026-03-02 08:00")
    return parts


def _combine(day: date, time_text: str) -> date | datetime:
    return datetime.combine(day, _clock(time_text)) if time_text else day


def _clock(text: str) -> time:
    """Parse a time of day. Phones put a narrow space before PM, and Spanish has a space in `p. m.`."""
    return typed_dates.parse_clock(" ".join(text.split()).replace(". m", ".m"))
