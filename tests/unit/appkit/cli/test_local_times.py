"""Times as people type them, in a zone that changes its clocks."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from consilium.appkit.cli import local_times
from consilium.ledger.errors import Refused

NOW_MS = 1_798_398_000_000
"""27 December 2026, 20:00 in Berlin."""
NINE_MS = 1_798_446_600_000
"""28 December 2026, 09:30 in Berlin."""


@pytest.fixture(autouse=True)
def in_berlin(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("TZ", "Europe/Berlin")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.parametrize(
    "text",
    [
        "tomorrow 9:30",
        "Tomorrow,  9.30",
        "2026-12-28 09:30",
        "2026-12-28T09:30:00",
        "28.12.2026 9:30",
        "28.12.26 9:30",
        "12/28/2026 9:30",
        "28.12. 9:30",
        "28 Dec 9:30",
        "Monday 9:30",
        "mon, 9:30 am",
        "Mon 28 Dec 2026, 9:30",
        "28 Dec 2026 9:30 am",
        "December 28, 2026, 9:30 a.m.",
        "2026-12-28 08:30 UTC",
        "2026-12-28T08:30Z",
        "2026-12-28T09:30+01:00",
        "2026-12-28 03:30 America/New_York",
        "2026-12-28 3:30AM -0500",
        "2026-12-28 03:30 america/new_york",
        "tomorrow at 9:30",
        "Monday at 9:30 am",
        "tomorrow 9:30 CET",
        "tomorrow 9:30am cet",
        "tomorrow 9:30 UTC+1",
        "28 Dec 14:00 GMT+5:30",
    ],
)
def test_different_spellings_are_parsed_to_the_same_time(text: str) -> None:
    assert local_times.read(text, NOW_MS) == NINE_MS


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("tomorrow", "a time of day is missing"),
        ("tomorrow 9", "write the minutes too"),
        ("3/4/2027 9:30", "may be 2027-03-04 or 2027-04-03"),
        ("26-12-28 9:30", "is not a date"),
        ("2026-02-30 9:30", "'2026-02-30' is not a date"),
        ("2026-12-28 25:00", "25:00 is not a valid time of day"),
        ("2026-12-28 13:00 pm", "cannot be combined with pm"),
        ("2027-03-28 02:30", "the clocks go forward"),
        ("2026-10-25 02:30", "that time occurs twice"),
        ("2026-12-28 9:30 Europe/Atlantis", "no zone is called"),
        ("Thu 28 Dec 2026 9:30", "2026-12-28 is a Monday"),
        ("tomorrow 9:30 EST", "EST is not your time zone"),
        ("tomorrow 9:30 +25:00", "no zone has the offset"),
        ("9999-12-31 23:59 -05:00", "the year 9999 is out of range"),
        ("29.2. 9:30", "'29.2.' is not a date"),
        ("x" * 5_000, "a time of day is missing"),
    ],
)
def test_an_ambiguous_or_invalid_time_is_rejected_with_a_reason(text: str, why: str) -> None:
    with pytest.raises(Refused, match=why) as refusal:
        local_times.read(text, NOW_MS)
    assert refusal.value.code == "cli.bad_value"


def test_a_weekday_means_its_next_occurrence() -> None:
    """It is Sunday, eight in the evening."""
    nine, seven = (local_times.read(f"sunday {hour}:00 pm", NOW_MS) for hour in (9, 7))
    assert local_times.written(nine) == "Sun 27 Dec 2026, 21:00 CET (UTC+01:00)"
    assert local_times.written(seven) == "Sun 3 Jan 2027, 19:00 CET (UTC+01:00)"


def test_a_date_without_a_year_means_its_next_occurrence() -> None:
    assert (
        local_times.written(local_times.read("5 Jan 9:30", NOW_MS)) == "Tue 5 Jan 2027, 09:30 CET (UTC+01:00)"
    )


def test_an_offset_disambiguates_an_hour_repeated_by_daylight_saving() -> None:
    first, second = (local_times.read(f"2026-10-25 02:30 +0{at}:00", NOW_MS) for at in (2, 1))
    assert second - first == 3_600_000
    assert [local_times.read(f"2026-10-25 02:30 {one}", NOW_MS) for one in ("CEST", "CET")] == [first, second]


def test_a_formatted_time_names_the_time_zone() -> None:
    assert local_times.written(NINE_MS) == "Mon 28 Dec 2026, 09:30 CET (UTC+01:00)"
    assert local_times.written(local_times.read("2026-07-01 9:05", NOW_MS)).endswith("09:05 CEST (UTC+02:00)")
    assert (local_times.day(NINE_MS), local_times.clock(NINE_MS)) == ("Mon 28 Dec 2026", "09:30")


@pytest.mark.parametrize("zone", ["Europe/Berlin", "America/Sao_Paulo", "Asia/Kolkata", "UTC"])
def test_a_formatted_time_can_be_parsed_again(monkeypatch: pytest.MonkeyPatch, zone: str) -> None:
    monkeypatch.setenv("TZ", zone)
    time.tzset()
    assert local_times.read(local_times.written(NINE_MS), NOW_MS) == NINE_MS


def test_a_zone_without_a_name_is_shown_as_its_offset(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TZ", "UTC")
    time.tzset()
    assert local_times.zone_of(NINE_MS) == "UTC"
    monkeypatch.setenv("TZ", "America/Sao_Paulo")
    time.tzset()
    assert local_times.zone_of(NINE_MS) == "UTC-03:00"
