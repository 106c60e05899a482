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
from consilium.applications.devices.model.timestamps import at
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
    return _together(typed_dates.parse_day(day, window=typed_dates.THIS_CENTURY), clock)


def times_in(
    table: Table, day_at: int, clock_at: int | None, zone_at: int | None, zone: tzinfo
) -> list[tuple[int, int | None]]:
    """Return each row's time and, for a date without a time, the end of that day. Raises `devices.bad_table`."""
    found = list(_read(table, day_at, clock_at))
    times: list[tuple[int, int | None]] = []
    is_newest_first = len(found) > 1 and _naive(found[0]) > _naive(found[-1])
    before_ms, zone_named = 0, cache(_zone)
    rows = list(zip(table.rows, found, strict=True))
    for (line, row), one in reversed(rows) if is_newest_first else rows:
        try:
            named = "" if getattr(one, "tzinfo", None) else cell_at(row, zone_at)
            own = zone_named(named) if named else zone
            if isinstance(one, datetime):
                taken_ms = at(one, own)
                if taken_ms < before_ms:
                    again_ms = at(one.replace(fold=1), own)
                    taken_ms = again_ms if again_ms >= before_ms else taken_ms
                times.append((taken_ms, None))
                before_ms = taken_ms
            else:
                start = datetime.combine(one, time())
                times.append((at(start, own), at(start + SPAN, own)))
        except ValueError as error:
            raise BAD_TABLE(f"line {line}: {error}") from None
    return times[::-1] if is_newest_first else times


def _zone(cell: str) -> tzinfo:
    """Parse a zone's name, an offset such as +01:00, or a number of hours. Raises ValueError."""
    if _HOURS.fullmatch(cell):
        return timezone(timedelta(hours=float(cell)))
    with suppress(ValueError):
        if (found := typed_dates.parse_clock(f"00:00:00 {cell}").tzinfo) is not None:
            return found
    raise ValueError(f"{cell[:40]!r} is not a time zone: write one such as Europe/Berlin or +01:00")


def _naive(one: date | datetime) -> datetime:
    return one.replace(tzinfo=None) if isinstance(one, datetime) else datetime.combine(one, time())


def _read(table: Table, day_at: int, clock_at: int | None) -> Iterator[date | datetime]:
    cells = [cell_at(row, day_at) for _, row in table.rows]
    if clock_at is None:
        with suppress(ValueError):  # Most tables use ISO 8601, which is much faster to parse.
            yield from [dates.parse_datetime(cell) for cell in cells]
            return
    day_first = typed_dates.is_day_first(cells) if table.day_first is None else table.day_first
    parse_day = cache(partial(typed_dates.parse_day, day_first=day_first, window=typed_dates.THIS_CENTURY))
    for (line, row), cell in zip(table.rows, cells, strict=True):
        try:
            day, clock = _parts(cell)
            if clock_at is not None and clock_at < len(row):
                clock = row[clock_at]
            yield _together(parse_day(day), clock)
        except ValueError as error:
            raise BAD_TABLE(f"line {line}: {error}") from None


def _parts(cell: str) -> tuple[str, str]:
    found = parts_of_time(cell)
    if found is None:
        raise ValueError(f"{cell[:40]!r} is not a time: write 2026-03-02 08:00")
    return found


def _together(day: date, clock: str) -> date | datetime:
    return datetime.combine(day, _clock(clock)) if clock else day


def _clock(text: str) -> time:
    """Parse a time of day. Phones put a narrow space before PM, and Spanish has a space in `p. m.`."""
    return typed_dates.parse_clock(" ".join(text.split()).replace(". m", ".m"))
