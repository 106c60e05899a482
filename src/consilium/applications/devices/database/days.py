"""Query a patient's stored readings and gaps, and schedule daily records.

Each completed day becomes one record in the chart, and late readings produce a new version. The delay doubles with
each version, so a device that sends old readings for weeks does not create a version every hour.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from datetime import date, datetime, time, timedelta
from enum import IntFlag
from functools import cache
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from zoneinfo import ZoneInfo

from consilium.applications.devices.database.owner import owner_of
from consilium.applications.devices.database.reading_rows import details_of
from consilium.applications.devices.database.sql import sa, tables
from consilium.applications.devices.model.acceptance import UNCOUNTED
from consilium.applications.devices.model.readings import Reading
from consilium.applications.devices.model.timestamps import HOUR_MS, to_checked_ms
from consilium.formats import day_of

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction, PatientRef

OVER_AFTER_MS: Final = HOUR_MS
"""How long to wait after the end of a day before recording it. Most late readings arrive in this time."""
CORRECTED_AFTER_MS: Final = 6 * HOUR_MS
"""The delay before a daily record's second version. It doubles for each further version."""
DOUBLED_MAX: Final = 8
DAYS_PER_QUERY: Final = 500


class ReadingFlag(IntFlag):
    """Flags that qualify a stored reading."""

    LATE = 1
    OUT_OF_ORDER = 2
    UNTIMED = 4
    """The measurement time is unknown, so the arrival time is used."""
    CONTRADICTS = 8
    """The reading conflicts with an earlier one that has the same sequence number. Statistics use only the earlier one.
    """


class Day(NamedTuple):
    """One patient's day in one sensitivity category (`contracts.kernel.classes`). `number` is `date.toordinal`."""

    person: PatientRef
    number: int
    sensitivity: int


class DayDetails(NamedTuple):
    """The encrypted part of a day's row. `record` is the id of its latest record."""

    sensitivity: int
    record: bytes | None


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
    def of(cls, transaction: DatabaseTransaction) -> Days:
        """Create a converter for the database's time zone."""
        owner = owner_of(transaction)
        return cls("UTC" if owner is None else owner.zone)

    def number(self, moment_ms: int) -> int:
        """Return the ordinal of the day that contains this time."""
        if not self._first_ms <= moment_ms < self._end_ms:
            self._number = day_of(moment_ms, self.zone).toordinal()
            self._first_ms, self._end_ms = self.bounds(self._number)
        return self._number

    def bounds(self, day_number: int) -> tuple[int, int]:
        """Return the start and end of a day in Unix milliseconds."""
        midnight = datetime.combine(date.fromordinal(day_number), time())
        return to_checked_ms(midnight, self.zone), to_checked_ms(midnight + timedelta(days=1), self.zone)


def day_row(
    transaction: DatabaseTransaction, day: Day, due_ms: int | None, record_id: bytes | None = None
) -> dict[str, Any]:
    """Return the row of a new day."""
    details = transaction.pack(day.person, DayDetails(day.sensitivity, record_id))
    key = {"patient": day.person, "day": day.number, "category": _category(transaction, day)}
    return {**key, "due_ms": due_ms, "version": 0, "details": details}


def is_day(transaction: DatabaseTransaction, day: Day) -> sa.ColumnElement[bool]:
    """Return the condition that selects a day's row."""
    columns = tables.DAYS.c
    return sa.and_(
        columns.patient == day.person,
        columns.day == day.number,
        columns.category == _category(transaction, day),
    )


def _category(transaction: DatabaseTransaction, day: Day) -> bytes:
    return transaction.database.lookup("devices.category", day.person, day.sensitivity)


@cache
def _select_schedules() -> sa.Executable:
    columns = tables.DAYS.c
    return sa.select(columns.category, columns.due_ms, columns.version).where(
        columns.patient.in_(sa.bindparam("people", expanding=True)), columns.day == sa.bindparam("day")
    )


def mark_days(transaction: DatabaseTransaction, arrival_ms_by_day: Mapping[Day, int], calendar: Days) -> None:
    """Schedule the daily records of these days to be written after each day ends.

    `arrival_ms_by_day` maps each day to the time at which its new data arrived.
    """
    days_by_number = defaultdict(list)
    for day in arrival_ms_by_day:
        days_by_number[day.number].append(day)
    for day_number, same_date_days in days_by_number.items():
        over_ms = calendar.bounds(day_number)[1] + OVER_AFTER_MS
        for start in range(0, len(same_date_days), DAYS_PER_QUERY):
            batch = same_date_days[start : start + DAYS_PER_QUERY]
            parameters = {"people": [day.person for day in batch], "day": day_number}
            rows = transaction.execute(_select_schedules(), parameters)
            rows_by_category, new_rows = {row.category: row for row in rows}, []
            for day in batch:
                if (row := rows_by_category.get(_category(transaction, day))) is None:
                    new_rows.append(day_row(transaction, day, over_ms))
                elif row.due_ms is None:
                    delay_ms = CORRECTED_AFTER_MS << min(max(row.version, 1) - 1, DOUBLED_MAX)
                    schedule(transaction, day, max(over_ms, arrival_ms_by_day[day] + delay_ms))
            transaction.insert(tables.DAYS, new_rows)


def mark_for_the_night(transaction: DatabaseTransaction, day: Day, time_ms: int, calendar: Days) -> None:
    """Schedule a new version of a day's record for the nightly batch that follows the day containing `time_ms`."""
    due_ms = calendar.bounds(calendar.number(time_ms))[1] + OVER_AFTER_MS
    if not transaction.insert_new(tables.DAYS, day_row(transaction, day, due_ms)):
        schedule(transaction, day, due_ms)


def schedule(transaction: DatabaseTransaction, day: Day, due_ms: int) -> None:
    """Set the time at which an existing day's record is written, unless one is already set."""
    unscheduled = tables.DAYS.update().where(is_day(transaction, day), tables.DAYS.c.due_ms.is_(None))
    transaction.execute(unscheduled, {"due_ms": due_ms})


def readings(
    transaction: DatabaseTransaction,
    patient_ref: PatientRef,
    since_ms: int,
    until_ms: int,
    sensitivity: int | None = None,
) -> list[StoredReading]:
    """Return a patient's readings from `since_ms` to before `until_ms`, in time order."""
    columns, stored_readings = tables.READINGS.c, []
    query = tables.READINGS.select().where(
        columns.patient == patient_ref,
        columns.code.is_(None),
        columns.moment_ms >= since_ms,
        columns.moment_ms < until_ms,
    )
    for row in transaction.execute(query.order_by(columns.moment_ms, columns.nth)):
        details = details_of(transaction, row)
        if sensitivity in (None, details.sensitivity):
            position = (row.device, row.run, details.number, row.moment_ms)
            flags, moved_ms = ReadingFlag(row.marks), details.moved_ms or 0
            stored_readings.append(StoredReading(*position, flags, moved_ms, row.times, details.reading))
    return sorted(stored_readings, key=lambda reading: (reading.moment_ms, reading.run, reading.number))


def gaps(transaction: DatabaseTransaction, stored_readings: Sequence[StoredReading]) -> list[Gap]:
    """Return the missing sequence numbers between, and immediately before, these readings of one patient."""
    numbers_by_run: dict[tuple[int, int], list[int]] = defaultdict(list)
    for reading in stored_readings:
        if reading.run != UNCOUNTED:
            numbers_by_run[reading.device, reading.run].append(reading.number)
    columns, sequence_gaps = tables.READINGS.c, []
    for (device_id, run_id), numbers in numbers_by_run.items():
        first_number, last_number = (
            _previous_number(transaction, device_id, run_id, min(numbers)),
            max(numbers),
        )
        query = sa.select(columns.number, columns.moment_ms).where(
            columns.device == device_id,
            columns.run == run_id,
            columns.number.between(first_number, last_number),
        )
        times_by_number = {
            row.number: row.moment_ms
            for row in transaction.execute(query.order_by(columns.number, columns.nth))
        }
        for (number, since_ms), (next_number, until_ms) in pairwise(times_by_number.items()):
            if next_number > number + 1:
                sequence_gaps.append(Gap(device_id, run_id, number + 1, next_number - 1, since_ms, until_ms))
    return sequence_gaps


def _previous_number(transaction: DatabaseTransaction, device_id: int, run_id: int, number: int) -> int:
    """Return the highest stored sequence number below `number` if both readings belong to the same patient. Otherwise
    return `number` itself.
    """
    columns = tables.READINGS.c
    in_run = (columns.device == device_id, columns.run == run_id)
    previous_number = transaction.execute(
        sa.select(sa.func.max(columns.number)).where(*in_run, columns.number < number)
    ).scalar()
    if previous_number is None:
        return number
    query = sa.select(columns.patient).where(
        *in_run, columns.number.in_((previous_number, number)), columns.nth == 0
    )
    patients = transaction.execute(query).scalars().all()
    return previous_number if patients[1:] and patients[0] == patients[1] else number
