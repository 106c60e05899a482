"""Give a vital sign the LOINC code, the category and the UCUM unit that its profile requires.

For example, a weight of `154 lbs` with the code 3141-9 also gets the code 29463-7 and the unit code `[lb_av]`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from decimal import Decimal, InvalidOperation
from typing import Any, Final, NamedTuple

import msgspec

from consilium.formats.fhir import values
from consilium.formats.terminology.units import UNIT_CHARS_MAX, ucum
from consilium.formats.us_core.missing_data import HL7, LOINC, Json, absent_value, coded

UCUM: Final = "http://unitsofmeasure.org"
CATEGORIES: Final = f"{HL7}observation-category"
PANEL, SYSTOLIC, DIASTOLIC = "85354-9", "8480-6", "8462-4"


class _Profile(NamedTuple):
    """The codes that a profile requires, its units, and the other codes for the same measurement."""

    codes: tuple[str, ...]
    units: tuple[str, ...]
    synonyms: tuple[str, ...] = ()


_NAMES: Final = {SYSTOLIC: "Systolic blood pressure", DIASTOLIC: "Diastolic blood pressure"}
_BMI: Final = "39156-5"
_LENGTHS: Final = ("cm", "[in_i]")
_PROFILES: Final = (
    _Profile((PANEL,), (), ("55284-4", "35094-2", "75367002")),
    _Profile((SYSTOLIC,), ("mm[Hg]",), ("8459-0", "8460-8", "8461-6", "76534-7", "271649006")),
    _Profile((DIASTOLIC,), ("mm[Hg]",), ("8453-3", "8454-1", "8455-8", "76535-4", "271650006")),
    _Profile(("8867-4",), ("/min",)),
    _Profile(("9279-1",), ("/min",)),
    _Profile(("8310-5",), ("Cel", "[degF]"), ("8331-1",)),
    _Profile(("8302-2",), _LENGTHS, ("3137-7", "8306-3", "8308-9")),
    _Profile(("9843-4",), _LENGTHS, ("8287-5",)),
    _Profile(("29463-7",), ("kg", "[lb_av]", "g"), ("3141-9",)),
    _Profile((_BMI,), ("kg/m2",)),
    _Profile(("59408-5", "2708-6"), ("%",), ("2710-2",)),
    *(_Profile((code,), ("%",)) for code in ("8289-1", "59576-9", "77606-2")),
)
_PROFILES_BY_CODE: Final = {
    code: profile for profile in _PROFILES for code in (profile.codes[0], *profile.synonyms)
}
"""2708-6 alone is not listed, because a laboratory reports the saturation of a blood sample under it."""
CODES: Final = frozenset(_PROFILES_BY_CODE)
_SYSTEMS: Final = ("", LOINC, "http://snomed.info/sct")
_EXACT_FACTORS: Final = {
    "m": (Decimal(100), "cm", "cm"),
    "mm": (Decimal("0.1"), "cm", "cm"),
    "[ft_i]": (Decimal(12), "[in_i]", "in"),
    "[oz_av]": (Decimal("0.0625"), "[lb_av]", "lb"),
}
"""The units that no profile allows, each with its factor and the code and name of the allowed unit."""
_SPELLINGS: Final = {"[in_us]": "[in_i]", "degf": "[degF]"}
_PER_MINUTE: Final = re.compile(r"rpm|(?:b|br|beats?|breaths?|resps?|respirations)?(?:/|per)min(?:ute)?")
_ANNOTATION: Final = re.compile(r"\{[^{}]*\}")
_PRESSURES: Final = re.compile(r"(\d{2,3}) ?/ ?(\d{1,3}) ?(mm ?\[?Hg\]?)?", re.ASCII | re.IGNORECASE)


def code_of(observation: Mapping[str, Any]) -> str:
    """Return the LOINC code of the profile that an Observation or a component belongs to, or an empty string."""
    for coding in values.codings(observation.get("code")):
        profile = _PROFILES_BY_CODE.get(values.text(coding.get("code")))
        if profile is not None and coding.get("system", "") in _SYSTEMS:
            return profile.codes[0]
    return ""


def codes_of(profile_code: str) -> frozenset[str]:
    """Return the codes for which `code_of` returns this one."""
    return frozenset({profile_code, *_PROFILES_BY_CODE[profile_code].synonyms})


def normalised(observation: Mapping[str, Any]) -> Json:
    """Return an Observation in the form of its vital sign's profile. Any other Observation stays as it is."""
    fields = dict(observation)
    if not (code := code_of(fields)):
        return fields
    categories = values.parts(fields.get("category"))
    if (CATEGORIES, "vital-signs") not in values.codes(categories):
        fields["category"] = [*categories, coded(CATEGORIES, "vital-signs")]
    if code != PANEL:
        return _measurement(fields)
    fields = _with_split_value(fields)
    components = [_measurement(component) for component in values.parts(fields.get("component"))]
    if all(map(code_of, components)):
        stated_codes = set(map(code_of, components))
        components += (_component(half, absent_value()) for half in _NAMES if half not in stated_codes)
    if sorted(half for half in map(code_of, components) if half in _NAMES) != sorted(_NAMES):
        return fields
    return fields | {"code": _with_codes(fields["code"], (PANEL,)), "component": components}


def _measurement(fields: Json) -> Json:
    """Add the profile's codes to an Observation or a component, unless its unit rules out that profile."""
    if (profile := _PROFILES_BY_CODE.get(code_of(fields))) is None:
        return fields
    if "valueQuantity" in fields:
        # A range in words would keep the old unit.
        quantity = _quantity(fields["valueQuantity"], profile, may_convert="referenceRange" not in fields)
        if quantity is None:
            return fields
        fields = fields | {"valueQuantity": quantity}
    return fields | {"code": _with_codes(fields["code"], profile.codes)}


def _with_codes(concept: Json, codes: tuple[str, ...]) -> Json:
    present_codes = values.codes(concept)
    codings = [{"system": LOINC, "code": code} for code in codes if (LOINC, code) not in present_codes]
    return concept | {"coding": [*concept["coding"], *codings]}


def _quantity(quantity: Json, profile: _Profile, *, may_convert: bool) -> Json | None:
    """Return a quantity with one of the profile's unit codes, or None if it has no such unit."""
    written_unit = values.text(quantity.get("code") or quantity.get("unit"))[:UNIT_CHARS_MAX]
    if not written_unit and profile.codes == (_BMI,):  # The index is defined in this one unit.
        written_unit = profile.units[0]
    plain_unit = _ANNOTATION.sub("", written_unit)
    spelling = plain_unit.lower().replace(" ", "")
    unit = "/min" if _PER_MINUTE.fullmatch(spelling) else _SPELLINGS.get(spelling) or ucum(plain_unit)
    if unit in profile.units:
        return {"unit": written_unit, **quantity, "system": UCUM, "code": unit}
    factor, allowed_unit, name = _EXACT_FACTORS.get(unit, (Decimal(1), "", ""))
    if not may_convert or allowed_unit not in profile.units or (number := number_of(quantity)) is None:
        return None
    digits = msgspec.Raw(f"{(number * factor).normalize():f}".encode())
    return quantity | {"value": digits, "unit": name, "system": UCUM, "code": allowed_unit}


def number_of(quantity: Mapping[str, Any]) -> Decimal | None:
    """Return a Quantity's value, whether it is a number, raw JSON, or digits that `as_written` has wrapped."""
    value = quantity.get("value")
    digits = bytes(value).decode() if isinstance(value, msgspec.Raw) else value
    try:
        number = Decimal(str(digits.get("") if isinstance(digits, Mapping) else digits))
    except InvalidOperation:
        return None
    return number if number.is_finite() and abs(number.adjusted()) < UNIT_CHARS_MAX else None


def _with_split_value(panel: Json) -> Json:
    """Turn a blood pressure that is written as `120/80` into two components."""
    if "component" in panel:
        return panel
    ratio, match = panel.get("valueRatio", {}), _PRESSURES.fullmatch(values.text(panel.get("valueString")))
    if match is not None:
        quantities = [{"value": int(match[at])} | ({"unit": match[3]} if match[3] else {}) for at in (1, 2)]
    elif {"numerator", "denominator"} <= ratio.keys():
        quantities = [ratio["numerator"], ratio["denominator"]]
    else:
        return panel
    components = [
        _component(half, {"valueQuantity": quantity})
        for half, quantity in zip(_NAMES, quantities, strict=True)
    ]
    fields = {name: value for name, value in panel.items() if not name.startswith("value")}
    return fields | {"component": components}


def _component(code: str, value_fields: Json) -> Json:
    return {"code": coded(LOINC, code) | {"text": _NAMES[code]}, **value_fields}
