"""What the columns of a table hold, by how people name them: `glucose_mg_dl`, `SYS`, `Blutzucker (mmol/L)`.

A column without a unit may still have only one: at 95 mmol/L of glucose nobody writes tables any more.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal
from statistics import median
from typing import Final

from consilium.applications.devices.model import measurements
from consilium.applications.devices.model.measurements import Kind
from consilium.applications.devices.model.units import UNITS, ucum

CALLED: Final = {
    measurements.GLUCOSE: "glucose glukose glucosa glicemia glycémie blutzucker bz bg cgm sg sgv sugar",
    measurements.SYSTOLIC: "systolic systolisch systolique sistolica sys syst sbp",
    measurements.DIASTOLIC: "diastolic diastolisch diastolique diastolica dia diast dbp",
    measurements.MEAN_PRESSURE: "map mad",
    measurements.PULSE: "pulse puls pouls pulso hr bpm heartrate herzfrequenz hf",
    measurements.OXYGEN: "spo2 sao2 o2 oxygen sauerstoff sauerstoffsättigung saturation",
    measurements.TEMPERATURE: "temperature temperatur temp température temperatura fever fieber",
    measurements.WEIGHT: "weight gewicht poids peso",
    measurements.HEIGHT: "height größe grösse taille",
    measurements.STEPS: "steps schritte pas pasos stepcount",
    measurements.BREATHING: "respiration respiratory breathing atmung atemfrequenz",
    measurements.MASS_INDEX: "bmi",
    measurements.PEAK_FLOW: "pef pefr peakflow",
    measurements.FORCED_VOLUME: "fev1",
    measurements.FORCED_CAPACITY: "fvc",
    measurements.CLOTTING: "inr",
    measurements.SIGNAL: "ppg pleth signal",
}
PAIRS: Final = {
    frozenset(("heart", "rate")): measurements.PULSE,
    frozenset(("peak", "flow")): measurements.PEAK_FLOW,
    frozenset(("mass", "index")): measurements.MASS_INDEX,
}
"""Two words that mean something only together."""
BOTH_PRESSURES: Final = frozenset(("blutdruck", "bp", "pressure", "rr", "tension"))
"""Columns with 120/80."""
DAYS: Final = frozenset(("date", "datum", "day", "fecha", "jour", "tag"))
TIMES: Final = frozenset(
    (
        "datetime",
        "gemessen",
        "heure",
        "hora",
        "measured",
        "taken",
        "time",
        "timestamp",
        "uhrzeit",
        "zeit",
        "zeitpunkt",
    )
)
ALIVE: Final = {
    "mg/dL": (40, 600),
    "mmol/L": (2, 33),
    "mm[Hg]": (35, 300),
    "kPa": (4, 34),
    "Cel": (25, 45),
    "[degF]": (77, 113),
    "K": (298, 318),
}
"""Between which numbers the middle one of a person's readings can lie, in each unit."""

_WORD: Final = re.compile(r"[^\W_]+|%|°[cf]", re.IGNORECASE)
_IN_BRACKETS: Final = re.compile(r"[(\[]([^()\[\]]+)[)\]]")
_KNOWN: Final = {word: kind for kind, words in CALLED.items() for word in words.split()}
_ORDER: Final = {word: place for place, word in enumerate(_KNOWN)}


@dataclass(frozen=True, slots=True)
class Column:
    """`kind` is None for what is not known here, or where `is_both`: then it holds blood pressures such as 120/80."""

    place: int
    name: str
    kind: Kind | None
    unit: str
    is_both: bool = False

    @property
    def order(self) -> int:
        """Its place among the values of a reading, wherever it stands in the table: what was measured in the blood
        comes before what a sensor made of it."""
        return min((_ORDER[word] for word in _words(self.name) if word in _ORDER), default=len(_ORDER))


def _words(name: str) -> list[str]:
    return _WORD.findall(unicodedata.normalize("NFKC", name).casefold())


def column_of(place: int, name: str, unit: str) -> Column:
    """What a column holds by its name; `unit` stands in a row below it, or is nothing."""
    words, bracketed = _words(name), _IN_BRACKETS.search(name)
    units = [
        unit,
        bracketed[1] if bracketed else "",
        *("".join(words[start:]) for start in range(1, len(words))),
    ]
    found = next((code for code in map(ucum, units) if code in UNITS), "")
    both = BOTH_PRESSURES.intersection(words)
    kind = next((_KNOWN[word] for word in words if word in _KNOWN), None)
    if kind is None:
        kind = next((one for pair, one in PAIRS.items() if pair <= set(words)), None)
    return Column(place, name, kind, found, is_both=kind is None and bool(both))


def is_called(name: str, words: frozenset[str]) -> bool:
    """Whether a column's name has one of some words."""
    return not words.isdisjoint(_words(name))


def unit_by_numbers(kind: Kind, numbers: Sequence[Decimal]) -> str:
    """The only unit in which somebody with these readings lives; nothing where there are two."""
    if len(kind.scale.units.keys() - {"1"}) < 2 or not numbers:
        return kind.scale.usual
    middle = median(numbers)
    fitting = [
        unit for unit in kind.scale.units if unit in ALIVE and ALIVE[unit][0] <= middle <= ALIVE[unit][1]
    ]
    return fitting[0] if len(fitting) == 1 else ""
