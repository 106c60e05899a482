"""Query a patient's stored readings and gaps, and schedule daily records.

Each completed day becomes one record in the chart, and late readings produce a new version. The delay doubles with
each version, so a device that sends old readings for weeks does not create a version every hour.
"""

from __future__ import annotations

import sqlite3
from collections import defaultdict
from collections.abc import Mapping, Sequence
from datetime import date, datetime, time, timedelta
from enum import IntFlag
from itertools import pairwise
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo

from consilium.applications.devices.model.acceptance import UNCOUNTED
from consilium.applications.devices.model.entries import reading_of
from consilium.applications.devices.model.readings import Reading
from consilium.applications.devices.model.timestamps import HOUR_MS, at
from consilium.formats import day_of

OVER_AFTER_MS: Final = HOUR_MS
"""How long to wait after the end of a day before recording it. Most late readings arrive in this time."""
CORRECTED_AFTER_MS: Final = 6 * HOUR_MS
"""The delay before a daily record's second version. It doubles for each further version."""
DOUBLED_MAX: Final = 8


class ReadingFlag(IntFlag):
    """Flags that qualify a stored reading."""

    LATE = 1
    OUT_OF_ORDER = 2
    UNTIMED = 4
    """The measurement time is unknown, so the arrival time is used."""
    CONTRADICTS = 8
    """An earlier reading with the same number has a different value, and that one counts."""


class Day(NamedTuple):
    """One patient's day in one sensitivity category (`contracts.kernel.classes`). `number` is `date.toordinal`."""

    person: int
    number: int
    sensitivity: int


class StoredReading(NamedTuple):
    """A stored reading. `times` is how often it was received, and `moved_ms` is its time correction."""

    device: int
    run: int
    number: int
    moment_ms: int
    marks: ReadingFlag
    moved_ms: int
    times: int
    reading: Reading

    @property
    def counts(self) -> bool:
        """Whether the reading is included in counts, means and trends."""
        return self.reading.counts and ReadingFlag.CONTRADICTS not in self.marks


class Gap(NamedTuple):
    """A range of sequence numbers that never arrived, and the times of the readings on either side."""

    device: int
    run: int
    first: int
    last: int
    since_ms: int
    until_ms: int

    @property
    def missing(self) -> int:
        """The number of missing readings."""
        return self.last - self.first + 1


class Days:
    """Converts between times and day numbers in one time zone, caching the most recently used day."""

    def __init__(self, zone: str) -> None:
        self.zone = ZoneInfo(zone)
        self._first_ms = self._end_ms = self._number = 0

    @classmethod
    def of(cls, file: sqlite3.Connection) -> Days:
        """Create a converter for the database's time zone."""
        found = file.execute("SELECT zone FROM owner").fetchone()
        return cls("UTC" if found is None else found[0])

    def number(self, moment_ms: int) -> int:
        """Return the ordinal of the day that contains this time."""
        if not self._first_ms <= moment_ms < self._end_ms:
            self._number = day_of(moment_ms, self.zone).toordinal()
            self._first_ms, self._end_ms = self.bounds(self._number)
        return self._number

    def bounds(self, number: int) -> tuple[int, int]:
        """Return the start and end of a day in Unix milliseconds."""
        first = datetime.combine(date.fromordinal(number), time())
        return at(first, self.zone), at(first + timedelta(days=1), self.zone)


def mark_days(file: sqlite3.Connection, days: Mapping[Day, int], zone: Days) -> None:
    """Schedule these days to be recorded once they are over. `days` maps each to the arrival time of its new data."""
    later = f"""INSERT INTO days (person, day, sensitivity, due_ms, version) VALUES (?1, ?2, ?3, ?4, 0)
        ON CONFLICT (person, day, sensitivity) DO UPDATE SET due_ms = COALESCE(due_ms,
            MAX(?4, ?5 + ({CORRECTED_AFTER_MS} << MIN(MAX(version, 1) - 1, {DOUBLED_MAX}))))"""
    rows = [
        (*day, zone.bounds(day.number)[1] + OVER_AFTER_MS, arrived_ms) for day, arrived_ms in days.items()
    ]
    file.executemany(later, rows)


def mark_for_the_night(file: sqlite3.Connection, day: Day, time_ms: int, zone: Days) -> None:
    """Schedule a day to be recorded again in the same nightly batch as the day that contains `time_ms`."""
    said = """INSERT INTO days (person, day, sensitivity, due_ms, version) VALUES (?, ?, ?, ?, 0)
        ON CONFLICT (person, day, sensitivity) DO UPDATE SET due_ms = COALESCE(due_ms, excluded.due_ms)"""
    file.execute(said, (*day, zone.bounds(zone.number(time_ms))[1] + OVER_AFTER_MS))


def readings(
    file: sqlite3.Connection,
    person: int | None,
    since_ms: int,
    until_ms: int,
    sensitivity: int | None = None,
) -> list[StoredReading]:
    """Return a patient's readings from `since_ms` to before `until_ms`, in time order. A `person` of None has none."""
    asked = """SELECT device, run, readings.number, moment_ms, marks, moved_ms, times, raw FROM readings
        JOIN entries ON entries.number = entry WHERE person = ?1 AND moment_ms >= ?2 AND moment_ms < ?3
        AND (?4 IS NULL OR sensitivity = ?4) ORDER BY moment_ms, run, readings.number, nth"""
    found = file.execute(asked, (person, since_ms, until_ms, sensitivity))
    return [
        StoredReading(
            device, run, number, moment_ms, ReadingFlag(marks), moved_ms or 0, times, reading_of(raw)
        )
        for device, run, number, moment_ms, marks, moved_ms, times, raw in found
    ]


def gaps(file: sqlite3.Connection, kept: Sequence[StoredReading]) -> list[Gap]:
    """Return the missing sequence numbers between, and immediately before, these readings of one patient."""
    runs: dict[tuple[int, int], list[int]] = defaultdict(list)
    for one in kept:
        if one.run != UNCOUNTED:
            runs[one.device, one.run].append(one.number)
    found = []
    for (device, run), numbers in runs.items():
        first, last = _before(file, device, run, min(numbers)), max(numbers)
        asked = """SELECT number, moment_ms, MAX(nth) FROM readings
            WHERE device = ? AND run = ? AND number BETWEEN ? AND ? GROUP BY number ORDER BY number"""
        heard = file.execute(asked, (device, run, first, last))
        for (one, since_ms, _), (other, until_ms, _) in pairwise(heard):
            if other > one + 1:
                found.append(Gap(device, run, one + 1, other - 1, since_ms, until_ms))
    return found


def _before(file: sqlite3.Connection, device: int, run: int, number: int) -> int:
    """Return the previous stored number if it belongs to the same patient, otherwise `number`."""
    asked = """SELECT earlier.number FROM readings AS earlier, readings AS this
        WHERE this.device = ?1 AND this.run = ?2 AND this.number = ?3 AND this.nth = 0
        AND earlier.device = ?1 AND earlier.run = ?2 AND earlier.nth = 0 AND earlier.person = this.person
        AND earlier.number = (SELECT MAX(number) FROM readings WHERE device = ?1 AND run = ?2 AND number < ?3)"""
    found = file.execute(asked, (device, run, number)).fetchone()
    return number if found is None else int(found[0])
