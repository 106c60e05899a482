"""Define the content of a plot, and describe it in text for readers who cannot see the image."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta, tzinfo
from decimal import Decimal
from typing import Final

from consilium.appkit import plural
from consilium.applications.devices.model.series import (
    GAP_INTERVALS,
    Overview,
    Series,
    gaps,
    interval_ms,
    overview,
)
from consilium.applications.devices.model.timestamps import DAY_MS, HOUR_MS
from consilium.applications.devices.model.units import display_unit
from consilium.formats import day_of

DETAILED_MS: Final = 3 * DAY_MS
"""Periods up to this length show individual readings. Longer periods show daily summaries."""
PART_OF_DAY_MS: Final = 20 * HOUR_MS
"""Periods shorter than this are described with clock times as well as dates."""
GAPS_LISTED_MAX: Final = 5


Target = tuple[Decimal, Decimal]
"""The lower and upper limits of a target range."""


@dataclass(frozen=True, slots=True)
class Plot:
    """Series in one unit over a period that excludes its end.

    `missing` lists known gaps in addition to those that the series show. `late` and `corrected` are the measurement
    times of late and time-corrected readings.
    """

    series: Sequence[Series]
    since_ms: int
    until_ms: int
    zone: tzinfo
    target: Target | None = None
    missing: Sequence[tuple[int, int]] = ()
    late: Sequence[int] = ()
    corrected: Sequence[int] = ()

    @property
    def by_day(self) -> bool:
        """Whether the plot shows daily summaries instead of individual readings."""
        return self.until_ms - self.since_ms > DETAILED_MS

    @property
    def unit(self) -> str:
        """The unit in its display form."""
        return display_unit(self.series[0].unit) if self.series else ""

    @property
    def title(self) -> str:
        """The name of the measurement and its unit."""
        titles = [series.kind.title for series in self.series if series.kind]
        combined_title = (
            "Blood pressure" if len(titles) > 1 and all("pressure" in title for title in titles) else ""
        )
        name = combined_title or " and ".join(titles) or "Readings"
        return f"{name}, {self.unit}" if self.unit else name

    @property
    def when(self) -> str:
        """The plotted dates and their time zone, as text."""
        first_day, last_day = day_of(self.since_ms, self.zone), day_of(self.until_ms - 1, self.zone)
        period_text = _day(first_day) if first_day == last_day else f"{_day(first_day)} to {_day(last_day)}"
        if self.until_ms - self.since_ms < PART_OF_DAY_MS:
            period_text += f", {clock(self.since_ms, self.zone)} to {clock(self.until_ms, self.zone)}"
        return f"{period_text} ({self.zone})"

    def gaps(self) -> list[tuple[int, int]]:
        """Return the known gaps and the periods in which no series has readings. Daily plots omit gaps under a day."""
        gaps_per_series = [set(self.gaps_of(series)) for series in self.series if series.readings]
        shared_gaps = (
            set.intersection(*gaps_per_series) if gaps_per_series else {(self.since_ms, self.until_ms)}
        )
        min_gap_ms = DAY_MS if self.by_day else 0
        return [
            (since_ms, until_ms)
            for since_ms, until_ms in _merged([*shared_gaps, *self.missing])
            if until_ms - since_ms >= min_gap_ms
        ]

    def gaps_of(self, series: Series) -> list[tuple[int, int]]:
        """Return the gaps of one series, including those at the start and end of the period."""
        times = sorted((*series.times_ms, *series.off_low, *series.off_high))
        max_interval_ms = GAP_INTERVALS * interval_ms(series)
        edges = [(self.since_ms, times[0]), (times[-1], self.until_ms)] if times and max_interval_ms else []
        return [
            *gaps(series),
            *((since_ms, until_ms) for since_ms, until_ms in edges if until_ms - since_ms > max_interval_ms),
        ]


def describe_plot(plot: Plot) -> str:
    """Describe the plot in sentences."""
    return " ".join(_sentences(plot))


def clock(time_ms: int, zone: tzinfo) -> str:
    """Format the time of day in a time zone."""
    return f"{_at(time_ms, zone):%H:%M}"


def length(span_ms: int) -> str:
    """Format a duration in at most two units."""
    minutes = round(span_ms / 60_000)
    days, hours, minutes = minutes // 1440, minutes % 1440 // 60, minutes % 60
    parts = [f"{days} d"] * bool(days) + [f"{hours} h"] * bool(hours) + [f"{minutes} min"] * bool(minutes)
    return " ".join(parts[:2]) or "less than a minute"


# --- internal ---------------------------------------------------------------------------------------------------------


def _sentences(plot: Plot) -> Iterator[str]:
    yield f"{plot.title}: {plot.when}."
    for series in plot.series:
        if not series.readings:
            yield f"No readings of {series.kind.title.lower() if series.kind else 'this kind'}."
            continue
        summary = overview(series, plot.zone, plot.target if series is plot.series[0] else None)
        yield from _describe_series(series, summary, plot, is_only_series=len(plot.series) == 1)
    plot_gaps = plot.gaps()
    for since_ms, until_ms in plot_gaps[:GAPS_LISTED_MAX]:
        yield (
            f"No readings from {_moment(since_ms, plot)} to "
            f"{_moment(until_ms, plot)} ({length(until_ms - since_ms)})."
        )
    if len(plot_gaps) > GAPS_LISTED_MAX:
        yield f"{len(plot_gaps) - GAPS_LISTED_MAX} more gaps."
    if plot.late:
        yield f"{_count_phrase(len(plot.late))} arrived late."
    if plot.corrected:
        yield f"The time of {_count_phrase(len(plot.corrected))} was corrected."


def _describe_series(series: Series, summary: Overview, plot: Plot, *, is_only_series: bool) -> Iterator[str]:
    unit = f" {plot.unit}" if plot.unit not in ("", "%") else plot.unit
    name = "" if is_only_series or series.kind is None else f"{series.kind.title}: "
    text = f"{name}{_count_phrase(summary.readings)} on {plural(summary.days, 'day')}"
    if summary.mean is not None and summary.lowest is not None and summary.highest is not None:
        low = f"{_format_number(summary.lowest)}{' or less' * summary.or_less}"
        high = f"{_format_number(summary.highest)}{' or more' * summary.or_more}"
        text += f", lowest {low}, highest {high}, mean {_format_number(summary.mean)}{unit}"
    yield f"{text}."
    if summary.shares is not None and plot.target is not None:
        low_end, high_end = plot.target
        shares = summary.shares
        yield (
            f"{_format_number(shares.percent(shares.within))} % lie within {low_end} to {high_end}, "
            f"{_format_number(shares.percent(shares.below))} % below, "
            f"{_format_number(shares.percent(shares.above))} % above."
        )
    if summary.missing:
        yield f"{_count_phrase(summary.missing, 'try')} had no value."
    if plot.by_day and summary.trend in ("falls", "rises"):
        yield f"Over this time it {summary.trend}."


def _count_phrase(count: int, noun: str = "reading") -> str:
    plural = "tries" if noun == "try" else f"{noun}s"
    return f"{count} {noun if count == 1 else plural}"


def _format_number(number: Decimal) -> str:
    """Format a number without trailing zeros."""
    return f"{number.normalize():f}" if number else "0"


def _at(time_ms: int, zone: tzinfo) -> datetime:
    return (datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=time_ms)).astimezone(zone)


def _day(day: date) -> str:
    return f"{day.day} {day:%B %Y}"


def _moment(time_ms: int, plot: Plot) -> str:
    """Format a time, omitting the parts that the plot's period makes obvious."""
    time_text = clock(time_ms, plot.zone)
    if plot.until_ms - plot.since_ms <= 26 * HOUR_MS:  # a day has 25 hours when daylight saving time ends
        return time_text
    day = day_of(time_ms, plot.zone)
    return f"{day.day} {day:%B}" if plot.by_day else f"{day.day} {day:%B}, {time_text}"


def _merged(spans: Sequence[tuple[int, int]]) -> list[tuple[int, int]]:
    """Merge overlapping time spans."""
    merged_spans: list[tuple[int, int]] = []
    for since_ms, until_ms in sorted(spans):
        if merged_spans and since_ms <= merged_spans[-1][1]:
            merged_spans[-1] = (merged_spans[-1][0], max(merged_spans[-1][1], until_ms))
        else:
            merged_spans.append((since_ms, until_ms))
    return merged_spans
