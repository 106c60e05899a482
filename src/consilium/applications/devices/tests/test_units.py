"""A number keeps its meaning in another unit, and a unit that does not fit is no guess."""

from __future__ import annotations

from decimal import Decimal
from itertools import permutations

import pytest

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
def test_unit_conversions_match_the_values_in_clinical_guidelines(
    scale: units.Scale, number: str, unit: str, told: str, wanted: str
) -> None:
    assert str(scale.convert(Decimal(number), unit, wanted)) == told


SIZES = {
    "mg/dL": "1",
    "mmol/L": "18.0156",
    "g/L": "100",
    "mm[Hg]": "133.322",
    "kPa": "1000",
    "kg": "1",
    "g": "0.001",
    "[lb_av]": "0.45359237",
    "[oz_av]": "0.028349523125",
    "[stone_av]": "6.35029318",
    "cm": "1",
    "m": "100",
    "mm": "0.1",
    "[in_i]": "2.54",
    "[ft_i]": "30.48",
    "%": "0.01",
    "1": "1",
    "{steps}": "1",
    "{INR}": "1",
    "L/min": "1",
    "L/s": "60",
    "cL/s": "0.6",
    "L": "1",
    "mL": "0.001",
}


def test_the_shared_conversions_agree_with_the_definitions_of_the_units():
    for scale in [kind.scale for kind in KINDS if kind is not measurements.TEMPERATURE]:
        for unit, wanted in permutations(scale.units, 2):
            places = Decimal(1).scaleb(-scale.units[wanted])
            for number in map(Decimal, ("0", "3.9", "54", "97.3", "180")):
                exact = number * Decimal(SIZES[unit]) / Decimal(SIZES[wanted])
                assert scale.convert(number, unit, wanted) == exact.quantize(places), (number, unit, wanted)


@pytest.mark.parametrize(
    "system", ["http://loinc.org", "https://LOINC.org/", "urn:oid:2.16.840.1.113883.6.1", "LN"]
)
def test_a_measurement_is_recognised_under_any_name_of_its_code_system(system):
    assert kind_of((f"{system}|2339-0",)) is measurements.GLUCOSE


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
def test_unit_spellings_are_normalised_to_ucum(written: str, code: str) -> None:
    assert units.ucum(written) == code


@pytest.mark.parametrize(
    ("unit", "said"),
    [("kg", "'kg' is not a unit for blood glucose"), ("", "it has no unit for blood glucose")],
)
def test_an_unsuitable_unit_is_rejected_and_named_in_the_error(unit: str, said: str) -> None:
    with pytest.raises(Refused, match=said) as refused:
        measured(measurements.GLUCOSE.names("mg/dL"), Decimal(95), unit, where="the meter")
    assert refused.value.code == "devices.wrong_unit"


def test_no_code_belongs_to_two_measurement_types() -> None:
    codes = [one for kind in KINDS for one in (*kind.loinc, *kind.ieee)]
    assert len(codes) == len(set(codes))


def test_a_glucose_control_solution_is_not_blood_glucose() -> None:
    assert kind_of((f"{measurements.IEEE}|160184",)) is measurements.GLUCOSE
    assert kind_of((f"{measurements.IEEE}|160208",)) is None
