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
from consilium.applications.devices.model.units import shown
from consilium.formats import day_of

DETAILED_MS: Final = 3 * DAY_MS
"""Periods up to this length show individual readings. Longer periods show daily summaries."""
PART_OF_DAY_MS: Final = 20 * HOUR_MS
"""Periods shorter than this are described with clock times as well as dates."""
GAPS_TOLD_MAX: Final = 5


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
        return shown(self.series[0].unit) if self.series else ""

    @property
    def title(self) -> str:
        """The name of the measurement and its unit."""
        titles = [one.kind.title for one in self.series if one.kind]
        together = "Blood pressure" if len(titles) > 1 and all("pressure" in one for one in titles) else ""
        said = together or " and ".join(titles) or "Readings"
        return f"{said}, {self.unit}" if self.unit else said

    @property
    def when(self) -> str:
        """The plotted dates and their time zone, as text."""
        first, last = day_of(self.since_ms, self.zone), day_of(self.until_ms - 1, self.zone)
        days = _day(first) if first == last else f"{_day(first)} to {_day(last)}"
        if self.until_ms - self.since_ms < PART_OF_DAY_MS:
            days += f", {clock(self.since_ms, self.zone)} to {clock(self.until_ms, self.zone)}"
        return f"{days} ({self.zone})"

    def gaps(self) -> list[tuple[int, int]]:
        """Return the known gaps and the periods in which no series has readings. Daily plots omit gaps under a day."""
        found = [set(self.gaps_of(one)) for one in self.series if one.readings]
        shared = set.intersection(*found) if found else {(self.since_ms, self.until_ms)}
        least = DAY_MS if self.by_day else 0
        return [
            (since, until) for since, until in _merged([*shared, *self.missing]) if until - since >= least
        ]

    def gaps_of(self, one: Series) -> list[tuple[int, int]]:
        """Return the gaps of one series, including those at the start and end of the period."""
        times = sorted((*one.times_ms, *one.off_low, *one.off_high))
        limit = GAP_INTERVALS * interval_ms(one)
        edges = [(self.since_ms, times[0]), (times[-1], self.until_ms)] if times and limit else []
        return [*gaps(one), *((since, until) for since, until in edges if until - since > limit)]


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
    for one in plot.series:
        if not one.readings:
            yield f"No readings of {one.kind.title.lower() if one.kind else 'this kind'}."
            continue
        said = overview(one, plot.zone, plot.target if one is plot.series[0] else None)
        yield from _of_series(one, said, plot, is_alone=len(plot.series) == 1)
    found = plot.gaps()
    for since, until in found[:GAPS_TOLD_MAX]:
        yield f"No readings from {_moment(since, plot)} to {_moment(until, plot)} ({length(until - since)})."
    if len(found) > GAPS_TOLD_MAX:
        yield f"{len(found) - GAPS_TOLD_MAX} more gaps."
    if plot.late:
        yield f"{_many(len(plot.late))} arrived late."
    if plot.corrected:
        yield f"The time of {_many(len(plot.corrected))} was corrected."


def _of_series(one: Series, said: Overview, plot: Plot, *, is_alone: bool) -> Iterator[str]:
    unit = f" {plot.unit}" if plot.unit not in ("", "%") else plot.unit
    name = "" if is_alone or one.kind is None else f"{one.kind.title}: "
    text = f"{name}{_many(said.readings)} on {plural(said.days, 'day')}"
    if said.mean is not None and said.lowest is not None and said.highest is not None:
        low = f"{_plain(said.lowest)}{' or less' * said.or_less}"
        high = f"{_plain(said.highest)}{' or more' * said.or_more}"
        text += f", lowest {low}, highest {high}, mean {_plain(said.mean)}{unit}"
    yield f"{text}."
    if said.shares is not None and plot.target is not None:
        low_end, high_end = plot.target
        parts = said.shares
        yield (
            f"{_plain(parts.percent(parts.within))} % lie within {low_end} to {high_end}, "
            f"{_plain(parts.percent(parts.below))} % below, {_plain(parts.percent(parts.above))} % above."
        )
    if said.missing:
        yield f"{_many(said.missing, 'try')} had no value."
    if plot.by_day and said.trend in ("falls", "rises"):
        yield f"Over this time it {said.trend}."


def _many(count: int, what: str = "reading") -> str:
    plural = "tries" if what == "try" else f"{what}s"
    return f"{count} {what if count == 1 else plural}"


def _plain(number: Decimal) -> str:
    """Format a number without trailing zeros."""
    return f"{number.normalize():f}" if number else "0"


def _at(time_ms: int, zone: tzinfo) -> datetime:
    return (datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=time_ms)).astimezone(zone)


def _day(day: date) -> str:
    return f"{day.day} {day:%B %Y}"


def _moment(time_ms: int, plot: Plot) -> str:
    """Format a time, omitting the parts that the plot's period makes obvious."""
    said = clock(time_ms, plot.zone)
    if plot.until_ms - plot.since_ms <= 26 * HOUR_MS:  # a day has 25 hours when daylight saving time ends
        return said
    day = day_of(time_ms, plot.zone)
    return f"{day.day} {day:%B}" if plot.by_day else f"{day.day} {day:%B}, {said}"


def _merged(spans: Sequence[tuple[int, int]]) -> list[tuple[int, int]]:
    """Merge overlapping time spans."""
    found: list[tuple[int, int]] = []
    for since, until in sorted(spans):
        if found and since <= found[-1][1]:
            found[-1] = (found[-1][0], max(found[-1][1], until))
        else:
            found.append((since, until))
    return found
