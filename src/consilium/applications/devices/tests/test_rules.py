"""Rules say what people mean by them, or are refused."""

from __future__ import annotations

from decimal import Decimal

import pytest
from msgspec.structs import replace

from consilium.applications.devices.model.alert_rules import MissingDataRule, ThresholdRule, read_rules
from consilium.applications.devices.model.measurements import GLUCOSE, OXYGEN, SYSTOLIC
from consilium.applications.devices.model.readings import Reading
from consilium.applications.devices.tests.home import HOUR_MS, reading
from consilium.ledger.errors import Refused


def rule(text: str) -> ThresholdRule:
    (found,) = read_rules([text])
    assert isinstance(found, ThresholdRule)
    return found


def test_a_sentence_is_parsed_into_a_threshold_rule() -> None:
    found = rule("Oxygen saturation  below 90 % in three readings in a row.")
    assert (found.kind, found.is_below, found.number, found.row) == (OXYGEN, True, Decimal(90), 3)
    assert rule("SpO2 under 90").kind is OXYGEN
    assert rule("blood sugar above 13,9 mmol/L in 2 readings").unit == "mmol/L"


def test_one_sentence_may_have_two_rules() -> None:
    found = read_rules(["systolic above 180 mmHg or diastolic above 120", "no reading for 24 hours"])
    assert len(found) == 3
    assert found[2] == MissingDataRule("no reading for 24 hours", None, 24 * HOUR_MS)
    (silence,) = read_rules(["no blood glucose for two days"])
    assert silence == MissingDataRule("no blood glucose for two days", GLUCOSE, 48 * HOUR_MS)
    (silence,) = read_rules(["no blood pressure for 2 days"])
    assert silence == MissingDataRule("no blood pressure for 2 days", SYSTOLIC, 48 * HOUR_MS)


def test_a_reading_is_converted_to_the_rules_unit_before_comparison() -> None:
    low = rule("blood glucose below 54 mg/dL")
    assert low.is_met(reading(1, 0, Decimal("3.0"), unit="mmol/L")) is False
    assert low.is_met(reading(1, 0, Decimal("2.9"), unit="mmol/L")) is True
    assert low.is_met(reading(1, 0, 53)) is True
    assert low.is_met(reading(1, 0, 54)) is False
    assert rule("blood glucose at most 54 mg/dL").is_met(reading(1, 0, 54)) is True
    assert low.is_met(reading(1, 0, 120, kind=SYSTOLIC)) is None


def test_a_reading_below_the_sensor_range_meets_a_low_threshold() -> None:
    low, high = rule("blood glucose below 54 mg/dL"), rule("blood glucose above 250 mg/dL")
    off = _without_number("<")
    assert (low.is_met(off), high.is_met(off)) == (True, False)
    assert low.is_met(_without_number("")) is None


def _without_number(bound: str) -> Reading:
    one = reading(1, 0)
    return replace(one, values=(replace(one.values[0], number=None, bound=bound),))


@pytest.mark.parametrize(
    "text",
    [
        "call me when she feels bad",
        "mood below 3",
        "blood glucose below 54 kg",
        "blood glucose below 54 mg/dL in zero readings in a row",
        "no reading for ever",
        "blood pressure above 180",
        "blood glucose below 54 mg/dL and pulse above 100",
        "x" * 500,
        "",
    ],
)
def test_a_partly_understood_rule_is_rejected(text: str) -> None:
    with pytest.raises(Refused, match=r"devices\.bad_rule"):
        read_rules([text])
