"""Decide from a chart whether a person has met a monthly goal."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from datetime import date
from typing import Final

from consilium.appkit import PersonChart
from consilium.applications.rewards.model.goals import Goal, Outcome
from consilium.formats import Resource, adherence, dates, values

RESOURCE_TYPES: Final[dict[Goal, tuple[str, ...]]] = {
    "adherence": adherence.RESOURCE_TYPES,
    "readings": ("Bundle",),
}
READING_DAYS_MIN: Final = 16
"""The days with a home reading that a month needs. The US billing code for remote monitoring (99454) needs as many."""

_VALID_STATUSES: Final = ("final", "amended", "corrected")
_VALUE_ELEMENTS: Final = ("valueQuantity", "valueSampledData")


def outcome_of(goal: Goal, person: PersonChart, month_end: date) -> Outcome:
    """Return whether a goal was met in the month that ends on `month_end`. This call blocks.

    Both goals concern ordinary care, so a patient need not share sensitive categories for an answer. A record that
    the patient has supplied never earns a reward.
    """
    if goal == "adherence":
        results = adherence.measure(person.chart, month_end)
        statuses = {result.status for result in results if result.is_main_class}
        is_met, is_uncertain = "adherent" in statuses, "unknown" in statuses
    else:
        records = [record for record in person.chart.of_types("Bundle") if not record.is_patient_supplied]
        days = {day for record in records for day in _reading_days(record.resource)}
        is_met = sum(month_end.replace(day=1) <= day <= month_end for day in days) >= READING_DAYS_MIN
        is_uncertain = False
    if is_met:
        return "met"
    return "unknown" if is_uncertain or person.general_unknown_reason else "not-met"


def _reading_days(bundle: Resource) -> Iterator[date]:
    """Yield the local day of each valid reading, if the bundle is a daily record of the devices application."""
    resources = values.resources(bundle)
    if not resources or resources[0].get("type") != {"text": "Readings at home"}:
        return
    for resource in resources:
        elements = [resource, *values.parts(resource.get("component"))]
        has_value = any(name in element for element in elements for name in _VALUE_ELEMENTS)
        if has_value and resource.get("status") in _VALID_STATUSES:
            period = next(iter(values.parts(resource.get("effectivePeriod"))), {})
            # A device without a clock has only the time at which its reading arrived.
            time = resource.get("effectiveDateTime") or period.get("start") or resource.get("issued")
            with suppress(ValueError):
                yield dates.parse(values.text(time)).start.date()
