"""Infer a column's measurement and unit from headings such as `glucose_mg_dl`, `SYS` or `Blutzucker (mmol/L)`.

A missing unit can often be inferred from the values: a glucose level of 95 is plausible only in mg/dL.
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
from consilium.applications.devices.model.measurements import MeasurementType
from consilium.applications.devices.model.units import UNITS, ucum

HEADING_WORDS: Final = {
    measurements.GLUCOSE: "glucose glukose glucosa glicemia glycémie blutzucker bz bg cgm sg sgv sugar",
    measurements.SYSTOLIC: (
        "systolic systolisch systolique sistolica sys syst sbp sistólica systole 最高血圧 "
        "bovendruk systoliskt systolisk systolinen yläpaine skurczowe sistolik систолическое 收缩压 收縮壓"
    ),
    measurements.DIASTOLIC: (
        "diastolic diastolisch diastolique diastolica dia diast dbp diastólica diastole 最低血圧 "
        "onderdruk diastoliskt diastolisk diastolinen alapaine rozkurczowe diyastolik диастолическое 舒张压 舒張壓"
    ),
    measurements.MEAN_PRESSURE: "map mad",
    measurements.PULSE: "pulse puls pouls pulso hr bpm heartrate herzfrequenz hf hartslag 脈拍 pulssi tętno пульс 脉搏",
    measurements.OXYGEN: "spo2 sao2 o2 oxygen sauerstoff sauerstoffsättigung saturation",
    measurements.TEMPERATURE: "temperature temperatur temp température temperatura fever fieber 体温",
    measurements.WEIGHT: "weight gewicht poids peso 体重",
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
    frozenset(("fréquence", "cardiaque")): measurements.PULSE,
    frozenset(("rythme", "cardiaque")): measurements.PULSE,
    frozenset(("frecuencia", "cardíaca")): measurements.PULSE,
    frozenset(("frequenza", "cardiaca")): measurements.PULSE,
    frozenset(("mean", "arterial")): measurements.MEAN_PRESSURE,
    frozenset(("peak", "flow")): measurements.PEAK_FLOW,
    frozenset(("mass", "index")): measurements.MASS_INDEX,
}
"""Pairs of words that identify a measurement only in combination."""
OTHER_MEANINGS: Final = (
    "room ambient outdoor outside indoor environment weather air water skin raum umgebung außen ambiante ambiente",
    "battery atmospheric barometric strength quality flow+o2 flow+oxygen vo2",
    "target goal threshold limit alarm alert ziel grenzwert calibration control",
    "fat muscle bone lean change delta trend gain loss variability velocity zone irregular pulse+pressure",
    "average avg minimum maximum max deviation",
)
"""Words which show that a column is not a reading of the patient, such as `room` or `target`. Words that are joined by
`+` must occur together.
"""
ZONES: Final = frozenset(
    (
        "timezone",
        "time zone",
        "tz",
        "zone",
        "utc offset",
        "zeitzone",
        "fuseau horaire",
        "zona horaria",
        "タイムゾーン",
    )
)
UNIT_HEADINGS: Final = frozenset(("unit", "units", "einheit", "unité", "unidad"))
PEOPLE: Final = frozenset(
    ("patient", "patient id", "patient name", "subject", "subject id", "user", "user id", "benutzer")
)
VALUE_HEADINGS: Final = frozenset(
    ("", "value", "values", "result", "reading", "wert", "messwert", "valeur", "valor")
)
"""Headings that, with or without a unit, do not say what was measured."""
BOTH_PRESSURES: Final = frozenset(("blutdruck", "bp", "pressure", "rr", "tension"))
"""Headings of columns that hold both pressures, such as 120/80."""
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
PLAUSIBLE_RANGES: Final = {
    "mg/dL": (40, 600),
    "mmol/L": (2, 33),
    "mm[Hg]": (35, 300),
    "kPa": (4, 34),
    "Cel": (25, 45),
    "[degF]": (77, 113),
    "K": (298, 318),
}
"""The physiologically plausible range of a patient's median reading, by unit."""

_WORD: Final = re.compile(r"[^\W_]+|%|°[cf]", re.IGNORECASE)
_IN_BRACKETS: Final = re.compile(r"[(\[]([^()\[\]]+)[)\]]")
_GLUCOSE_UNIT: Final = re.compile(r"(?:mg/dl|mmol/l)\)?$", re.IGNORECASE)
_KETONE: Final = re.compile(r"(?:k|c|ch)[eé]to|кетон|ケトン", re.IGNORECASE)
_KINDS_BY_WORD: Final = {word: kind for kind, words in HEADING_WORDS.items() for word in words.split()}
_OTHER_WORD_SETS: Final = tuple(
    frozenset(phrase.split("+")) for line in OTHER_MEANINGS for phrase in line.split()
)
_ORDER: Final = {word: index for index, word in enumerate(_KINDS_BY_WORD)}


@dataclass(frozen=True, slots=True)
class Column:
    """A value column. `kind` is None if the measurement is unknown, or if `is_both` marks pressures such as 120/80."""

    index: int
    name: str
    kind: MeasurementType | None
    unit: str
    is_both: bool = False

    @property
    def order(self) -> int:
        """The column's sort key within a reading, regardless of table order. Blood values precede sensor estimates."""
        return min((_ORDER[word] for word in _words(self.name) if word in _ORDER), default=len(_ORDER))


def _words(name: str) -> list[str]:
    return _WORD.findall(unicodedata.normalize("NFKC", name).casefold())


def column_of(index: int, heading: str, unit: str) -> Column:
    """Infer a column's measurement and unit from its heading. `unit` comes from a units row and may be empty."""
    words, bracket_match = _words(heading), _IN_BRACKETS.search(heading)
    units = [
        unit,
        bracket_match[1] if bracket_match else "",
        *("".join(words[start:]) for start in range(1, len(words))),
    ]
    unit_code = next((code for code in map(ucum, units) if code in UNITS), "")
    if words[:1] == ["min"] or any(word_set.issubset(words) for word_set in _OTHER_WORD_SETS):
        return Column(index, heading, None, unit_code)
    pressure_words = BOTH_PRESSURES.intersection(words)
    measurement_type = next((_KINDS_BY_WORD[word] for word in words if word in _KINDS_BY_WORD), None)
    if measurement_type is None:
        measurement_type = next((pair_kind for pair, pair_kind in PAIRS.items() if pair <= set(words)), None)
    return Column(
        index, heading, measurement_type, unit_code, is_both=measurement_type is None and bool(pressure_words)
    )


def index_of(column_names: Sequence[str], headings: frozenset[str]) -> int | None:
    """Return the index of the first column whose whole heading is one of these, or None."""
    return next(
        (index for index, name in enumerate(column_names) if " ".join(_words(name)) in headings), None
    )


def glucose_columns(column_names: Sequence[str]) -> list[int]:
    """Return the columns of a glucose sensor's export that have a unit of glucose, whatever their language."""
    return [
        index
        for index, name in enumerate(column_names)
        if _GLUCOSE_UNIT.search(name) and not _KETONE.search(name)
    ]


def names_no_measurement(heading: str) -> bool:
    """Return whether a heading is only a unit or a word such as `value`."""
    heading_text = " ".join(_words(_IN_BRACKETS.sub("", heading)))
    return heading_text in VALUE_HEADINGS or ("/" in heading and ucum(heading) in UNITS)


def is_called(heading: str, words: frozenset[str]) -> bool:
    """Return whether a column heading contains one of the words."""
    return not words.isdisjoint(_words(heading))


def unit_by_numbers(measurement_type: MeasurementType, numbers: Sequence[Decimal]) -> str:
    """Return the only unit in which these readings are physiologically plausible, or an empty string if unclear."""
    if len(measurement_type.scale.units.keys() - {"1"}) < 2 or not numbers:
        return measurement_type.scale.default_unit
    median_value = median(numbers)
    plausible_units = [
        unit
        for unit in measurement_type.scale.units
        if unit in PLAUSIBLE_RANGES and PLAUSIBLE_RANGES[unit][0] <= median_value <= PLAUSIBLE_RANGES[unit][1]
    ]
    return plausible_units[0] if len(plausible_units) == 1 else ""
