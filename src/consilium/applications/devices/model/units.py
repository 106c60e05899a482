"""The UCUM units of home measurements, and conversions between them.

The shared terminology layer converts. Values for comparison are rounded to the target unit's
usual precision. Otherwise 10.0 mmol/L of glucose would exceed a limit of 180 mg/dL, although guidelines treat them
as equal.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Mapping
from dataclasses import dataclass
from decimal import ROUND_HALF_EVEN, Decimal
from functools import lru_cache
from typing import Final

from consilium.formats import terminology

SPELLING_CACHE_SIZE: Final = 1_024
"""The size of the cache of unit spellings."""


@dataclass(frozen=True, slots=True)
class Scale:
    """The units of a measurement with their usual decimal places. The default unit is first."""

    units: Mapping[str, int]
    analyte: str | None = None

    @property
    def default_unit(self) -> str:
        """The default unit."""
        return next(iter(self.units))

    def convert(self, number: Decimal, unit: str, target_unit: str) -> Decimal:
        """Convert a number and round it to the target unit's usual precision.

        A number in that unit is returned as is. Raises KeyError if a unit is not on this scale.
        """
        if unit == target_unit:
            return number
        precision = Decimal(1).scaleb(-self.units[target_unit])
        source, target = (
            _ANNOTATION.sub("1", unit_code) for unit_code in (unit, target_unit)
        )  # `{steps}` is the number 1.
        converted = terminology.convert(number, source, target, self.analyte)
        if converted is None or unit not in self.units:
            raise KeyError(unit)
        return converted.quantize(precision, ROUND_HALF_EVEN)

    def format_units(self) -> str:
        """List the scale's units for use in a message."""
        return " or ".join(display_unit(unit) for unit in self.units)


GLUCOSE: Final = Scale({"mg/dL": 0, "mmol/L": 1, "g/L": 2}, "glucose")
PRESSURE: Final = Scale({"mm[Hg]": 0, "kPa": 1})
WEIGHT: Final = Scale({"kg": 1, "g": 0, "[lb_av]": 1, "[oz_av]": 0, "[stone_av]": 1})
LENGTH: Final = Scale({"cm": 0, "m": 2, "mm": 0, "[in_i]": 1, "[ft_i]": 2})
TEMPERATURE: Final = Scale({"Cel": 1, "[degF]": 1, "K": 1})
RATE: Final = Scale({"/min": 0})
PROPORTION: Final = Scale({"%": 0, "1": 2})
STEPS: Final = Scale({"{steps}": 0, "1": 0})
NUMBER: Final = Scale({"1": 0})
MASS_INDEX: Final = Scale({"kg/m2": 1})
FLOW: Final = Scale({"L/min": 0, "L/s": 2, "cL/s": 0})
VOLUME: Final = Scale({"L": 2, "mL": 0})
CLOTTING: Final = Scale({"{INR}": 1, "1": 1})
_SCALES: Final = (
    GLUCOSE,
    PRESSURE,
    WEIGHT,
    LENGTH,
    TEMPERATURE,
    RATE,
    PROPORTION,
    STEPS,
    MASS_INDEX,
    FLOW,
    VOLUME,
    CLOTTING,
)

_DISPLAY_FORMS: Final = {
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

_SPELLINGS: Final[Mapping[str, str]] = {
    "%": "pct prozent",
    "/min": "min-1 beat/min beatsperminute perminute schläge/min",
    "1": "{#} {count} {ratio}",
    "L/min": "lpm",
    "cL/s": "cl/s",
    "Cel": "deg_c gradcelsius",
    "K": "k kelvin",
    "[degF]": "deg_f",
    "g": "gramm",
    "g/L": "mg/ml",
    "kPa": "kilopascal",
    "kg": "kilogramm kilo",
    "kg/m2": "kg/m**2",
    "mg/dL": "mgdl mg_dl mg%",
    "mm": "millimetre millimeter",
    "mm[Hg]": "mm_hg",
    "mmol/L": "mmoll mmol_l mmol",
    "{INR}": "{inr} inr",
    "{steps}": "step steps schritte {steps}/d steps/d steps/day",
}
"""The spellings in device exports that `terminology.ucum` does not know, in lower case and without spaces."""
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
_UCUM: Final = _IEEE | {
    spelling: code for code, spellings in _SPELLINGS.items() for spelling in spellings.split()
}
UNITS: Final = frozenset(unit for scale in _SCALES for unit in scale.units)
"""The UCUM codes of all supported units."""
_ANNOTATION: Final = re.compile(r"\{[^{}]*\}|[{}]")


def percent(fraction: Decimal) -> Decimal:
    """Convert a fraction to a percentage without changing its precision: 0.97 is 97."""
    return Decimal(f"{fraction.scaleb(2):f}")


def display_unit(unit: str) -> str:
    """Return a unit's display form."""
    return _DISPLAY_FORMS.get(unit, unit)


@lru_cache(maxsize=SPELLING_CACHE_SIZE)
def ucum(unit_text: str) -> str:
    """Return the UCUM code for any known spelling of a unit, or the text itself if it is unknown."""
    normalised_text = "".join(unicodedata.normalize("NFKC", unit_text).casefold().split())
    # UCUM annotations are ignored: `{beat}/min` is `/min`.
    for spelling in (normalised_text.strip("."), _ANNOTATION.sub("", normalised_text)):
        if (code := _UCUM.get(spelling) or terminology.ucum(spelling)) in UNITS:
            return code
    return unit_text.strip()
