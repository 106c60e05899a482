"""The UCUM units of home measurements, and conversions between them.

Conversions use exact fractions from UCUM and molar masses. Values for comparison are rounded to the target unit's
usual precision. Otherwise 10.0 mmol/L of glucose would exceed a limit of 180 mg/dL, although guidelines treat them
as equal.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Mapping
from dataclasses import dataclass
from decimal import ROUND_HALF_EVEN, Decimal
from fractions import Fraction
from functools import lru_cache
from types import MappingProxyType
from typing import Final

WRITTEN_KEPT_MAX: Final = 1_024
"""The size of the cache of unit spellings."""


@dataclass(frozen=True, slots=True)
class Unit:
    """A unit's conversion, `number * factor + offset`, to its scale's first unit, and its usual decimal `places`."""

    factor: Fraction
    places: int
    offset: Fraction = Fraction(0)


@dataclass(frozen=True, slots=True)
class Scale:
    """A set of mutually convertible units, with the default unit first."""

    units: Mapping[str, Unit]

    @property
    def usual(self) -> str:
        """The default unit."""
        return next(iter(self.units))

    def exactly(self, number: Decimal, unit: str, wanted: str) -> Fraction:
        """Convert a number exactly between two units. Raises KeyError if a unit is not on this scale."""
        source, target = self.units[unit], self.units[wanted]
        return (Fraction(number) * source.factor + source.offset - target.offset) / target.factor

    def told(self, number: Decimal, unit: str, wanted: str) -> Decimal:
        """Convert a number and round it to the target unit's usual precision.

        A number in that unit is returned as is.
        """
        if unit == wanted:
            return number
        exact = self.exactly(number, unit, wanted)
        places = Decimal(1).scaleb(-self.units[wanted].places)
        return (Decimal(exact.numerator) / exact.denominator).quantize(places, ROUND_HALF_EVEN)

    def spoken(self) -> str:
        """List the scale's units for use in a message."""
        return " or ".join(shown(one) for one in self.units)


def _scale(**units: tuple[str, str | Fraction, int]) -> Scale:
    return Scale(
        MappingProxyType({code: Unit(Fraction(size), places) for code, size, places in units.values()})
    )


GLUCOSE: Final = _scale(mass=("mg/dL", "1", 0), amount=("mmol/L", "18.0156", 1), gram=("g/L", "100", 2))
"""A mole of glucose (C6H12O6) weighs 180.156 g."""
PRESSURE: Final = _scale(
    mercury=("mm[Hg]", "1", 0), pascal=("kPa", Fraction(1000, 1) / Fraction("133.322"), 1)
)
WEIGHT: Final = _scale(
    kilogram=("kg", "1", 1),
    gram=("g", "0.001", 0),
    pound=("[lb_av]", "0.45359237", 1),
    ounce=("[oz_av]", "0.028349523125", 0),
    stone=("[stone_av]", "6.35029318", 1),
)
LENGTH: Final = _scale(
    centimetre=("cm", "1", 0),
    metre=("m", "100", 2),
    millimetre=("mm", "0.1", 0),
    inch=("[in_i]", "2.54", 1),
    foot=("[ft_i]", "30.48", 2),
)
TEMPERATURE: Final = Scale(
    MappingProxyType(
        {
            "Cel": Unit(Fraction(1), 1),
            "[degF]": Unit(Fraction(5, 9), 1, Fraction(-160, 9)),
            "K": Unit(Fraction(1), 1, Fraction("-273.15")),
        }
    )
)
RATE: Final = _scale(minute=("/min", "1", 0))
SHARE: Final = _scale(percent=("%", "1", 0), whole=("1", "100", 2))
STEPS: Final = _scale(steps=("{steps}", "1", 0), number=("1", "1", 0))
NUMBER: Final = _scale(number=("1", "1", 0))
MASS_INDEX: Final = _scale(square=("kg/m2", "1", 1))
FLOW: Final = _scale(minute=("L/min", "1", 0), second=("L/s", "60", 2), centi=("cL/s", "0.6", 0))
VOLUME: Final = _scale(litre=("L", "1", 2), millilitre=("mL", "0.001", 0))
CLOTTING: Final = _scale(ratio=("{INR}", "1", 1), number=("1", "1", 1))

_SHOWN: Final = {
    "/min": "per minute",
    "1": "",
    "Cel": "°C",
    "[degF]": "°F",
    "[ft_i]": "ft",
    "[in_i]": "in",
    "[lb_av]": "lb",
    "[oz_av]": "oz",
    "[stone_av]": "st",
    "kg/m2": "kg/m²",
    "mm[Hg]": "mmHg",
    "{INR}": "",
    "{steps}": "steps",
}

_WRITTEN: Final[Mapping[str, str]] = {
    "%": "% percent pct prozent",
    "/min": "/min 1/min min-1 bpm beats/min beat/min beats/minute beatsperminute perminute schläge/min breaths/min",
    "1": "1 {#} {count} {ratio}",
    "L": "l litre litres liter liters",
    "L/min": "l/min lpm",
    "L/s": "l/s l/sec",
    "cL/s": "cl/s",
    "Cel": "cel °c c degc deg_c degreesc degreec celsius degreescelsius gradcelsius",
    "K": "k kelvin",
    "[degF]": "[degf] °f f degf deg_f degreesf fahrenheit degreesfahrenheit",
    "[ft_i]": "[ft_i] ft foot feet",
    "[in_i]": "[in_i] in inch inches",
    "[lb_av]": "[lb_av] lb lbs pound pounds",
    "[oz_av]": "[oz_av] oz ounce ounces",
    "[stone_av]": "[stone_av] st stone stones",
    "cm": "cm centimetre centimetres centimeter centimeters",
    "g": "g gram grams gramm",
    "g/L": "g/l mg/ml",
    "kPa": "kpa kilopascal",
    "kg": "kg kgs kilogram kilograms kilogramm kilo",
    "kg/m2": "kg/m2 kg/m^2 kg/m**2",
    "m": "m metre metres meter meters",
    "mg/dL": "mg/dl mgdl mg_dl mg%",
    "mL": "ml millilitre millilitres milliliter milliliters",
    "mm": "mm millimetre millimeter",
    "mm[Hg]": "mm[hg] mmhg mm_hg",
    "mmol/L": "mmol/l mmoll mmol_l mmol",
    "{INR}": "{inr} inr",
    "{steps}": "{steps} step steps schritte {steps}/d steps/d steps/day",
}
"""The common and Open mHealth spellings of each unit, in lower case and without spaces."""
_IEEE: Final = {
    "262656": "1",
    "262688": "%",
    "263424": "m",
    "263441": "cm",
    "263442": "mm",
    "263520": "[in_i]",
    "263744": "L",
    "263762": "mL",
    "263872": "g",
    "263875": "kg",
    "263904": "[lb_av]",
    "264096": "kg/m2",
    "264274": "mg/dL",
    "264864": "/min",
    "264928": "/min",
    "265184": "L/s",
    "265201": "cL/s",
    "265216": "L/min",
    "265987": "kPa",
    "266016": "mm[Hg]",
    "266560": "[degF]",
    "266866": "mmol/L",
    "268192": "Cel",
}
"""Units by their IEEE 11073 code, which is 4 * 65536 plus the term code."""
_UCUM: Final = _IEEE | {written: code for code, known in _WRITTEN.items() for written in known.split()}
UNITS: Final = frozenset(_WRITTEN)
"""The UCUM codes of all supported units."""
_ANNOTATION: Final = re.compile(r"\{[^{}]*\}|[{}]")


def shown(unit: str) -> str:
    """Return a unit's display form."""
    return _SHOWN.get(unit, unit)


@lru_cache(maxsize=WRITTEN_KEPT_MAX)
def ucum(written: str) -> str:
    """Return the UCUM code for any known spelling of a unit, or the text itself if it is unknown."""
    text = "".join(unicodedata.normalize("NFKC", written).casefold().split())
    known = _UCUM.get(text.strip("."))
    if known is None and "{" in text:
        known = _UCUM.get(_ANNOTATION.sub("", text))  # UCUM annotations are ignored: `{beat}/min` is `/min`
    return known or written.strip()
