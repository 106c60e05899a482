"""Render readings as a PNG or SVG chart.

The line breaks at each gap, which is hatched. For periods longer than a few days, each day is a bar from its
minimum to its maximum, with a line through the means. No information depends on colour alone: the target range is
labelled, each series has its own marker and name, and late and corrected readings have their own rows.

matplotlib is an optional extra and is imported only when a plot is requested.
"""

from __future__ import annotations

import io
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta, tzinfo
from decimal import Decimal
from itertools import groupby
from statistics import fmean
from typing import Any, Final, Literal
from xml.sax.saxutils import escape

from consilium.applications.devices.cli.plot_descriptions import Plot, describe_plot, length
from consilium.applications.devices.errors import NO_PLOTS
from consilium.applications.devices.model.measurements import MeasurementType
from consilium.applications.devices.model.series import Series
from consilium.applications.devices.model.timestamps import HOUR_MS
from consilium.formats import day_of

INCHES: Final = (9.0, 4.4)
DOTS_PER_INCH: Final = 160
POINTS_DRAWN_MAX: Final = 3_000
"""Longer series are downsampled to the minimum and maximum of neighbouring points."""
DOTS_MAX: Final = 60
"""The maximum number of readings that get individual markers."""
NAMED_GAP_SHARE: Final = 0.1
"""Gaps wider than this fraction of the plot get a label."""
TICKS_MAX: Final = 8
MONTHLY_MS: Final = 70 * 24 * HOUR_MS
"""Periods longer than this have month labels."""
STEPS: Final = {
    1: (1, 2, 5, 10, 15, 30),
    60: (1, 2, 5, 10, 15, 30),
    3_600: (1, 2, 3, 6, 12),
    86_400: (1, 2, 4, 7, 14),
}
"""The allowed tick intervals, as multiples of a second, minute, hour or day."""
LEFT: Final = 0.075
RIGHT: Final = 0.89
TOP: Final = 0.83
BOTTOM: Final = 0.1
LINE: Final = 0.07
"""The height of a line of text, as a fraction of the axes."""
LANE: Final = 0.05
"""The height of a marker row below the axes, as a fraction of the figure."""


@dataclass(frozen=True, slots=True)
class ColourTheme:
    """The colours of a plot, by role."""

    page: str
    ink: str
    soft: str
    grid: str
    hatch: str
    target: str
    lines: tuple[str, ...]


LIGHT: Final = ColourTheme(
    "#ffffff", "#1f2328", "#59636e", "#e4e7eb", "#cbd0d7", "#e6f3ea", ("#0b5cad", "#b04a00", "#5b3a8e")
)
DARK: Final = ColourTheme(
    "#15181c", "#e8eaed", "#a6aeb8", "#2c3138", "#474e58", "#1b3024", ("#7cb8ff", "#ffb066", "#cbb2f5")
)
MARKERS: Final = ("o", "s", "^")
DASHES: Final = ("-", (0, (6, 1.5)), (0, (1.5, 1.2)))
"""Dash patterns, so that series can be distinguished without colour."""


def draw(plot: Plot, form: Literal["png", "svg"] = "png", *, dark: bool = False) -> bytes:
    """Render the plot with its text description embedded. Raises `devices.no_plots` without matplotlib."""
    try:
        import matplotlib
        from matplotlib.figure import Figure
    except ImportError:
        raise NO_PLOTS("run `pip install '.[plots]'` in a clone of Consilium") from None
    theme, description = DARK if dark else LIGHT, describe_plot(plot)
    lanes = [(name, times) for name, times in (("late", plot.late), ("corrected", plot.corrected)) if times]
    settings = {"font.size": 9.5, "hatch.linewidth": 0.6, "svg.fonttype": "none", "svg.hashsalt": "consilium"}
    with matplotlib.rc_context(settings), io.BytesIO() as file:
        figure = Figure(INCHES, dpi=DOTS_PER_INCH, facecolor=theme.page)
        axes_bottom = BOTTOM + LANE * len(lanes)
        axes = figure.add_axes((LEFT, axes_bottom, RIGHT - LEFT, TOP - axes_bottom), facecolor=theme.page)
        _Drawing(plot, theme, axes).draw()
        for index, (name, times) in enumerate(lanes):
            lane = figure.add_axes((LEFT, axes_bottom - LANE * (index + 1), RIGHT - LEFT, LANE), sharex=axes)
            _draw_marker_row(lane, name, times, plot, theme)
        _label_time_axis(figure.axes, plot, theme)
        figure.text(0.02, 0.945, plot.title, size=13.5, weight="bold", color=theme.ink, va="center")
        bar_note = "; each day from lowest to highest, a line through the means" * plot.by_day
        figure.text(0.02, 0.885, plot.when + bar_note, size=9.5, color=theme.soft, va="center")
        if form == "svg":
            figure.savefig(file, format="svg", metadata={"Date": None, "Creator": None})
            return _accessible(file.getvalue(), plot.title, description)
        figure.savefig(
            file, format="png", metadata={"Software": None, "Title": plot.title, "Description": description}
        )
        return file.getvalue()


class _Drawing:
    """Draws the series, target range and gaps on the main axes."""

    def __init__(self, plot: Plot, theme: ColourTheme, axes: Any) -> None:
        self.plot = plot
        self.theme = theme
        self.axes = axes
        self.labels: list[tuple[float, str, str]] = []
        """The labels to the right of the axes: y value, text and colour."""

    def draw(self) -> None:
        """Draw every element of the main axes."""
        self.axes.set_xlim(_time(self.plot.since_ms), _time(self.plot.until_ms))
        self._draw_target()
        for index, series in enumerate(self.plot.series):
            self._draw_series(series, index)
        self._set_y_scale()
        self._draw_gaps()
        self._write_labels()

    def _draw_target(self) -> None:
        if self.plot.target is None:
            return
        low, high = map(float, self.plot.target)
        self.axes.axhspan(low, high, color=self.theme.target, lw=0, zorder=0)
        for bound in (low, high):
            self.axes.axhline(bound, color=self.theme.soft, lw=0.7, ls=(0, (2, 3)), zorder=1)
        first_kind = self.plot.series[0].kind if len(self.plot.series) > 1 else None
        series_label = f"\n{_short_label(first_kind)}" if first_kind else ""
        self.labels.append(
            (fmean((low, high)), f"target{series_label}\n{low:g} to {high:g}", self.theme.soft)
        )

    def _draw_series(self, series: Series, index: int) -> None:
        colour, marker, dash = self.theme.lines[index % 3], MARKERS[index % 3], DASHES[index % 3]
        drawn_series = series
        if self.plot.by_day:
            drawn_series, spans = _days(series, self.plot.zone)
            moments = [_time(time_ms) for time_ms in drawn_series.times_ms]
            self.axes.vlines(
                moments, *zip(*spans, strict=True) if spans else ((), ()), color=colour, lw=2.2, alpha=0.4
            )
        has_dots = len(drawn_series.numbers) <= DOTS_MAX
        for segment in _segments(drawn_series, [*self.plot.gaps_of(series), *self.plot.missing]):
            moments = [_time(time_ms) for time_ms, _ in segment]
            dot = marker if has_dots or len(segment) == 1 else ""
            self.axes.plot(
                moments,
                [number for _, number in segment],
                color=colour,
                ls=dash,
                lw=1.6,
                marker=dot,
                ms=4,
                zorder=3,
            )
        if len(self.plot.series) > 1 and series.kind and drawn_series.numbers:
            self.labels.append((float(drawn_series.numbers[-1]), _short_label(series.kind), colour))

    def _set_y_scale(self) -> None:
        """Set the y axis, and draw readings outside the device's range as arrows at the edge."""
        self.axes.margins(y=0.08)
        self.axes.autoscale_view(scalex=False)
        low, high = self.axes.get_ylim()
        self.axes.set_ylim(low, high)
        for series in self.plot.series:
            for times, edge, arrow in ((series.off_low, low, 7), (series.off_high, high, 6)):
                arrow_y = edge + (high - low) * (0.03 if edge == low else -0.03)
                moments = [_time(time_ms) for time_ms in times]
                self.axes.plot(
                    moments, [arrow_y] * len(moments), ls="", marker=arrow, color=self.theme.ink, ms=6
                )
        self.axes.grid(axis="y", color=self.theme.grid, lw=0.8, zorder=0)
        self.axes.set_axisbelow(True)
        self.axes.tick_params(axis="y", length=0, labelcolor=self.theme.soft, pad=6)
        self.axes.spines[:].set_visible(False)

    def _draw_gaps(self) -> None:
        period_ms = self.plot.until_ms - self.plot.since_ms
        for since_ms, until_ms in self.plot.gaps():
            edges = _time(since_ms), _time(until_ms)
            self.axes.axvspan(
                *edges, facecolor="none", edgecolor=self.theme.hatch, hatch="////", lw=0, zorder=1
            )
            if until_ms - since_ms > NAMED_GAP_SHARE * period_ms:
                self.axes.text(
                    _time((since_ms + until_ms) // 2),
                    0.5,
                    f"no readings\n{length(until_ms - since_ms)}",
                    transform=self.axes.get_xaxis_transform(),
                    ha="center",
                    va="center",
                    color=self.theme.soft,
                    bbox={"facecolor": self.theme.page, "edgecolor": "none", "pad": 3},
                )

    def _write_labels(self) -> None:
        """Place each label to the right of the axes, as close to its y value as possible without overlap."""
        low, high = self.axes.get_ylim()
        min_position = 0.0
        for y_value, text, colour in sorted(self.labels):
            height = LINE * (text.count("\n") + 1)
            position = max((y_value - low) / (high - low), min_position + height / 2)
            self.axes.text(
                1.012,
                position,
                text,
                transform=self.axes.transAxes,
                color=colour,
                size=9,
                va="center",
                linespacing=1.25,
            )
            min_position = position + height / 2


def _short_label(measurement_type: MeasurementType) -> str:
    return measurement_type.title.split()[0].lower()


def _draw_marker_row(axes: Any, name: str, times_ms: Sequence[int], plot: Plot, theme: ColourTheme) -> None:
    """Draw a row of markers below the main axes."""
    axes.set_facecolor(theme.page)
    axes.vlines([_time(time_ms) for time_ms in times_ms], 0.25, 0.75, color=theme.ink, lw=1.2)
    axes.set_ylim(0, 1)
    axes.set_yticks([])
    axes.spines[:].set_visible(False)
    axes.spines["top"].set(visible=True, color=theme.grid)
    axes.text(1.012, 0.5, name, transform=axes.transAxes, color=theme.ink, size=9, va="center")


def _label_time_axis(all_axes: Sequence[Any], plot: Plot, theme: ColourTheme) -> None:
    """Label the lowest axis with the patient's local times."""
    ticks = _ticks(plot)
    for axes in all_axes:
        axes.tick_params(axis="x", length=0, labelbottom=axes is all_axes[-1], labelcolor=theme.soft, pad=9)
    all_axes[-1].set_xticks([moment for moment, _ in ticks], [label for _, label in ticks])


def _ticks(plot: Plot) -> list[tuple[datetime, str]]:
    """Return labelled ticks at round times or dates, as many as fit."""
    start, end = (_time(time_ms).astimezone(plot.zone) for time_ms in (plot.since_ms, plot.until_ms))
    midnight = datetime(start.year, start.month, start.day)
    length_ms = plot.until_ms - plot.since_ms
    if length_ms > MONTHLY_MS:
        months = (end.year - start.year) * 12 + end.month - start.month
        step = next(
            month_step
            for month_step in (1, 2, 3, 6, 12, 60)
            if months <= TICKS_MAX * month_step or month_step == 60
        )
        month_indices = range(start.year * 12 + start.month - 1, end.year * 12 + end.month, step)
        local_times = [datetime(month_index // 12, month_index % 12 + 1, 1) for month_index in month_indices]
    else:
        steps = (unit * multiple for unit, multiples in STEPS.items() for multiple in multiples)
        step = next(step_s for step_s in steps if length_ms <= TICKS_MAX * step_s * 1000)
        first_step = (start.replace(tzinfo=None) - midnight) // timedelta(seconds=step)
        local_times = [
            midnight + timedelta(seconds=step * (first_step + index)) for index in range(TICKS_MAX + 2)
        ]
    moments = [(local_time.replace(tzinfo=plot.zone), local_time) for local_time in local_times]
    return [
        (moment, _tick_label(local_time, length_ms))
        for moment, local_time in moments
        if start <= moment <= end
    ]


def _tick_label(moment: datetime, length_ms: int) -> str:
    """Format a tick label with the precision that suits the plot's length."""
    if length_ms <= 26 * HOUR_MS or moment.hour or moment.minute:
        return f"{moment:%H:%M:%S}" if moment.second or length_ms < HOUR_MS // 6 else f"{moment:%H:%M}"
    if length_ms > MONTHLY_MS:
        return f"{moment:%b %Y}" if moment.month == 1 else f"{moment:%b}"
    return f"{moment.day} {moment:%b}"


def _time(time_ms: float) -> datetime:
    return datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=time_ms)


def _days(series: Series, zone: tzinfo) -> tuple[Series, list[tuple[float, float]]]:
    """Return the daily means, placed at noon, and each day's minimum and maximum."""
    daily_stats = []
    pairs = zip(series.times_ms, series.numbers, strict=True)
    for day, readings in groupby(pairs, key=lambda pair: day_of(pair[0], zone)):
        numbers = [number for _, number in readings]
        noon = datetime(day.year, day.month, day.day, 12, tzinfo=zone)
        daily_stats.append(
            (int(noon.timestamp() * 1000), sum(numbers) / len(numbers), (min(numbers), max(numbers)))
        )
    means = replace(
        series,
        times_ms=[noon_ms for noon_ms, _, _ in daily_stats],
        numbers=[Decimal(mean) for _, mean, _ in daily_stats],
    )
    return means, [(float(low), float(high)) for _, _, (low, high) in daily_stats]


def _segments(series: Series, gaps: Sequence[tuple[int, int]]) -> Iterator[list[tuple[int, float]]]:
    """Split a series at its gaps and downsample each segment."""
    segment: list[tuple[int, float]] = []
    remaining_gaps = deque(sorted(gaps))
    for time_ms, number in zip(series.times_ms, series.numbers, strict=True):
        midpoint_ms = (segment[-1][0] + time_ms) / 2 if segment else 0
        while remaining_gaps and remaining_gaps[0][1] < midpoint_ms:
            remaining_gaps.popleft()
        if segment and remaining_gaps and remaining_gaps[0][0] < midpoint_ms:
            yield _downsample(segment)
            segment = []
        segment.append((time_ms, float(number)))
    if segment:
        yield _downsample(segment)


def _downsample(points: list[tuple[int, float]]) -> list[tuple[int, float]]:
    """Downsample by keeping the minimum and maximum of each group of points, in time order."""
    bucket_size = 2 * -(-len(points) // POINTS_DRAWN_MAX)
    if bucket_size <= 2:
        return points
    sampled_points = []
    for start in range(0, len(points), bucket_size):
        bucket = points[start : start + bucket_size]
        sampled_points += sorted(
            {min(bucket, key=lambda point: point[1]), max(bucket, key=lambda point: point[1])}
        )
    return sampled_points


def _accessible(svg: bytes, title: str, description: str) -> bytes:
    """Add a title and description to an SVG for screen readers."""
    head, opening, rest = svg.partition(b"<svg ")
    attributes, _, content = rest.partition(b">")
    labels = f"<title>{escape(title)}</title><desc>{escape(description)}</desc>".encode()
    return head + opening + b'role="img" ' + attributes + b">" + labels + content
