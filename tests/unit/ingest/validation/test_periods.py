"""Dates and periods of FHIR as half-open intervals."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta, timezone

import pytest
from hypothesis import given, strategies as st

from consilium.client.crypto.envelope import TIME_MS_MAX, TIME_MS_MIN
from consilium.ingest.validation.periods import Interval, data_period, interval, moment

EAST = timezone(timedelta(hours=2))


def ms(year: int, month: int, day: int, *clock: int, zone=UTC) -> int:
    time_of_day = datetime(year, month, day, tzinfo=zone) + timedelta(
        **dict(zip(("hours", "minutes", "seconds"), clock, strict=False))
    )
    return (time_of_day - datetime(1970, 1, 1, tzinfo=UTC)) // timedelta(milliseconds=1)


@pytest.mark.parametrize(
    ("text", "start", "end"),
    [
        ("2022", ms(2022, 1, 1), ms(2023, 1, 1)),
        ("2022-12", ms(2022, 12, 1), ms(2023, 1, 1)),
        ("2024-02", ms(2024, 2, 1), ms(2024, 3, 1)),
        ("2022-12-31", ms(2022, 12, 31), ms(2023, 1, 1)),
        ("2022-12-31T10:00:00Z", ms(2022, 12, 31, 10), ms(2022, 12, 31, 10, 0, 1)),
        ("2022-12-31T10:00:00+02:00", ms(2022, 12, 31, 8), ms(2022, 12, 31, 8, 0, 1)),
        ("2022-12-31T10:00:00.25Z", ms(2022, 12, 31, 10) + 250, ms(2022, 12, 31, 10) + 251),
        ("1066-10-14", ms(1066, 10, 14), ms(1066, 10, 15)),
    ],
)
def test_a_partial_date_covers_its_whole_span(text: str, start: int, end: int) -> None:
    assert moment(text) == Interval(start, end)


def test_an_end_date_includes_that_whole_day_in_the_time_zone() -> None:
    assert interval({"end": "2022-12-31"}, EAST) == Interval(None, ms(2023, 1, 1, zone=EAST))
    assert interval({"start": "2022-01-01"}, EAST) == Interval(ms(2022, 1, 1, zone=EAST), None)
    one_day = interval({"start": "2022-01-01", "end": "2022-01-01"})
    assert one_day == Interval(ms(2022, 1, 1), ms(2022, 1, 2))


@pytest.mark.parametrize(
    "text", ["", "22", "2022-13", "2022-02-30", "2022-1-1", "2022-01-01T10:00", "next year"]
)
def test_invalid_dates_are_rejected(text: str) -> None:
    with pytest.raises(ValueError, match=r"."):
        moment(text)
    assert data_period({"date": text}) is None


def test_a_period_that_ends_before_it_starts_is_rejected() -> None:
    with pytest.raises(ValueError, match="before"):
        interval({"start": "2022-02-01", "end": "2022-01-31"})


def test_a_date_in_the_year_9999_has_a_finite_interval() -> None:
    for text in ("9999", "9999-12"):
        found = moment(text)
        assert found.start_ms is not None
        assert found.end_ms is not None
        assert found.start_ms < found.end_ms


@pytest.mark.parametrize(
    "end",
    [
        "9999",
        "9999-12",
        "9999-12-31",
        "9999-12-31T23:59:59Z",
        "9999-12-31T23:59:59.9999999Z",
        "9999-12-31T23:59:59-12:00",
        "9999-12-31T00:00:00+14:00",
        "9999-12-31T23:59:60Z",
    ],
)
@pytest.mark.parametrize("zone", [UTC, EAST, timezone(timedelta(hours=-11))])
def test_a_period_that_ends_in_the_year_9999_has_no_end(end: str, zone: timezone) -> None:
    assert interval({"start": "2022-01-01", "end": end}, zone) == Interval(ms(2022, 1, 1, zone=zone), None)
    assert data_period({"effectivePeriod": {"start": "2022-01-01T00:00:00Z", "end": end}}, zone) == Interval(
        ms(2022, 1, 1), None
    )


@pytest.mark.parametrize("start", ["0001", "0001-01", "0001-01-01", "0001-01-01T00:00:00Z"])
def test_a_period_that_starts_in_the_year_1_has_no_start(start: str) -> None:
    assert interval({"start": start, "end": "2022"}, EAST) == Interval(None, ms(2023, 1, 1, zone=EAST))


def test_a_leap_second_is_accepted() -> None:
    assert interval({"end": "2016-12-31T23:59:60Z"}) == Interval(None, ms(2017, 1, 1))
    assert interval({"end": "2017-01-01T00:59:60+01:00"}) == Interval(None, ms(2017, 1, 1))


@given(
    st.dates(),
    st.sampled_from(["", "T00:00:00Z", "T23:59:59.999Z", "T23:59:60+14:00", "T00:00:00-12:00"]),
    st.integers(-14, 14),
)
def test_every_date_fits_the_storable_range(day, clock: str, hours: int) -> None:
    found = moment(day.isoformat() + clock, timezone(timedelta(hours=hours)))
    assert TIME_MS_MIN <= found.start_ms < found.end_ms <= TIME_MS_MAX


@given(st.dates(min_value=datetime(1, 1, 2).date(), max_value=datetime(9998, 12, 30).date()))
def test_a_day_has_24_hours_in_utc(day) -> None:
    found = moment(day.isoformat())
    assert found.start_ms is not None
    assert found.end_ms == found.start_ms + 86_400_000


def test_a_resources_clinical_time_comes_from_the_preferred_element() -> None:
    resource = {"issued": "2022-01-05", "effectiveDateTime": "2022-01-03"}
    assert data_period(resource) == moment("2022-01-03")
    assert data_period({"period": {"start": "2022-01-01"}, "status": "planned"}) == Interval(
        ms(2022, 1, 1), None
    )
    assert data_period({"status": "final"}) is None
    assert data_period({"effectiveDateTime": "rubbish", "issued": "2022-01-05"}) == moment("2022-01-05")
