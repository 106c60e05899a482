"""Estimate when a course of medication without an end date is over, as `web/clinical/courses.ts` does."""

from __future__ import annotations

import re
from typing import Any, Final

from consilium.formats.clinical.records import AnyRecord, dosage_steps, fold
from consilium.formats.fhir.display import ClinicalDate, mapping, number, select
from consilium.formats.fhir.dosage import time_unit
from consilium.formats.fhir.values import text

_DAY_S: Final = 86_400
_DAYS_PER_UNIT: Final = {"s": 1 / _DAY_S, "min": 1 / 1440, "h": 1 / 24, "d": 1, "wk": 7, "mo": 30, "a": 365}
_WRITTEN_LENGTH: Final = re.compile(r"\b(?:for|fur|x) ?(\d{1,3}) (?:(days?|tage?)|weeks?|wochen?)\b")
_CONTINUES: Final = re.compile(
    r"\b(then|thereafter|followed|repeat\w*|cycles?|dann|danach|anschlie\w*|wiederhol\w*|zyklus)"
)
"""Matches words such as "then" and "repeat", which suggest that the stated duration covers only part of the treatment.
"""
_UNCERTAINTY_DAYS: Final = {4: 366, 7: 31}
"""Maps the length of a partial date (a year, or a year and month) to how many days later the course may have begun."""


def days_of(duration: Any) -> float | None:
    """Return the length of a Duration in days, or None if its value or unit is unknown."""
    value, unit = number(mapping(duration).get("value")), time_unit(duration)
    return float(value) * _DAYS_PER_UNIT[unit] if value is not None and unit else None


def may_have_ended(record: AnyRecord, now: ClinicalDate) -> bool:
    """Return whether a course would be over if the patient began it on the date of its record."""
    if record.ended_on or record.starts_on or record.is_prohibition or not record.has("active", "unknown"):
        return False
    days_by_phase: dict[Any, float] = {}
    for step in dosage_steps(record.resource):
        days, sequence = _step_days(mapping(step)), number(mapping(step).get("sequence"))
        if days is None:
            return False
        days_by_phase[sequence] = max(days, days_by_phase.get(sequence, 0))
    elapsed_days = (now.start - record.date.start).total_seconds() / _DAY_S
    return bool(days_by_phase) and elapsed_days > sum(days_by_phase.values()) + _UNCERTAINTY_DAYS.get(
        len(record.date.iso), 1
    )


def _step_days(step: Any) -> float | None:
    """Return the longest time that a dosage step can last, or None if the step does not say."""
    repeat = mapping(next(iter(select(step, "timing.repeat")), None))
    if bounds := repeat.get("boundsDuration") or mapping(repeat.get("boundsRange")).get("high"):
        return None if text(mapping(bounds).get("comparator")).startswith(">") else days_of(bounds)
    if step.get("asNeededBoolean") or step.get("asNeededCodeableConcept"):
        return None
    count = number(repeat.get("countMax") or repeat.get("count"))
    period = days_of(
        {"value": repeat.get("periodMax") or repeat.get("period"), "code": repeat.get("periodUnit")}
    )
    if count == 1:
        return 1
    if count and period and not repeat.get("dayOfWeek"):
        return float(count) * period / (float(number(repeat.get("frequency")) or 1) or 1)
    dosage_text = fold(text(step.get("text")))
    length_match = _WRITTEN_LENGTH.search(dosage_text)
    return (
        int(length_match[1]) * (1 if length_match[2] else 7)
        if length_match and not _CONTINUES.search(dosage_text)
        else None
    )
