"""A number keeps its meaning in another unit, and a unit that does not fit is no guess."""

from __future__ import annotations

from decimal import Decimal

import pytest
from hypothesis import given, strategies as st

from consilium.applications.devices.model import measurements, units
from consilium.applications.devices.model.measurements import KINDS, kind_of, measured
from consilium.ledger.errors import Refused


@pytest.mark.parametrize(
    ("scale", "number", "unit", "told", "wanted"),
    [
        (units.GLUCOSE, "10.0", "mmol/L", "180", "mg/dL"),
        (units.GLUCOSE, "3.9", "mmol/L", "70", "mg/dL"),
        (units.GLUCOSE, "54", "mg/dL", "3.0", "mmol/L"),
        (units.GLUCOSE, "1.1", "g/L", "110", "mg/dL"),
        (units.FLOW, "8.2", "L/s", "492", "L/min"),
        (units.PRESSURE, "16", "kPa", "120", "mm[Hg]"),
        (units.TEMPERATURE, "98.6", "[degF]", "37.0", "Cel"),
        (units.TEMPERATURE, "-40", "Cel", "-40.0", "[degF]"),
        (units.WEIGHT, "160", "[lb_av]", "72.6", "kg"),
        (units.LENGTH, "5.75", "[ft_i]", "175", "cm"),
    ],
)
def test_a_number_in_another_unit_is_what_guidelines_say(
    scale: units.Scale, number: str, unit: str, told: str, wanted: str
) -> None:
    assert str(scale.told(Decimal(number), unit, wanted)) == told


@given(st.sampled_from(KINDS), st.decimals(0, 1000, places=3), st.data())
def test_there_and_back_nothing_is_lost(
    kind: measurements.MeasurementType, number: Decimal, data: st.DataObject
) -> None:
    one, other = (data.draw(st.sampled_from(list(kind.scale.units))) for _ in range(2))
    there = kind.scale.exactly(number, one, other)
    source, target = kind.scale.units[one], kind.scale.units[other]
    assert (there * target.factor + target.offset - source.offset) / source.factor == number


@pytest.mark.parametrize(
    ("written", "code"),
    [
        ("{beat}/min}", "/min"),
        ("beats/minute", "/min"),
        ("mm Hg", "mm[Hg]"),
        ("MGDL", "mg/dL"),
        ("°F", "[degF]"),
        ("262688", "%"),
        ("265201", "cL/s"),
        ("{steps}/d", "{steps}"),
        ("furlong", "furlong"),
    ],
)
def test_a_unit_is_known_however_it_is_written(written: str, code: str) -> None:
    assert units.ucum(written) == code


@pytest.mark.parametrize(
    ("unit", "said"),
    [("kg", "'kg' is not a unit for blood glucose"), ("", "it has no unit for blood glucose")],
)
def test_a_unit_that_does_not_fit_is_refused_by_name(unit: str, said: str) -> None:
    with pytest.raises(Refused, match=said) as refused:
        measured(measurements.GLUCOSE.names("mg/dL"), Decimal(95), unit, where="the meter")
    assert refused.value.code == "devices.wrong_unit"


def test_no_code_means_two_things() -> None:
    codes = [one for kind in KINDS for one in (*kind.loinc, *kind.ieee)]
    assert len(codes) == len(set(codes))


def test_a_test_solution_in_a_glucose_meter_is_no_blood() -> None:
    assert kind_of((f"{measurements.IEEE}|160184",)) is measurements.GLUCOSE
    assert kind_of((f"{measurements.IEEE}|160208",)) is None
