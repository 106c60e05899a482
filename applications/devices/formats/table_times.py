"""The times of a table's rows: a day with its time in one cell or two, in the order in which clocks ran.

Without a zone they are those of the patient's place. In the night when clocks go back an hour comes twice: what stands
later was taken later.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from datetime import date, datetime, time, timedelta, tzinfo
from typing import Final

from consilium.applications.devices.errors import BAD_TABLE
from consilium.applications.devices.formats.table_cells import NoDay, days_in, is_since_1970, parts_of_time
from consilium.applications.devices.model.timestamps import at
from consilium.formats.csv_reader import Row

SPAN: Final = timedelta(days=1)

_CLOCK: Final = re.compile(
    r"([0-9]{1,2})[:.]?([0-9]{2})(?:[:.]?([0-9]{2})(?:[.,]([0-9]{1,9}))?)?(?: ?([AaPp])\.?[Mm]\.?)?"
    r"(?: ?(Z|z|UTC|[+-][0-9]{2}:?[0-9]{2}))?(?: Uhr)?"
)


def is_clock(cell: str) -> bool:
    """Whether a cell has the time of a day alone."""
    return ":" in cell and _CLOCK.fullmatch(cell.strip()) is not None


def time_in(text: str) -> date | datetime:
    """A time that stands by itself, written as in a table. Raises ValueError with the reason."""
    found = parts_of_time(text)
    if found is None:
        raise ValueError(f"{text[:40]!r} is no time: write 2026-03-02 08:00")
    day, clock = found
    days = days_in((day,))
    try:
        return _together(days[day], clock)
    except ValueError:
        raise ValueError(f"{clock[:40]!r} is no time of the day: write 08:00") from None


def times_in(
    rows: Sequence[Row], day_at: int, clock_at: int | None, zone: tzinfo
) -> list[tuple[int, int | None]]:
    """When each row was taken; of one that has its day alone, also when that ends. Raises Refused
    `devices.bad_table`."""
    found = list(_read(rows, day_at, clock_at))
    times: list[tuple[int, int | None]] = []
    is_newest_first = len(found) > 1 and _naive(found[0]) > _naive(found[-1])
    before_ms = 0
    for number, one in zip(rows, reversed(found) if is_newest_first else found, strict=True):
        try:
            if isinstance(one, datetime):
                taken_ms = at(one, zone)
                if taken_ms < before_ms and one.tzinfo is None:
                    again_ms = at(one.replace(fold=1), zone)
                    taken_ms = again_ms if again_ms >= before_ms else taken_ms
                times.append((taken_ms, None))
                before_ms = taken_ms
            else:
                start = datetime.combine(one, time())
                times.append((at(start, zone), at(start + SPAN, zone)))
        except ValueError as error:
            raise BAD_TABLE(f"line {number[0]}: {error}") from None
    return times[::-1] if is_newest_first else times


def _naive(one: date | datetime) -> datetime:
    return one.replace(tzinfo=None) if isinstance(one, datetime) else datetime.combine(one, time())


def _read(rows: Sequence[Row], day_at: int, clock_at: int | None) -> Iterator[date | datetime]:
    cells = [(line, row[day_at].strip() if day_at < len(row) else "") for line, row in rows]
    if clock_at is None and not any(is_since_1970(cell) for _, cell in cells[:1]):
        try:  # as most write it
            read = datetime.fromisoformat
            yield from [read(cell) if len(cell) > 10 else date.fromisoformat(cell) for _, cell in cells]
        except ValueError:
            pass
        else:
            return
    parts = [(line, cell, parts_of_time(cell)) for line, cell in cells]
    for line, cell, found in parts:
        if found is None:
            raise BAD_TABLE(f"line {line}: {cell[:40]!r} is no time: write 2026-03-02 08:00")
    known = [found for _, _, found in parts if found is not None]
    first: dict[str, int] = {}
    for (line, _), (day, _) in zip(cells, known, strict=True):
        first.setdefault(day, line)
    try:
        days = days_in(first)
    except NoDay as error:
        raise BAD_TABLE(f"line {first[error.cell]}: {error}") from None
    for (line, row), (day, clock) in zip(rows, known, strict=True):
        if clock_at is not None and clock_at < len(row):
            clock = row[clock_at].strip()
        try:
            yield _together(days[day], clock)
        except ValueError:
            raise BAD_TABLE(f"line {line}: {clock[:40]!r} is no time of the day: write 08:00") from None


def _together(day: date, clock: str) -> date | datetime:
    """A day and a time of it. Raises ValueError."""
    if not clock:
        return day
    found = _CLOCK.fullmatch(clock)
    if found is None:
        raise ValueError(clock)
    hour, minute, second, fraction, half, zone = found.groups()
    hours = int(hour)
    if half:
        if not 1 <= hours <= 12:
            raise ValueError(clock)
        hours = hours % 12 + 12 * (half in "Pp")
    microsecond = int(f"{fraction or '':0<6.6}")
    known = (
        datetime.fromisoformat(f"{day}T00:00:00{zone.upper().replace('UTC', 'Z')}").tzinfo if zone else None
    )
    return datetime.combine(day, time(hours, int(minute), int(second or 0), microsecond, tzinfo=known))
