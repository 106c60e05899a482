"""A day as it stands in the chart: short, complete, and read again as the same."""

from __future__ import annotations

from datetime import UTC, date
from decimal import Decimal
from typing import Any

from hypothesis import given, strategies as st
from msgspec.structs import replace

from consilium.applications.devices.database.alerts import StoredAlert
from consilium.applications.devices.database.days import Gap, ReadingFlag, StoredReading
from consilium.applications.devices.formats import readers
from consilium.applications.devices.model.measurements import DIASTOLIC, SYSTOLIC
from consilium.applications.devices.model.readings import Value
from consilium.applications.devices.tests.home import DAY_MS, MINUTE_MS, reading
from consilium.applications.devices.workflows import daily_record
from consilium.applications.devices.workflows.daily_record import DayContent
from consilium.testkit.contracts import some

MIDNIGHT_MS = 20_000 * DAY_MS
PLAIN = ReadingFlag(0)
NAMES = {1: ("urn:serial|D1",)}


def kept(
    number: int, after_minutes: int, value: object = 100, marks: ReadingFlag = PLAIN, **more: Any
) -> StoredReading:
    taken_ms = MIDNIGHT_MS + after_minutes * MINUTE_MS
    came = reading(number, taken_ms, value, device="urn:serial|D1", **more)
    return StoredReading(1, 1, number, taken_ms, marks, 0, 1, came)


def content(
    *day: StoredReading, gaps: tuple[Gap, ...] = (), looks: tuple[StoredAlert, ...] = ()
) -> DayContent:
    ordered = sorted(day, key=lambda one: one.moment_ms)
    return DayContent(date(2024, 10, 4), MIDNIGHT_MS, MIDNIGHT_MS + DAY_MS, ordered, gaps, looks, NAMES)


def record(found: DayContent) -> bytes:
    return daily_record.build_record(found, some("petra"), some("north"), UTC, MIDNIGHT_MS + DAY_MS)


@given(st.lists(st.tuples(st.integers(1, 3), st.integers(40, 400)), max_size=60))
def test_a_daily_record_round_trips_its_readings(steps: list[tuple[int, int]]) -> None:
    after, day = 0, []
    for number, (step, value) in enumerate(steps, 1):
        after += step
        day.append(kept(number, after, value))
    read = readers.read(record(content(*day)), UTC).readings if day else ()
    assert [(one.number, one.taken_ms, one.values) for one in read] == [
        (one.number, one.moment_ms, one.reading.values) for one in day
    ]


def test_a_daily_record_of_288_readings_is_under_4_kb() -> None:
    day = [kept(number, 5 * number, 100 + number % 7) for number in range(288)]
    assert len(record(content(*day))) < 4_000


def test_a_blood_pressure_stays_one_reading_in_the_daily_record() -> None:
    one = kept(1, 480, 141, kind=SYSTOLIC)
    values = (*one.reading.values, Value(kind=DIASTOLIC.names(""), number=Decimal(87), unit="mm[Hg]"))
    pressure = one._replace(reading=replace(one.reading, values=values))
    (read,) = readers.read(record(content(pressure)), UTC).readings
    assert [str(value.number) for value in read.values] == ["141", "87"]


def test_a_conflicting_value_is_recorded_but_not_counted() -> None:
    found = readers.read(record(content(kept(1, 5), kept(1, 6, 300, ReadingFlag.CONTRADICTS))), UTC)
    assert [str(one.values[0].number) for one in found.readings if one.counts] == ["100"]
    assert len(found.readings) == 2


def test_the_daily_summary_describes_gaps_flags_and_alerts() -> None:
    gap = Gap(1, 1, 3, 5, MIDNIGHT_MS + 10 * MINUTE_MS, MIDNIGHT_MS + 30 * MINUTE_MS)
    day = [
        kept(1, 5),
        kept(2, 10, 96, ReadingFlag.LATE),
        kept(6, 30, 98, ReadingFlag.UNTIMED),
        kept(6, 31, 300, ReadingFlag.CONTRADICTS),
    ]
    day[0] = day[0]._replace(moved_ms=-7_200_000)
    times = (
        MIDNIGHT_MS + 11 * MINUTE_MS,
        some("nurse"),
        MIDNIGHT_MS + 18 * MINUTE_MS,
        MIDNIGHT_MS + 40 * MINUTE_MS,
    )
    look = StoredAlert(
        some("look"),
        some("petra"),
        "sugar",
        "blood glucose below 98",
        0,
        0,
        "closed",
        *times,
        "had not eaten",
    )
    assert list(daily_record.summary_sentences(content(*day, gaps=(gap,), looks=(look,)), UTC)) == [
        "Blood glucose: 3 readings, 96 to 100 mg/dL",
        "Missing: 3 readings of D1 between 00:10 and 00:30 (numbers 3 to 5)",
        "Late by more than an hour: 1 reading",
        "Without a clock: 1 reading, shown at the time of arrival",
        "Contradicting: 1 reading came again with another value; the first one counts",
        "Clock of D1: corrected by -7200 s",
        f"Alert acknowledged by {some('nurse').hex()} at 00:18, open since 00:11: "
        "blood glucose below 98. had not eaten",
    ]
