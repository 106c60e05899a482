"""ISO 8601 and FHIR dates stand for the span that they leave open."""

from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, strategies as st

from consilium.formats import dates

HOUR_MS = 3_600_000


@pytest.mark.parametrize(
    ("text", "start", "length_ms"),
    [
        ("2024", "2024-01-01T00:00:00.000Z", 366 * 24 * HOUR_MS),
        ("2024-02", "2024-02-01T00:00:00.000Z", 29 * 24 * HOUR_MS),
        ("9999-12-31", "9999-12-31T00:00:00.000Z", 24 * HOUR_MS),
        ("2024-02-29 10:30+02", "2024-02-29T08:30:00.000Z", 60_000),
        ("20240229T103015-0130", "2024-02-29T12:00:15.000Z", 1_000),
        ("2024-02-29t10:30:15,25z", "2024-02-29T10:30:15.250Z", 10),
        ("1969-12-31T23:59:59.999999999 +00:00", "1969-12-31T23:59:59.999Z", 1),
        ("2016-12-31T23:59:60Z", "2016-12-31T23:59:59.000Z", 1_000),
    ],
)
def test_a_date_or_time_represents_a_span(text, start, length_ms):
    start_ms, end_ms = dates.parse(text).span_ms()
    assert (dates.format_instant(start_ms), end_ms - start_ms) == (start, length_ms)


def test_a_day_ends_at_midnight_even_if_the_clocks_change():
    start_ms, end_ms = dates.parse("2026-03-29").span_ms(ZoneInfo("Europe/Berlin"))
    assert (dates.format_instant(start_ms), end_ms - start_ms) == ("2026-03-28T23:00:00.000Z", 23 * HOUR_MS)


@pytest.mark.parametrize(
    "text",
    [
        *(
            "",
            "0000",
            "2024-13",
            "2024-00",
            "2023-02-29",
            "2024-1",
            "2026-03-02T24:00",
            "2026-03-02T08:60:00Z",
        ),
        *("2026-03-02 08.30", "2026-03-02+01:00", "2026-03-02T08:00+01:60", "2026-03-02T08:00+24:00"),
    ],
)
def test_invalid_dates_are_rejected(text):
    with pytest.raises(ValueError, match=r"\w"):
        dates.parse(text)


@given(st.integers(dates.to_ms(datetime.min), dates.to_ms(datetime.max, UTC)))
def test_a_formatted_instant_is_read_back(time_ms):
    assert dates.parse(dates.format_instant(time_ms)).span_ms() == (time_ms, time_ms + 1)
