"""What a series says: its gaps, its shares of a range, a trend or none, and a pulse."""

from __future__ import annotations

import math
import random
from collections.abc import Sequence
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, strategies as st

from consilium.applications.devices.model import measurements
from consilium.applications.devices.model.billing_codes import payable, payable_days
from consilium.applications.devices.model.readings import Reading, Value
from consilium.applications.devices.model.series import Series, between, gaps, overview, series_of, shares
from consilium.applications.devices.tests.pulse import pulse_of
from consilium.applications.devices.tests.series_fixtures import DAY_MS, MINUTE_MS, repeated_times, series

NOON_MS = 1_772_452_800_000  # 2026-03-02T12:00:00Z


def reading(
    after_ms: int, number: str | float | None, unit: str = "mg/dL", bound: str = "", **said: object
) -> Reading:
    value = Value(
        kind=measurements.GLUCOSE.names(unit),
        number=None if number is None else Decimal(str(number)),
        unit=unit,
        bound=bound,
    )
    return Reading(**{"device": (), "taken_ms": NOON_MS + after_ms, "values": (value,)} | said)


def test_a_series_is_sorted_by_time_and_converted_to_one_unit() -> None:
    found = series_of(
        [reading(2, 5.0, "mmol/L"), reading(0, 95), reading(1, 102), reading(3, 80, status="cancelled")],
        measurements.GLUCOSE,
    )
    assert (found.unit, found.numbers) == ("mg/dL", [95, 102, 90])


def test_boundary_glucose_values_in_mmol_per_l_are_within_the_range_in_mg_per_dl() -> None:
    found = series_of([reading(0, 10.0, "mmol/L"), reading(1, 3.9, "mmol/L")], measurements.GLUCOSE, "mg/dL")
    assert shares(found, 70, 180).within == 2


def test_a_reading_below_the_meter_range_counts_as_low_and_not_as_missing() -> None:
    found = series_of([reading(0, 95), reading(1, None, bound="<"), reading(2, None)], measurements.GLUCOSE)
    said = overview(found, UTC, (70, 180))
    assert said.shares is not None
    assert (said.readings, said.missing, said.shares.below, said.or_less) == (2, 1, 1, True)
    assert (said.mean, said.lowest) == (95, 95)


def test_a_minimum_that_repeats_at_the_sensors_lower_limit_is_marked_as_an_upper_bound() -> None:
    found = series_of(
        [reading(one, number) for one, number in enumerate([60, 40, 40, 70])], measurements.GLUCOSE
    )
    assert (overview(found, UTC).or_less, overview(found, UTC).or_more) == (True, False)
    steady = series(range(4), [53, 53, 53, 54], measurements.PULSE)
    assert not overview(steady, UTC).or_less


def test_the_gap_threshold_follows_the_typical_interval_of_the_series() -> None:
    every_5_minutes = [0, 5, 10, 15, 20, 40, 45, 50]
    found = series([NOON_MS + one * MINUTE_MS for one in every_5_minutes], range(8))
    assert gaps(found) == [(NOON_MS + 20 * MINUTE_MS, NOON_MS + 40 * MINUTE_MS)]
    assert gaps(found, 20 * MINUTE_MS) == []


@given(st.lists(st.integers(0, 10**7), max_size=30), st.integers(1, 10**6))
def test_gaps_match_a_brute_force_reference(times: list[int], limit: int) -> None:
    times.sort()
    twin = [
        (before, after)
        for before in set(times)
        for after in set(times)
        if after - before > limit and not any(before < one < after for one in times)
    ]
    assert gaps(series(times, times), limit) == sorted(twin)


def test_readings_with_the_same_timestamp_are_counted_and_kept_when_slicing_a_series() -> None:
    found = series([1, 1, 2, 3], [1, 2, 3, 4])
    assert repeated_times(found) == 1
    assert between(found, 1, 3).numbers == [1, 2, 3]


def pressures(change: Sequence[float], seed: int = 1) -> Series:
    """One a day, as pressures scatter."""
    chance = random.Random(seed)
    return series(
        [NOON_MS + day * DAY_MS for day in range(len(change))],
        [140 + one + chance.gauss(0, 6) for one in change],
    )


@pytest.mark.parametrize(
    ("change", "trend"),
    [
        ([0.0] * 120, "none"),
        ([0.0] * 30 + [-20.0] * 90, "falls"),
        ([day / 5 for day in range(120)], "rises"),
        ([10 * math.sin(day / 5) for day in range(120)], "none"),
        ([-day * 5.0 for day in range(10)], "too short"),
    ],
)
def test_a_trend_must_exceed_the_day_to_day_scatter(change: list[float], trend: str) -> None:
    assert overview(pressures(change), UTC).trend == trend


def test_random_noise_is_rarely_reported_as_a_trend() -> None:
    assert sum(overview(pressures([0.0] * 60, seed), UTC).trend != "none" for seed in range(100)) <= 1


@pytest.mark.parametrize("beats", [48, 72, 150])
def test_the_pulse_estimate_ignores_the_second_wave_of_each_beat(beats: int) -> None:
    def wave(second: float) -> float:
        phase = second * beats / 60 % 1
        return (
            500 + 300 * math.exp(-((phase - 0.3) ** 2) / 0.005) + 60 * math.exp(-((phase - 0.7) ** 2) / 0.01)
        )

    found = series([NOON_MS + one * 10 for one in range(6_000)], (wave(one / 100) for one in range(6_000)))
    pulse = pulse_of(found)
    assert pulse is not None
    assert abs(pulse.per_minute - beats) <= Decimal("0.5")


def test_noise_and_single_readings_have_no_pulse() -> None:
    chance = random.Random(1)
    times = [NOON_MS + one * 10 for one in range(3_000)]
    assert pulse_of(series(times, [500.0] * 3_000)) is None
    assert pulse_of(series([NOON_MS], [70])) is None
    noise = pulse_of(series(times, [chance.gauss(500, 100) for _ in times]))
    assert noise is None or noise.steady < 80


# --- days that are paid for -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("days", "first", "code"),
    [
        (1, date(2026, 4, 1), "none"),
        (2, date(2026, 4, 1), "99445"),
        (15, date(2026, 4, 1), "99445"),
        (15, date(2025, 4, 1), "none"),
        (16, date(2025, 4, 1), "99454"),
        (40, date(2026, 4, 1), "99454"),
    ],
)
def test_the_cpt_code_depends_on_the_number_of_days_with_readings(days: int, first: date, code: str) -> None:
    found = payable_days((first + timedelta(days=one) for one in range(days)), first)
    assert (len(found.days), found.code) == (min(days, 30), code)


def test_billable_days_use_the_patients_time_zone() -> None:
    late = datetime(2026, 4, 2, 3, 0, tzinfo=UTC)  # still the first of April in New York
    after_ms = int(late.timestamp() * 1000) - NOON_MS
    readings = [reading(after_ms, 95), reading(after_ms + DAY_MS, None), reading(after_ms - DAY_MS, 95)]
    found = payable(readings, date(2026, 4, 1), ZoneInfo("America/New_York"))
    assert found.days == (date(2026, 4, 1),)
