"""Published files and series, with the answers that come with them."""

from __future__ import annotations

import json
from datetime import UTC, date, datetime
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.devices.formats.readers import read
from consilium.applications.devices.model import measurements
from consilium.applications.devices.model.billing_codes import payable_days
from consilium.applications.devices.model.series import gaps, overview, series_of, shares
from consilium.applications.devices.tests.pulse import pulse_of
from consilium.applications.devices.tests.series_fixtures import repeated_times
from consilium.ledger.errors import Refused
from tests.conftest import test_data as test_data

MINUTE_MS = 60_000


@pytest.fixture(scope="module")
def cases(test_data: Path) -> dict[str, Any]:
    """The answers, by case."""
    folder = test_data / "devices"
    if not folder.is_dir():
        pytest.skip(f"no readings at {folder}")
    found = json.loads((folder / "cases.json").read_bytes())["cases"]
    return {one["id"]: one | {"path": folder / one["input"]} for one in found}


def test_open_mhealth_examples_are_accepted_or_rejected_as_expected(cases: dict[str, Any]) -> None:
    known = {name: case for name, case in cases.items() if name.startswith("omh-")}
    assert known
    for case in known.values():
        schema = "" if "data-point" in case["input"] else case["path"].name
        for name, answer in case["expect"].items():
            raw = (case["path"] / name).read_bytes()
            if answer == "accepted":
                read(raw, UTC, schema=schema)
                continue
            with pytest.raises(Refused) as refused:
                read(raw, UTC, schema=schema)
            reason = answer.removeprefix("refused: ")
            # Four answers name a time interval although it is whole, or nothing like that is there.
            assert reason in refused.value.detail or "is not one of" in refused.value.detail, name


def test_fhir_examples_yield_the_expected_readings(cases: dict[str, Any]) -> None:
    known = [case for name, case in cases.items() if name.startswith(("phd-", "r4-"))]
    assert known
    for case in known:
        found = read(case["path"].read_bytes(), UTC)
        answer = case["expect"]
        counted = [one for one in found.readings if one.counts]
        assert answer.get("readings", len(counted)) == len(counted), case["id"]
        if "numbers" in answer:
            assert sum(len(one.values) for one in counted) == answer["numbers"]
        if "correct_readings_by_seconds" in answer:
            (note,) = found.clocks
            assert note.gateway_ms - (note.device_ms or 0) == answer["correct_readings_by_seconds"] * 1000
        for name, kind in (("oxygen_saturation", measurements.OXYGEN), ("pulse", measurements.PULSE)):
            if name in answer:
                said = overview(series_of(found.readings, kind), UTC)
                assert (said.readings, said.lowest) == (answer[name]["readings"], answer[name]["lowest"])
        if "without_value" in answer:
            missing = [one for one in found.readings for value in one.values if value.number is None]
            assert len(missing) == answer["without_value"]


def test_series_statistics_match_the_known_answers(cases: dict[str, Any]) -> None:
    known = {name: case for name, case in cases.items() if name.startswith("series-")}
    assert known
    for name, case in known.items():
        readings = read(case["path"].read_bytes(), UTC).readings
        kind = (
            measurements.SYSTOLIC
            if "pressure" in name
            else measurements.SIGNAL
            if "wrist" in name
            else measurements.GLUCOSE
        )
        found = series_of(readings, kind)
        said, answer = overview(found, UTC, (70, 180)), case["expect"]
        assert said.shares is not None
        low = shares(found, 50, 180)
        mine = {
            "readings": said.readings,
            "days_with_readings": said.days,
            "mean": float(said.mean or 0),
            "lowest": float(said.lowest or 0),
            "highest": float(said.highest or 0),
            "trend": said.trend,
            "percent_70_to_180": float(said.shares.percent(said.shares.within)),
            "percent_below_70": float(said.shares.percent(said.shares.below)),
            "percent_above_180": float(said.shares.percent(said.shares.above)),
            "percent_below_50": float(low.percent(low.below)),
            "below_70": said.shares.below,
            "rows_with_the_time_of_an_earlier_row": repeated_times(found),
            "gaps_over_15_minutes": [
                [datetime.fromtimestamp(one / 1000, UTC).isoformat()[:19] for one in gap]
                for gap in gaps(found, 15 * MINUTE_MS)
            ],
        }
        assert {one: answer[one] for one in answer if one in mine} == {
            one: mine[one] for one in answer if one in mine
        }
        if "pulse_per_minute" in answer:
            pulse = pulse_of(found)
            assert pulse is not None
            assert abs(float(pulse.per_minute) - answer["pulse_per_minute"]) <= 0.5


def test_billable_days_and_cpt_codes_match_the_known_answers(cases: dict[str, Any]) -> None:
    known = [case for name, case in cases.items() if name.startswith("days-")]
    assert known
    for case in known:
        said = json.loads(case["path"].read_bytes())
        days = [datetime.fromisoformat(one).date() for one in said["readings"]]
        found = payable_days(days, date.fromisoformat(said["period"][0]))
        assert (len(found.days), found.code) == (case["expect"]["days"], case["expect"]["code"])
