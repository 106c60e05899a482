"""Convert between UCUM units, and recognise the spellings that people and devices use instead of UCUM.

The first conversion between two different units loads `ucumvert`, which blocks for about a second.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Callable
from decimal import Decimal
from functools import cache, lru_cache
from typing import Any, Final

from consilium.formats.terminology.analytes import ANALYTES, HBA1C

UNIT_CHARS_MAX: Final = 64
SIGNIFICANT_DIGITS: Final = 12
"""Results are rounded to this precision, so that a floating-point error does not move a value across a limit."""

_CACHED_CONVERSIONS: Final = 1_024
_SPELLINGS: Final = {
    spelling: unit
    for unit, spellings in {
        "Cel": "cel,°c,℃,c,degc,celsius,degreec,degreesc,degreescelsius",
        "[degF]": "[degf],°f,℉,f,degf,fahrenheit,degreef,degreesf,degreesfahrenheit",
        "mm[Hg]": "mm[hg],mmhg",
        "cm[H2O]": "cmh2o",
        "kPa": "kpa",
        "[lb_av]": "lb,lbs,pound,pounds",
        "[oz_av]": "oz,ounce,ounces",
        "[stone_av]": "st,stone,stones",
        "[in_i]": "in,inch,inches",
        "[ft_i]": "ft,foot,feet",
        "kg": "kg,kgs,kilogram,kilograms",
        "g": "gm,gram,grams",
        "mg": "mg,milligram,milligrams",
        "ug": "ug,mcg,microgram,micrograms",
        "ng": "ng,nanogram,nanograms",
        "cm": "cm,centimeter,centimeters,centimetre,centimetres",
        "m": "meter,meters,metre,metres",
        "m2": "m2,m^2",
        "L": "l,liter,liters,litre,litres",
        "dL": "dl",
        "mL": "ml,cc,milliliter,milliliters,millilitre,millilitres",
        "uL": "ul,mcl",
        "mmol": "mmol",
        "umol": "umol",
        "meq": "meq",
        "[IU]": "iu,[iu],i.u.,ie,i.e.",
        "m[IU]": "m[iu]",
        "u[IU]": "uiu,u[iu]",
        "%": "percent",
        "s": "sec,second,seconds",
        "min": "min,mins,minute,minutes",
        "h": "hr,hrs,hour,hours",
        "d": "day,days",
        "wk": "week,weeks",
        "mo": "month,months",
        "a": "y,yr,yrs,year,years",
        "/min": "bpm,1/min,count/min,beats/min,beats/minute,breaths/min,{beat}/min,{beats}/min,{breaths}/min",
        "10*3": "10^3,x10^3,x10e3,10e3,x10*3",
        "10*6": "10^6,x10^6,x10e6,10e6,x10*6",
        "10*9": "10^9,x10^9,x10e9,10e9,x10*9",
        "10*12": "10^12,x10^12,x10e12,10e12,x10*12",
        "10*3/uL": "k/ul,k/mcl,k/mm3,thou/ul",
        "{1.73_m2}": "1.73m2,1.73m^2,{1.73m2}",
    }.items()
    for spelling in spellings.split(",")
} | {"mIU": "m[IU]"}  # In capitals, MIU means a million units.
_SYMBOLS: Final = str.maketrans({"µ": "u", "μ": "u", "²": "2", "º": "°", " ": None, "\xa0": None})
_ANNOTATION: Final = re.compile(r"\{[^{}]*\}")
_COUNTED: Final = re.compile(r"\{(cells?|count|score|#)\}", re.IGNORECASE)
_ARBITRARY: Final = re.compile(r"\[(?:IU|[^\]]*'U|[A-Z]{2,}[^\]]*|pH)\]|osm")
_UNSAFE: Final = re.compile(r"[0-9]{3}|[0-9]\.[0-9]")
"""Matches units that are not evaluated: a large exponent is expensive, and UCUM reads a decimal point as a
multiplication.
"""
_IFCC_SLOPE: Final = 10.929
_IFCC_OFFSET: Final = 2.15
_lock: Final = threading.Lock()


def ucum(unit: str) -> str:
    """Return the UCUM code for a common spelling, such as `lbs`, `mmHg` or `°F`. Other text stays as it is."""
    normalised_unit = unit.translate(_SYMBOLS)
    if ucum_code := _SPELLINGS.get(normalised_unit.lower()):
        return ucum_code
    parts = [
        _SPELLINGS.get(part) or _SPELLINGS.get(part.lower(), part) for part in normalised_unit.split("/")
    ]
    return (
        "/".join(parts)
        if "/".join(parts) != normalised_unit
        else unit.strip()
        if " " in unit.strip()
        else normalised_unit
    )


def is_known(unit: str) -> bool:
    """Return whether a unit is a UCUM code or a common spelling of one."""
    code = ucum(unit)
    with _lock:
        return len(code) <= UNIT_CHARS_MAX and _coefficients(code, code, None) is not None


def convert(value: Decimal | float, unit: str, to: str, analyte: str | None = None) -> Decimal | None:
    """Convert a value, or return None if a unit is missing, unknown or of another kind.

    A conversion between mass, amount of substance and equivalents needs an `analyte`, such as `glucose`.
    """
    number, source, target = Decimal(str(value)), ucum(unit), ucum(to)
    if not (source and target and number.is_finite()):
        return None
    if source == target:
        return number
    if max(len(source), len(target)) > UNIT_CHARS_MAX:
        return None
    with _lock:
        coefficients = _coefficients(source, target, analyte)
    if coefficients is None:
        return None
    converted_value = Decimal(f"{float(number) * coefficients[0] + coefficients[1]:.{SIGNIFICANT_DIGITS}g}")
    return converted_value if converted_value.is_finite() else None


@lru_cache(_CACHED_CONVERSIONS)
def _coefficients(source_unit: str, target_unit: str, analyte: str | None) -> tuple[float, float] | None:
    """Return the factor and the offset of a conversion."""
    if analyte == HBA1C and (source_unit, target_unit) == ("%", "mmol/mol"):
        return _IFCC_SLOPE, -_IFCC_SLOPE * _IFCC_OFFSET
    if analyte == HBA1C and (source_unit, target_unit) == ("mmol/mol", "%"):
        return 1 / _IFCC_SLOPE, _IFCC_OFFSET
    source_unit, target_unit = (_COUNTED.sub("1", unit) for unit in (source_unit, target_unit))
    # The library drops annotations and treats all arbitrary units as the number 1.
    if any(
        pattern.findall(source_unit) != pattern.findall(target_unit) for pattern in (_ANNOTATION, _ARBITRARY)
    ):
        return None
    if any(_UNSAFE.search(_ANNOTATION.sub("", unit)) for unit in (source_unit, target_unit)):
        return None
    analyte_properties = ANALYTES.get(analyte or "")
    charge = 1.0
    if ("eq" in source_unit) != ("eq" in target_unit):
        if analyte_properties is None or not analyte_properties.charge:
            return None
        charge = analyte_properties.charge if "eq" in target_unit else 1 / analyte_properties.charge
    coefficients = _library_coefficients(
        source_unit, target_unit, analyte_properties.molar_mass if analyte_properties else 0
    )
    return None if coefficients is None else (coefficients[0] * charge, coefficients[1])


def _library_coefficients(
    source_unit: str, target_unit: str, molar_mass: float
) -> tuple[float, float] | None:
    from lark.exceptions import LarkError
    from pint import PintError

    parse = _parser()  # If the library cannot load, that error must not pass for an unknown unit.
    try:
        source_quantity, target_quantity = parse(source_unit), parse(target_unit)
        if source_quantity.dimensionality != target_quantity.dimensionality and molar_mass:
            mass = type(source_quantity)(molar_mass, "g/mol")
            source_quantity = (
                source_quantity / mass
                if (source_quantity / mass).dimensionality == target_quantity.dimensionality
                else source_quantity * mass
            )
        elif source_quantity.dimensionless and source_unit.count("mol") != target_unit.count("mol"):
            return None  # A molar ratio is not a mass ratio or a percentage.
        at_0, at_1000, at_2000 = (
            type(source_quantity)(source_quantity.magnitude * step, source_quantity.units)
            .to(target_quantity.units)
            .magnitude
            / target_quantity.magnitude
            for step in (0, 1_000, 2_000)
        )
    except LarkError, PintError, ArithmeticError, AttributeError, TypeError, ValueError:
        return None
    is_linear = abs((at_2000 - at_1000) - (at_1000 - at_0)) <= abs(at_1000 - at_0) * 10**-9
    return ((at_1000 - at_0) / 1_000, at_0) if is_linear else None


@cache
def _parser() -> Callable[[str], Any]:
    # PintUcumRegistry would build a second unit registry and never use it.
    from ucumvert import UcumToPintTransformer, get_ucum_parser  # type: ignore[import-untyped]

    parser, transformer = get_ucum_parser(), UcumToPintTransformer()
    return lambda unit: transformer.transform(parser.parse(unit))
