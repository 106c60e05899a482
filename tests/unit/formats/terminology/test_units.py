from decimal import Decimal

import pytest

from consilium.formats.terminology import Quantity, Truth, convert, ucum, units

YES, NO, UNKNOWN = Truth


@pytest.mark.parametrize(
    ("value", "unit", "to", "analyte", "expected"),
    [
        (176.4, "lbs", "kg", None, 80.0137),
        (98.6, "°F", "Cel", None, 37),
        (37, "C", "[degF]", None, 98.6),
        (120, "mm Hg", "kPa", None, 15.9987),
        (70, "in", "cm", None, 177.8),
        (1, "g/dl", "g/L", None, 10),
        (250, "mcg", "mg", None, 0.25),
        (5, "x10^9/L", "10*3/uL", None, 5),
        (500, "{cells}/uL", "10*9/L", None, 0.5),
        (2, "mIU/L", "u[IU]/mL", None, 2),
        (72, "bpm", "/min", None, 72),
        (60, "mL/min/1.73 m²", "mL/min/{1.73_m2}", None, 60),
        (3, "mmol/l", "MG/DL", "glucose", 54.0468),
        (1, "mg/dL", "µmol/L", "creatinine", 88.4017),
        (5, "mEq/L", "mmol/L", "calcium", 2.5),
        (5, "mEq/L", "mg/dL", "calcium", 10.0195),
        (6.5, "%", "mmol/mol", "hba1c", 47.5412),
        (53, "mmol/mol", "%", "hba1c", 6.9995),
    ],
)
def test_values_convert_between_compatible_units(value, unit, to, analyte, expected):
    assert float(convert(value, unit, to, analyte)) == pytest.approx(expected, abs=0.0001)


@pytest.mark.parametrize(
    ("unit", "to"),
    [
        ("mmol/L", "mg/dL"),
        ("meq/L", "mmol/L"),
        ("%", "mmol/mol"),
        ("kg", "cm"),
        ("", "kg"),
        ("", ""),
        ("bananas", "kg"),
        ("{tablet}", "{capsule}"),
        ("[IU]/L", "/L"),
        ("[IU]", "[arb'U]"),
        ("MIU", "m[IU]"),
        ("mL/min/{1.73_m2}", "mL/min"),
        ("mL/min/1.73", "mL/min"),
        ("10*999999999", "1"),
        ("dB", "%"),
        ("Cel/h", "K/h"),
        ("m/0", "m"),
        ("(" * 5000, "m"),
    ],
    ids=lambda text: text[:20],
)
def test_incompatible_units_are_not_converted(unit, to):
    assert convert(1, unit, to) is None


def test_rounding_does_not_move_a_value_across_a_limit():
    assert Quantity(Decimal("100.4"), "[degF]").compare(">=", 38, "Cel") is YES
    assert Quantity(Decimal("100.4"), "[degF]").compare(">", 38, "Cel") is NO


def test_unknown_units_keep_their_text():
    assert ucum("puffs per day") == "puffs per day"


@pytest.mark.parametrize(
    ("comparator", "relation", "limit", "expected"),
    [
        ("<", "<", 54, YES),
        ("<", "<", 40, YES),
        ("<=", "<", 40, UNKNOWN),
        ("<", "<", 30, UNKNOWN),
        ("<", ">=", 40, NO),
        ("<", "=", 40, NO),
        (">", ">", 40, YES),
        (">", "<", 54, UNKNOWN),
        ("", "=", 40, YES),
    ],
)
def test_a_quantity_with_a_comparator_compares_as_yes_no_or_unknown(comparator, relation, limit, expected):
    assert Quantity(Decimal(40), "mg/dL", comparator).compare(relation, limit, "mg/dl") is expected


@pytest.mark.parametrize(
    "element", [None, {}, {"value": True}, {"value": "NaN"}, {"value": 1, "comparator": "ad"}]
)
def test_a_malformed_quantity_is_parsed_as_none(element):
    assert Quantity.of(element) is None


def test_thousands_per_microlitre_are_not_kelvin():
    assert convert(4, "K/uL", "10*3/uL") == 4


def test_a_library_that_cannot_load_is_not_taken_for_an_unknown_unit(monkeypatch):
    def fail_to_load():
        raise ValueError("cannot define the unit")

    monkeypatch.setattr(units, "_parser", fail_to_load)
    with pytest.raises(ValueError, match="cannot define"):
        convert(1, "hg", "dag")
