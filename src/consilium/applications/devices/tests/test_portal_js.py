"""The portal reads a day from the chart as it was written there."""

from __future__ import annotations

import json
from collections.abc import Callable
from datetime import date
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from consilium.applications.devices.database.days import Gap, ReadingFlag, StoredReading
from consilium.applications.devices.model.measurements import DIASTOLIC, SYSTOLIC
from consilium.applications.devices.model.readings import Value
from consilium.applications.devices.tests.home import DAY_MS, MINUTE_MS, reading
from consilium.applications.devices.workflows import daily_record
from consilium.applications.devices.workflows.daily_record import DayContent
from consilium.testkit.contracts import some
from tests.web.conftest import (
    node_program as node_program,
    run_node as run_node,
    web_packages as web_packages,
)

BERLIN = ZoneInfo("Europe/Berlin")
MIDNIGHT_MS = 1_774_738_800_000  # 2026-03-29, when clocks go forward at two
NAMES = {1: ("urn:serial|D1",)}
NO_FLAGS = ReadingFlag(0)


def kept(
    number: int, minutes: int, value: object, mark: ReadingFlag = NO_FLAGS, **more: Any
) -> StoredReading:
    taken_ms = MIDNIGHT_MS + minutes * MINUTE_MS
    return StoredReading(
        1, 1, number, taken_ms, mark, 0, 1, reading(number, taken_ms, value, device="urn:serial|D1", **more)
    )


@pytest.fixture
def day_of(run_node: Callable[..., str], web_packages: None) -> Callable[..., Any]:
    script = str(Path(__file__).with_name("portal.mjs"))

    def read(*day: StoredReading, gaps: tuple[Gap, ...] = (), browser: str = "Europe/Berlin") -> Any:
        content = DayContent(date(2026, 3, 29), MIDNIGHT_MS, MIDNIGHT_MS + DAY_MS, day, gaps, (), NAMES)
        raw = daily_record.build_record(content, some("petra"), some("north"), BERLIN, MIDNIGHT_MS + DAY_MS)
        return json.loads(run_node(script, browser, given=raw.decode()))

    return read


def test_the_portal_plots_a_day_with_a_gap_and_a_daylight_saving_change(day_of: Callable[..., Any]) -> None:
    day = [kept(number, 5 * number, 90 + number % 7) for number in range(288) if not 100 < number < 110]
    gap = Gap(1, 1, 101, 109, MIDNIGHT_MS + 500 * MINUTE_MS, MIDNIGHT_MS + 550 * MINUTE_MS)
    found = day_of(*day, gaps=(gap,))
    (one,) = found["measured"]
    assert [(point["ms"], point["value"]) for point in one["series"][0]["points"]] == [
        (each.moment_ms, int(each.reading.values[0].number or 0)) for each in day
    ]
    assert (found["date"], one["unit"], one["target"]) == ("2026-03-29", "mg/dL", [70, 180])
    assert one["gaps"] == [[gap.since_ms, gap.until_ms]]
    assert found["clocks"][0][23:25] == ["01:55", "03:00"]
    assert any("Missing" in line for line in found["told"])
    elsewhere = day_of(*day, gaps=(gap,), browser="Asia/Tokyo")
    assert (elsewhere["clocks"][0][0], elsewhere["clocks"][0][-1]) == ("00:00", "00:55")


def test_both_pressures_share_a_plot_and_late_readings_are_marked(day_of: Callable[..., Any]) -> None:
    def pressure(number: int, high: int, low: int, mark: ReadingFlag) -> StoredReading:
        one = kept(number, 60 * number, high, mark, kind=SYSTOLIC)
        lower = Value(kind=DIASTOLIC.names("mm[Hg]"), number=low, unit="mm[Hg]")  # type: ignore[arg-type]
        return one._replace(
            reading=type(one.reading)(
                **{
                    name: getattr(one.reading, name)
                    for name in one.reading.__struct_fields__
                    if name != "values"
                },
                values=(*one.reading.values, lower),
            )
        )

    found = day_of(pressure(1, 141, 90, ReadingFlag(0)), pressure(9, 130, 82, ReadingFlag.LATE))
    (one,) = found["measured"]
    assert [[point["value"] for point in series["points"]] for series in one["series"]] == [
        [141, 130],
        [90, 82],
    ]
    assert [point["isLate"] for point in one["series"][0]["points"]] == [False, True]


def test_a_conflicting_value_is_not_plotted(day_of: Callable[..., Any]) -> None:
    found = day_of(kept(1, 60, 95), kept(1, 60, 300, ReadingFlag.CONTRADICTS), kept(2, 65, 96))
    assert [point["value"] for point in found["measured"][0]["series"][0]["points"]] == [95, 96]
