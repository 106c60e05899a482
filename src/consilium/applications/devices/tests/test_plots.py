"""A picture shows gaps as gaps, and its words say the same."""

from __future__ import annotations

import builtins
import struct
from collections.abc import Iterator
from typing import Any
from xml.etree import ElementTree
from zoneinfo import ZoneInfo

import pytest

from consilium.applications.devices.cli.plot_descriptions import Plot, describe_plot
from consilium.applications.devices.cli.plots import DARK, LIGHT, draw
from consilium.applications.devices.model import measurements
from consilium.applications.devices.model.series import Series
from consilium.applications.devices.tests.series_fixtures import DAY_MS, MINUTE_MS, series
from consilium.ledger.errors import Refused

START_MS = 1_772_406_000_000  # 2026-03-02T00:00, Berlin
BERLIN = ZoneInfo("Europe/Berlin")
SVG = "{http://www.w3.org/2000/svg}"


def day(*without: int) -> Series:
    """A reading each ten minutes, but for some hours."""
    minutes = [one for one in range(0, 1440, 10) if one // 60 not in without]
    return series(
        [START_MS + one * MINUTE_MS for one in minutes],
        [90 + one / 20 for one in minutes],
        measurements.GLUCOSE,
    )


def plot(*drawn: Series, days: int = 1, **said: Any) -> Plot:
    return Plot(drawn, START_MS, START_MS + days * DAY_MS, BERLIN, **said)


def lines(svg: bytes) -> list[int]:
    """How many points each line of the readings has."""
    paths = ElementTree.fromstring(svg).iter(f"{SVG}path")
    found = [
        one
        for one in paths
        if LIGHT.lines[0] in one.get("style", "") and "fill: none" in one.get("style", "")
    ]
    return [one.get("d", "").count("M") + one.get("d", "").count("L") for one in found]


def test_the_plotted_line_breaks_at_missing_readings() -> None:
    whole, broken = (lines(draw(plot(one), "svg")) for one in (day(), day(9, 10)))
    assert len(whole) == 1
    assert len(broken) == 2


def test_a_known_gap_breaks_the_line() -> None:
    noon = START_MS + 720 * MINUTE_MS
    assert len(lines(draw(plot(day(), missing=[(noon, noon + 10 * MINUTE_MS)]), "svg"))) == 2


def test_days_without_readings_break_the_plotted_line_of_daily_means() -> None:
    minutes = [one for one in range(0, 10 * 1440, 60) if one // 1440 not in (4, 5)]
    found = series([START_MS + one * MINUTE_MS for one in minutes], minutes, measurements.GLUCOSE)
    drawn = lines(draw(plot(found, days=10), "svg"))
    assert [points for points in drawn if points > 1][-2:] == [4, 4]


def test_the_text_description_matches_the_plot_and_is_embedded_in_the_svg() -> None:
    said = describe_plot(
        plot(day(9, 10), target=(70, 140), late=[START_MS], corrected=[START_MS, START_MS + 600_000])
    )
    assert said == (
        "Blood glucose, mg/dL: 2 March 2026 (Europe/Berlin). "
        "132 readings on 1 day, lowest 90, highest 161.5, mean 126.3 mg/dL. "
        "67.4 % lie within 70 to 140, 0 % below, 32.6 % above. "
        "No readings from 08:50 to 11:00 (2 h 10 min). "
        "1 reading arrived late. The time of 2 readings was corrected."
    )
    svg = ElementTree.fromstring(draw(plot(day()), "svg"))
    assert (svg.findtext(f"{SVG}title"), svg.findtext(f"{SVG}desc")) == (
        "Blood glucose, mg/dL",
        describe_plot(plot(day())),
    )


def test_a_day_without_readings_is_a_gap() -> None:
    nothing = series([], [], measurements.GLUCOSE)
    assert "No readings from 00:00 to 00:00 (1 d)." in describe_plot(plot(nothing))
    assert draw(plot(nothing)).startswith(b"\x89PNG")


@pytest.mark.parametrize("dark", [False, True])
def test_a_png_has_the_expected_size_and_an_embedded_description(dark: bool) -> None:
    pressures = [
        series([START_MS, START_MS + DAY_MS], [one, one + 5], kind)
        for one, kind in ((120, measurements.SYSTOLIC), (80, measurements.DIASTOLIC))
    ]
    png = draw(plot(*pressures, days=30, target=(90, 135)), dark=dark)
    assert struct.unpack(">II", png[16:24]) == (1440, 704)
    assert b"Blood pressure" in png  # its description


@pytest.mark.parametrize("look", [LIGHT, DARK])
def test_theme_colours_meet_the_wcag_contrast_ratio(look: Any) -> None:
    """Contrast as WCAG 2.2 counts it: 4.5 for text, 3 for lines."""

    def brightness(colour: str) -> float:
        parts = [int(colour[place : place + 2], 16) / 255 for place in (1, 3, 5)]
        red, green, blue = (
            one / 12.92 if one <= 0.04045 else ((one + 0.055) / 1.055) ** 2.4 for one in parts
        )
        return 0.2126 * red + 0.7152 * green + 0.0722 * blue

    def contrast(one: str, other: str) -> float:
        low, high = sorted((brightness(one), brightness(other)))
        return (high + 0.05) / (low + 0.05)

    for page in (look.page, look.target):
        assert min(contrast(one, page) for one in (look.ink, look.soft, *look.lines)) >= 4.5


def test_plotting_without_matplotlib_reports_what_to_install(monkeypatch: pytest.MonkeyPatch) -> None:
    known = builtins.__import__

    def without(name: str, *rest: Any) -> Any:
        if name.startswith("matplotlib"):
            raise ImportError(name)
        return known(name, *rest)

    monkeypatch.setattr(builtins, "__import__", without)
    with pytest.raises(Refused, match=r"pip install '\.\[plots\]'") as refused:
        draw(plot(day()))
    assert refused.value.code == "devices.no_plots"


def test_axis_labels_use_the_patients_zone_when_daylight_saving_time_starts() -> None:
    def said(svg: bytes) -> Iterator[str]:
        return (one.text or "" for one in ElementTree.fromstring(svg).iter(f"{SVG}text"))

    forward_ms = 1_774_738_800_000  # 2026-03-29T00:00, Berlin: a day of 23 hours
    found = series([forward_ms, forward_ms + 23 * 60 * MINUTE_MS - 1], [90, 95], measurements.GLUCOSE)
    svg = draw(Plot([found], forward_ms, forward_ms + 23 * 60 * MINUTE_MS, BERLIN), "svg")
    times = [one for one in said(svg) if ":" in one]
    assert times == ["00:00", "03:00", "06:00", "09:00", "12:00", "15:00", "18:00", "21:00", "00:00"]
    assert "29 March 2026 (Europe/Berlin)" in said(svg)
