"""Statistics for a series of readings of one type: gaps, time in range and trend.

    pressure = series_of(readings, SYSTOLIC)
    overview(pressure, ZoneInfo("Europe/Berlin"), target=(90, 135)).trend

A series has one unit and is in time order. Cancelled readings are excluded, and attempts without a value are
counted separately. Gaps are never interpolated.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import date, tzinfo
from decimal import ROUND_HALF_UP, Decimal
from itertools import pairwise
from math import sqrt
from statistics import fmean, median
from typing import Final, Literal

from consilium.applications.devices.model.measurements import GLUCOSE, MeasurementType, kind_of
from consilium.applications.devices.model.readings import VOID, Reading, Value
from consilium.applications.devices.model.timestamps import QUARTER_MS
from consilium.formats import day_of

GAP_INTERVALS: Final = 3
"""A pause longer than this many typical intervals is a gap."""
GAP_MS_MIN: Final = 1_000
"""The shortest possible gap, because sensor clocks are coarse."""
TREND_DAYS_MIN: Final = 14
TREND_SPANS_MAX: Final = 200
"""A series with more days than this is grouped into longer spans for the trend test."""
Z_CRITICAL: Final = 2.58
"""The significance threshold in standard deviations, which gives a 1% false-positive rate."""
SENSOR_ENDS: Final = {
    "mg/dL": ((Decimal(35), Decimal(40)), (Decimal(400), Decimal(600))),
    "g/L": ((Decimal("0.35"), Decimal("0.4")), (Decimal(4), Decimal(6))),
    "mmol/L": ((Decimal("1.9"), Decimal("2.2")), (Decimal("22.2"), Decimal("33.3"))),
}
"""The typical lower and upper limits of glucose sensors. Beyond its limit, a sensor repeats the limit value."""


Trend = Literal["falls", "none", "rises", "too short"]


@dataclass(frozen=True, slots=True)
class Series:
    """Readings of one type in one unit, as the parallel sequences `times_ms` and `numbers`.

    `off_low` and `off_high` are the times of readings outside the device's range. `missing` counts attempts without
    any value.
    """

    kind: MeasurementType | None
    unit: str
    times_ms: Sequence[int]
    numbers: Sequence[Decimal]
    off_low: Sequence[int] = ()
    off_high: Sequence[int] = ()
    missing: int = 0

    @property
    def readings(self) -> int:
        """The number of readings, including those outside the device's range."""
        return len(self.numbers) + len(self.off_low) + len(self.off_high)


@dataclass(frozen=True, slots=True)
class RangeCounts:
    """The number of readings below, within and above a range."""

    below: int
    within: int
    above: int

    def percent(self, count: int) -> Decimal:
        """Return `count` as a percentage of all readings, to one decimal place."""
        return rounded(Decimal(100 * count) / max(1, self.below + self.within + self.above))


@dataclass(frozen=True, slots=True)
class Overview:
    """Summary statistics of a series. `or_less` and `or_more` mark an extreme that is only the sensor's limit."""

    readings: int
    missing: int
    days: int
    mean: Decimal | None
    lowest: Decimal | None
    highest: Decimal | None
    or_less: bool
    or_more: bool
    gaps: Sequence[tuple[int, int]]
    shares: RangeCounts | None
    trend: Trend


def series_of(
    readings: Iterable[Reading], measurement_type: MeasurementType, unit: str = "", column: str = ""
) -> Series:
    """Build the series for one measurement type, in `unit` or else in the most common unit.

    If a reading has several such values, use the one from the table `column`, or else the first.
    """
    timed_values: list[tuple[int, Value]] = []
    for reading in readings:
        moment_ms = reading.moment_ms
        if reading.status in VOID or moment_ms is None:
            continue
        for value in reading.values:
            if kind_of(value.kind) is measurement_type and (not column or f"|{column}" in value.kind):
                timed_values.append((moment_ms, value))
                if value.number is not None:
                    break
    timed_values.sort(key=lambda pair: pair[0])
    units = [value.unit for _, value in timed_values if value.number is not None]
    unit = unit or (max(set(units), key=units.count) if units else measurement_type.scale.default_unit)
    converters = {
        other_unit: measurement_type.scale.convert for other_unit in set(units) if other_unit != unit
    }
    numeric_values = [(time_ms, value) for time_ms, value in timed_values if value.number is not None]
    return Series(
        kind=measurement_type,
        unit=unit,
        times_ms=[time_ms for time_ms, _ in numeric_values],
        numbers=[
            converters[value.unit](value.number, value.unit, unit)
            if value.unit in converters
            else value.number
            for _, value in numeric_values
            if value.number is not None
        ],
        off_low=[time_ms for time_ms, value in timed_values if value.number is None and value.bound == "<"],
        off_high=[time_ms for time_ms, value in timed_values if value.number is None and value.bound == ">"],
        missing=sum(value.number is None and not value.bound for _, value in timed_values),
    )


def overview(
    series: Series, zone: tzinfo, target: tuple[Decimal | int, Decimal | int] | None = None
) -> Overview:
    """Summarise a series. `zone` is the patient's time zone and `target` the target range."""
    numbers = series.numbers
    return Overview(
        readings=series.readings,
        missing=series.missing,
        days=len(days(series, zone)),
        mean=rounded(sum(numbers, Decimal(0)) / len(numbers)) if numbers else None,
        lowest=min(numbers, default=None),
        highest=max(numbers, default=None),
        or_less=bool(series.off_low) or _repeats_end(series, 0),
        or_more=bool(series.off_high) or _repeats_end(series, 1),
        gaps=gaps(series),
        shares=None if target is None else shares(series, *target),
        trend=trend(series, zone),
    )


def between(series: Series, since_ms: int, until_ms: int) -> Series:
    """Return the part of a series from `since_ms` to before `until_ms`. `missing` still refers to the whole series."""
    first, last = bisect_left(series.times_ms, since_ms), bisect_left(series.times_ms, until_ms)
    return replace(
        series,
        times_ms=series.times_ms[first:last],
        numbers=series.numbers[first:last],
        off_low=[time_ms for time_ms in series.off_low if since_ms <= time_ms < until_ms],
        off_high=[time_ms for time_ms in series.off_high if since_ms <= time_ms < until_ms],
    )


def rounded(number: Decimal) -> Decimal:
    """Round to one decimal place."""
    return number.quantize(Decimal("0.1"), ROUND_HALF_UP)


def shares(series: Series, low: Decimal | int, high: Decimal | int) -> RangeCounts:
    """Count the readings below, within and above an inclusive range."""
    below_count = sum(number < low for number in series.numbers)
    above_count = sum(number > high for number in series.numbers)
    within_count = len(series.numbers) - below_count - above_count
    return RangeCounts(below_count + len(series.off_low), within_count, above_count + len(series.off_high))


def interval_ms(series: Series) -> float:
    """Return the median interval between readings, or 0 if there are fewer than two distinct times."""
    intervals_ms = [
        next_ms - previous_ms
        for previous_ms, next_ms in pairwise(_all_times(series))
        if next_ms != previous_ms
    ]
    return median(intervals_ms) if intervals_ms else 0


def gaps(series: Series, longer_than_ms: float | None = None) -> list[tuple[int, int]]:
    """Return the reading times on either side of each gap.

    A gap is a pause longer than `longer_than_ms`, which defaults to GAP_INTERVALS typical intervals.
    """
    threshold_ms = (
        max(GAP_INTERVALS * interval_ms(series), GAP_MS_MIN) if longer_than_ms is None else longer_than_ms
    )
    return [
        (previous_ms, next_ms)
        for previous_ms, next_ms in pairwise(_all_times(series))
        if next_ms - previous_ms > threshold_ms
    ]


def days(series: Series, zone: tzinfo) -> set[date]:
    """Return the dates that have readings, in the patient's time zone."""
    return set(_days_of(_all_times(series), zone))


def trend(series: Series, zone: tzinfo) -> Trend:
    """Detect a rising or falling trend with the Mann-Kendall test on daily means.

    The total change must also exceed the normal day-to-day scatter.
    """
    numbers_by_day: dict[date, list[float]] = defaultdict(list)
    for day, number in zip(_days_of(series.times_ms, zone), series.numbers, strict=True):
        numbers_by_day[day].append(float(number))
    if len(numbers_by_day) < TREND_DAYS_MIN:
        return "too short"
    means = [(day.toordinal(), fmean(day_numbers)) for day, day_numbers in sorted(numbers_by_day.items())]
    days_per_span = -(-len(means) // TREND_SPANS_MAX)
    spans = [means[start : start + days_per_span] for start in range(0, len(means), days_per_span)]
    points = [(fmean(day for day, _ in span), fmean(mean for _, mean in span)) for span in spans]
    pairs = [(earlier, later) for index, earlier in enumerate(points) for later in points[index + 1 :]]
    net_rises = sum((later[1] > earlier[1]) - (later[1] < earlier[1]) for earlier, later in pairs)
    count = len(points)
    deviation = sqrt(count * (count - 1) * (2 * count + 5) / 18)
    slope = median((later[1] - earlier[1]) / (later[0] - earlier[0]) for earlier, later in pairs)
    intercept = median(mean - slope * day for day, mean in points)
    scatter = median(abs(mean - slope * day - intercept) for day, mean in points)
    change = slope * (points[-1][0] - points[0][0])
    if abs(net_rises) < Z_CRITICAL * deviation or abs(change) <= 2 * scatter:
        return "none"
    return "rises" if change > 0 else "falls"


# --- internal ---------------------------------------------------------------------------------------------------------


def _all_times(series: Series) -> Sequence[int]:
    if not series.off_low and not series.off_high:
        return series.times_ms
    return sorted((*series.times_ms, *series.off_low, *series.off_high))


def _repeats_end(series: Series, side: int) -> bool:
    """Return whether consecutive glucose readings stay at the lower (`side` 0) or upper (`side` 1) limit of the
    sensor's range.
    """
    if series.kind is not GLUCOSE or not series.numbers:
        return False
    extreme = (min, max)[side](series.numbers)
    limit_low, limit_high = SENSOR_ENDS[series.unit][side]
    return limit_low <= extreme <= limit_high and any(
        number == next_number == extreme for number, next_number in pairwise(series.numbers)
    )


def _days_of(times_ms: Iterable[int], zone: tzinfo) -> Iterator[date]:
    """Yield the date of each time. Dates are cached per quarter hour, which never spans midnight in any zone."""
    days_by_quarter: dict[int, date] = {}
    for time_ms in times_ms:
        quarter = time_ms // QUARTER_MS
        if quarter not in days_by_quarter:
            days_by_quarter[quarter] = day_of(time_ms, zone)
        yield days_by_quarter[quarter]
