"""Parse and evaluate alert rules, which nurses write as plain sentences.

    oxygen saturation below 90 % in three readings in a row
    systolic blood pressure above 180 mmHg or diastolic blood pressure above 120 mmHg
    no blood glucose for 12 hours

Readings are converted to the rule's unit before comparison. A sentence that is not fully understood is rejected,
because a partly applied rule is worse than none.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal
from functools import lru_cache
from typing import Final

from consilium.applications.devices.errors import BAD_RULE
from consilium.applications.devices.model import measurements, units
from consilium.applications.devices.model.measurements import KINDS, MeasurementType, kind_of
from consilium.applications.devices.model.readings import VOID, Reading, Value

RULE_CHARS_MAX: Final = 400
ROW_MAX: Final = 50
"""The maximum number of consecutive readings that a rule can require."""
RULES_KEPT_MAX: Final = 1_024

_COUNTS: Final = [
    "one",
    "two",
    "three",
    "four",
    "five",
    "six",
    "seven",
    "eight",
    "nine",
    "ten",
    "eleven",
    "twelve",
]
_BELOW: Final = ("below", "under", "less than", "lower than", "at most")
_ABOVE: Final = ("above", "over", "more than", "higher than", "at least")
_SPANS: Final = {"minute": 60_000, "hour": 3_600_000, "day": 86_400_000, "week": 604_800_000}
_SYNONYMS: Final = {
    "blood sugar": measurements.GLUCOSE,
    "sugar": measurements.GLUCOSE,
    "systolic": measurements.SYSTOLIC,
    "systolic pressure": measurements.SYSTOLIC,
    "diastolic": measurements.DIASTOLIC,
    "diastolic pressure": measurements.DIASTOLIC,
    "heart rate": measurements.PULSE,
    "pulse rate": measurements.PULSE,
    "saturation": measurements.OXYGEN,
    "spo2": measurements.OXYGEN,
    "respiratory rate": measurements.BREATHING,
    "breathing rate": measurements.BREATHING,
}
_KINDS_BY_NAME: Final = {
    **{
        name.lower(): kind
        for kind in KINDS
        for name in (kind.name, kind.title, kind.word.replace("-", " "))
        if name
    },
    **_SYNONYMS,
}
_LIMIT: Final = re.compile(
    rf"(?P<what>.+?) (?:is )?(?P<than>{'|'.join((*_BELOW, *_ABOVE))}) (?P<number>\d+(?:[.,]\d+)?)(?P<unit>.*?)"
    r"(?: (?:in|for) (?P<count>\w+) (?:readings|measurements)(?: in a row)?| (?P<row>\w+) times in a row)?",
)
_SILENCE: Final = re.compile(
    r"no (?P<what>.+?) (?:for|in|within) (?P<count>\w+) (?P<span>minute|hour|day|week)s?"
)


@dataclass(frozen=True, slots=True)
class ThresholdRule:
    """A threshold rule: `row` consecutive readings are beyond `number`, or equal to it if `is_included`."""

    text: str
    kind: MeasurementType
    is_below: bool
    is_included: bool
    number: Decimal
    unit: str
    row: int

    def is_met(self, reading: Reading) -> bool | None:
        """Return whether any value of a reading crosses the threshold, or None if none is comparable."""
        values = () if reading.status in VOID else reading.values
        crossings = {self._is_beyond(value) for value in values if kind_of(value.kind) is self.kind} - {None}
        return any(crossings) if crossings else None

    def _is_beyond(self, value: Value) -> bool | None:
        if value.bound == ("<" if self.is_below else ">"):
            return True  # The device cannot say how far beyond its range the value is, so a person must review it.
        if value.number is None:
            return False if value.bound else None
        if value.unit not in self.kind.scale.units:
            return None
        converted_number = self.kind.scale.convert(value.number, value.unit, self.unit)
        if converted_number == self.number:
            return self.is_included and not value.bound
        if value.bound and (converted_number < self.number) is self.is_below:
            return None  # "Below 40" does not say whether the value is above 30.
        return (converted_number < self.number) is self.is_below


@dataclass(frozen=True, slots=True)
class MissingDataRule:
    """A missing-data rule: no reading of `kind`, or of any kind if None, has arrived for `after_ms`."""

    text: str
    kind: MeasurementType | None
    after_ms: int


Rule = ThresholdRule | MissingDataRule


def read_rules(texts: Sequence[str]) -> list[Rule]:
    """Parse rule sentences, each of which may join several rules with `or`. Raises `devices.bad_rule`."""
    return [rule for text in texts for rule in _read(" ".join(text.split()))]


@lru_cache(maxsize=RULES_KEPT_MAX)
def _read(text: str) -> tuple[Rule, ...]:
    if len(text) > RULE_CHARS_MAX:
        raise BAD_RULE(f"the rule has {len(text)} characters; the limit is {RULE_CHARS_MAX}")
    return tuple(
        _parse_rule(part.strip(" .,;")) for part in re.split(r" or (?!more|less|higher|lower)", text)
    )


def _parse_rule(text: str) -> Rule:
    lowered_text = text.lower()
    if silence_match := _SILENCE.fullmatch(lowered_text):
        measurement_name = re.sub(
            r"(^| )(readings?|measurements?|values?)$", "", silence_match["what"]
        ).strip()
        measurement_type = (
            measurements.SYSTOLIC
            if measurement_name == "blood pressure"
            else _kind(measurement_name, text)
            if measurement_name
            else None
        )
        return MissingDataRule(
            text, measurement_type, _count(silence_match["count"], text) * _SPANS[silence_match["span"]]
        )
    limit_match = _LIMIT.fullmatch(lowered_text)
    if limit_match is None:
        raise BAD_RULE(f"{text[:100]!r}")
    measurement_type, comparison = _kind(limit_match["what"], text), limit_match["than"]
    unit = units.ucum(limit_match["unit"].strip()) or measurement_type.scale.default_unit
    if unit not in measurement_type.scale.units:
        raise BAD_RULE(
            f"{text[:100]!r}: {measurement_type.title.lower()} is measured in {measurement_type.scale.format_units()}"
        )
    count = limit_match["count"] or limit_match["row"]
    return ThresholdRule(
        text=text,
        kind=measurement_type,
        is_below=comparison in _BELOW,
        is_included=comparison.startswith("at "),
        number=Decimal(limit_match["number"].replace(",", ".")),
        unit=unit,
        row=_count(count, text, ROW_MAX) if count else 1,
    )


def kind_called(words: str) -> MeasurementType | None:
    """Return the measurement type for a common name such as `blood sugar` or `SpO2`, or None."""
    return _KINDS_BY_NAME.get(" ".join(words.lower().split()).removeprefix("the ").removeprefix("a "))


def _kind(measurement_name: str, rule_text: str) -> MeasurementType:
    measurement_type = kind_called(measurement_name)
    if measurement_type is None:
        known_names = ", ".join(measurement_type.title.lower() for measurement_type in KINDS)
        raise BAD_RULE(
            f"{rule_text[:100]!r}: {measurement_name[:40]!r} is not known; the measurements are {known_names}"
        )
    return measurement_type


def _count(word: str, rule_text: str, maximum: int = 9_999) -> int:
    if word in _COUNTS:
        return _COUNTS.index(word) + 1
    count = int(word) if re.fullmatch("[0-9]{1,4}", word) else 0
    if not 0 < count <= maximum:
        raise BAD_RULE(f"{rule_text[:100]!r}: {word[:40]!r} is not a count from 1 to {maximum}")
    return count
