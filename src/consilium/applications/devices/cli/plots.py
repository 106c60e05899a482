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
        raise NO_PLOTS("pip install 'consilium[plots]'") from None
    look, words = DARK if dark else LIGHT, describe_plot(plot)
    lanes = [(name, times) for name, times in (("late", plot.late), ("corrected", plot.corrected)) if times]
    settings = {"font.size": 9.5, "hatch.linewidth": 0.6, "svg.fonttype": "none", "svg.hashsalt": "consilium"}
    with matplotlib.rc_context(settings), io.BytesIO() as file:
        figure = Figure(INCHES, dpi=DOTS_PER_INCH, facecolor=look.page)
        floor = BOTTOM + LANE * len(lanes)
        axes = figure.add_axes((LEFT, floor, RIGHT - LEFT, TOP - floor), facecolor=look.page)
        _Drawing(plot, look, axes).draw()
        for place, (name, times) in enumerate(lanes):
            lane = figure.add_axes((LEFT, floor - LANE * (place + 1), RIGHT - LEFT, LANE), sharex=axes)
            _lane(lane, name, times, plot, look)
        _time_axis(figure.axes, plot, look)
        figure.text(0.02, 0.945, plot.title, size=13.5, weight="bold", color=look.ink, va="center")
        bars = "; each day from lowest to highest, a line through the means" * plot.by_day
        figure.text(0.02, 0.885, plot.when + bars, size=9.5, color=look.soft, va="center")
        if form == "svg":
            figure.savefig(file, format="svg", metadata={"Date": None, "Creator": None})
            return _accessible(file.getvalue(), plot.title, words)
        figure.savefig(
            file, format="png", metadata={"Software": None, "Title": plot.title, "Description": words}
        )
        return file.getvalue()


class _Drawing:
    """Draws the series, target range and gaps on the main axes."""

    def __init__(self, plot: Plot, look: ColourTheme, axes: Any) -> None:
        self.plot = plot
        self.look = look
        self.axes = axes
        self.labels: list[tuple[float, str, str]] = []
        """The labels to the right of the axes: y value, text and colour."""

    def draw(self) -> None:
        """Draw every element of the main axes."""
        self.axes.set_xlim(_time(self.plot.since_ms), _time(self.plot.until_ms))
        self._target()
        for place, one in enumerate(self.plot.series):
            self._series(one, place)
        self._scale()
        self._gaps()
        self._write_labels()

    def _target(self) -> None:
        if self.plot.target is None:
            return
        low, high = map(float, self.plot.target)
        self.axes.axhspan(low, high, color=self.look.target, lw=0, zorder=0)
        for end in (low, high):
            self.axes.axhline(end, color=self.look.soft, lw=0.7, ls=(0, (2, 3)), zorder=1)
        first = self.plot.series[0].kind if len(self.plot.series) > 1 else None
        whose = f"\n{_short(first)}" if first else ""
        self.labels.append((fmean((low, high)), f"target{whose}\n{low:g} to {high:g}", self.look.soft))

    def _series(self, one: Series, place: int) -> None:
        colour, marker, dash = self.look.lines[place % 3], MARKERS[place % 3], DASHES[place % 3]
        drawn = one
        if self.plot.by_day:
            drawn, spans = _days(one, self.plot.zone)
            moments = [_time(time_ms) for time_ms in drawn.times_ms]
            self.axes.vlines(
                moments, *zip(*spans, strict=True) if spans else ((), ()), color=colour, lw=2.2, alpha=0.4
            )
        has_dots = len(drawn.numbers) <= DOTS_MAX
        for part in _unbroken(drawn, [*self.plot.gaps_of(one), *self.plot.missing]):
            moments = [_time(time_ms) for time_ms, _ in part]
            dot = marker if has_dots or len(part) == 1 else ""
            self.axes.plot(
                moments,
                [number for _, number in part],
                color=colour,
                ls=dash,
                lw=1.6,
                marker=dot,
                ms=4,
                zorder=3,
            )
        if len(self.plot.series) > 1 and one.kind and drawn.numbers:
            self.labels.append((float(drawn.numbers[-1]), _short(one.kind), colour))

    def _scale(self) -> None:
        """Set the y axis, and draw readings outside the device's range as arrows at the edge."""
        self.axes.margins(y=0.08)
        self.axes.autoscale_view(scalex=False)
        low, high = self.axes.get_ylim()
        self.axes.set_ylim(low, high)
        for one in self.plot.series:
            for times, edge, arrow in ((one.off_low, low, 7), (one.off_high, high, 6)):
                inside = edge + (high - low) * (0.03 if edge == low else -0.03)
                moments = [_time(time_ms) for time_ms in times]
                self.axes.plot(
                    moments, [inside] * len(moments), ls="", marker=arrow, color=self.look.ink, ms=6
                )
        self.axes.grid(axis="y", color=self.look.grid, lw=0.8, zorder=0)
        self.axes.set_axisbelow(True)
        self.axes.tick_params(axis="y", length=0, labelcolor=self.look.soft, pad=6)
        self.axes.spines[:].set_visible(False)

    def _gaps(self) -> None:
        whole = self.plot.until_ms - self.plot.since_ms
        for since, until in self.plot.gaps():
            edges = _time(since), _time(until)
            self.axes.axvspan(
                *edges, facecolor="none", edgecolor=self.look.hatch, hatch="////", lw=0, zorder=1
            )
            if until - since > NAMED_GAP_SHARE * whole:
                self.axes.text(
                    _time((since + until) // 2),
                    0.5,
                    f"no readings\n{length(until - since)}",
                    transform=self.axes.get_xaxis_transform(),
                    ha="center",
                    va="center",
                    color=self.look.soft,
                    bbox={"facecolor": self.look.page, "edgecolor": "none", "pad": 3},
                )

    def _write_labels(self) -> None:
        """Place each label to the right of the axes, as close to its y value as possible without overlap."""
        low, high = self.axes.get_ylim()
        floor = 0.0
        for level, text, colour in sorted(self.labels):
            height = LINE * (text.count("\n") + 1)
            place = max((level - low) / (high - low), floor + height / 2)
            self.axes.text(
                1.012,
                place,
                text,
                transform=self.axes.transAxes,
                color=colour,
                size=9,
                va="center",
                linespacing=1.25,
            )
            floor = place + height / 2


def _short(kind: MeasurementType) -> str:
    return kind.title.split()[0].lower()


def _lane(axes: Any, name: str, times_ms: Sequence[int], plot: Plot, look: ColourTheme) -> None:
    """Draw a row of markers below the main axes."""
    axes.set_facecolor(look.page)
    axes.vlines([_time(time_ms) for time_ms in times_ms], 0.25, 0.75, color=look.ink, lw=1.2)
    axes.set_ylim(0, 1)
    axes.set_yticks([])
    axes.spines[:].set_visible(False)
    axes.spines["top"].set(visible=True, color=look.grid)
    axes.text(1.012, 0.5, name, transform=axes.transAxes, color=look.ink, size=9, va="center")


def _time_axis(every: Sequence[Any], plot: Plot, look: ColourTheme) -> None:
    """Label the lowest axis with the patient's local times."""
    ticks = _ticks(plot)
    for axes in every:
        axes.tick_params(axis="x", length=0, labelbottom=axes is every[-1], labelcolor=look.soft, pad=9)
    every[-1].set_xticks([moment for moment, _ in ticks], [said for _, said in ticks])


def _ticks(plot: Plot) -> list[tuple[datetime, str]]:
    """Return labelled ticks at round times or dates, as many as fit."""
    first, last = (_time(one).astimezone(plot.zone) for one in (plot.since_ms, plot.until_ms))
    midnight = datetime(first.year, first.month, first.day)
    length_ms = plot.until_ms - plot.since_ms
    if length_ms > MONTHLY_MS:
        months = (last.year - first.year) * 12 + last.month - first.month
        step = next(one for one in (1, 2, 3, 6, 12, 60) if months <= TICKS_MAX * one or one == 60)
        numbers = range(first.year * 12 + first.month - 1, last.year * 12 + last.month, step)
        found = [datetime(one // 12, one % 12 + 1, 1) for one in numbers]
    else:
        steps = (unit * many for unit, some in STEPS.items() for many in some)
        step = next(one for one in steps if length_ms <= TICKS_MAX * one * 1000)
        begun = (first.replace(tzinfo=None) - midnight) // timedelta(seconds=step)
        found = [midnight + timedelta(seconds=step * (begun + one)) for one in range(TICKS_MAX + 2)]
    moments = [(one.replace(tzinfo=plot.zone), one) for one in found]
    return [(moment, _tick_label(one, length_ms)) for moment, one in moments if first <= moment <= last]


def _tick_label(moment: datetime, length_ms: int) -> str:
    """Format a tick label with the precision that suits the plot's length."""
    if length_ms <= 26 * HOUR_MS or moment.hour or moment.minute:
        return f"{moment:%H:%M:%S}" if moment.second or length_ms < HOUR_MS // 6 else f"{moment:%H:%M}"
    if length_ms > MONTHLY_MS:
        return f"{moment:%b %Y}" if moment.month == 1 else f"{moment:%b}"
    return f"{moment.day} {moment:%b}"


def _time(time_ms: float) -> datetime:
    return datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=time_ms)


def _days(one: Series, zone: tzinfo) -> tuple[Series, list[tuple[float, float]]]:
    """Return the daily means, placed at noon, and each day's minimum and maximum."""
    found = []
    pairs = zip(one.times_ms, one.numbers, strict=True)
    for day, readings in groupby(pairs, key=lambda pair: day_of(pair[0], zone)):
        numbers = [number for _, number in readings]
        noon = datetime(day.year, day.month, day.day, 12, tzinfo=zone)
        found.append(
            (int(noon.timestamp() * 1000), sum(numbers) / len(numbers), (min(numbers), max(numbers)))
        )
    means = replace(
        one, times_ms=[day for day, _, _ in found], numbers=[Decimal(mean) for _, mean, _ in found]
    )
    return means, [(float(low), float(high)) for _, _, (low, high) in found]


def _unbroken(one: Series, missing: Sequence[tuple[int, int]]) -> Iterator[list[tuple[int, float]]]:
    """Split a series at its gaps and downsample each segment."""
    part: list[tuple[int, float]] = []
    waiting = deque(sorted(missing))
    for time_ms, number in zip(one.times_ms, one.numbers, strict=True):
        middle = (part[-1][0] + time_ms) / 2 if part else 0
        while waiting and waiting[0][1] < middle:
            waiting.popleft()
        if part and waiting and waiting[0][0] < middle:
            yield _downsample(part)
            part = []
        part.append((time_ms, float(number)))
    if part:
        yield _downsample(part)


def _downsample(part: list[tuple[int, float]]) -> list[tuple[int, float]]:
    """Downsample by keeping the minimum and maximum of each group of points, in time order."""
    width = 2 * -(-len(part) // POINTS_DRAWN_MAX)
    if width <= 2:
        return part
    found = []
    for start in range(0, len(part), width):
        some = part[start : start + width]
        found += sorted({min(some, key=lambda one: one[1]), max(some, key=lambda one: one[1])})
    return found


def _accessible(raw: bytes, title: str, words: str) -> bytes:
    """Add a title and description to an SVG for screen readers."""
    head, opening, rest = raw.partition(b"<svg ")
    attributes, _, content = rest.partition(b">")
    said = f"<title>{escape(title)}</title><desc>{escape(words)}</desc>".encode()
    return head + opening + b'role="img" ' + attributes + b">" + said + content
