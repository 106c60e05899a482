"""Decide from a resource's modifier elements whether what it describes is true of the patient.

Source: the elements that FHIR R4 marks as modifiers, and their required value sets.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date
from typing import Any, Final

from consilium.formats import dates
from consilium.formats.fhir import values
from consilium.formats.fhir.values import Resource, objects
from consilium.formats.terminology.quantities import Quantity
from consilium.formats.terminology.truth import Truth

REFILL_GAP_DAYS: Final = 90
"""For this long after a dispensed supply has run out, the patient may still be taking the medication."""
LOOKBACK_DAYS: Final = 365
"""For this long after an administration, or a dispense of unknown duration, the treatment may be continuing."""

OVERRULED: Final = {"system": "urn:consilium:written", "code": "overruled"}
"""The tag that an opened chart gives a medication record whose own status no longer applies."""

_NEVER: Final = frozenset(
    {"entered-in-error", "refuted", "not-done", "not-taken", "cancelled", "declined", "draft", "proposal"}
)
_CERTAIN: Final = frozenset(
    {
        *("active", "completed", "in-progress", "on-hold", "stopped", "ended", "revoked", "recorded", "finished"),
        *("final", "amended", "corrected", "appended", "preliminary", "confirmed"),
        *("plan", "order", "original-order", "reflex-order", "filler-order", "instance-order"),
    }
)  # fmt: skip
"""The statuses and intents which confirm what a resource states. With another one, such as `unconfirmed` or a local
code, the statement is uncertain.
"""
_ENDED: Final = frozenset({"stopped", "ended", "revoked", "inactive", "resolved"})
_PAUSED: Final = frozenset({"on-hold", "remission"})
_EVENTS: Final = ("MedicationAdministration", "MedicationDispense")
"""The resource types for which `completed` means that the medication was given, and not that the treatment is over."""
_EVENT_TIMES: Final = ("whenHandedOver", "whenPrepared", "effectiveDateTime", "occurenceDateTime")
"""The elements that hold an event's time. FHIR R5 spells `occurence` this way in MedicationAdministration."""
_STATUS_BY_SNOMED_CODE: Final = {"410605003": "confirmed", "410594000": "refuted", "413322009": "resolved"}
"""SNOMED CT codes that some systems send instead of FHIR's."""


def occurred(resource: Resource) -> Truth:
    """Return whether a resource states something that is, or once was, true of the patient."""
    status_sets = [_status_codes(resource.get(name)) for name in ("status", "verificationStatus", "intent")]
    status_sets.append(_status_codes(resource.get("clinicalStatus")) & _NEVER)
    adherence = {
        status
        for element in values.parts(resource.get("adherence"))
        for status in _status_codes(element.get("code"))
    }
    is_negated = any(resource.get(name) is True for name in ("doNotPerform", "notGiven", "notDone"))
    if resource.get("implicitRules") or any(
        element.get("modifierExtension") for element in objects(resource)
    ):
        return Truth.NO if "entered-in-error" in status_sets[0] | status_sets[1] else Truth.UNKNOWN
    if is_negated or resource.get("taken") == "n" or any(statuses & _NEVER for statuses in status_sets):
        return Truth.NO
    if "not-taking" in adherence or any(statuses and not statuses & _CERTAIN for statuses in status_sets):
        return Truth.UNKNOWN
    return Truth.YES


def is_current(resource: Resource, today: date) -> Truth:
    """Return whether a diagnosis or medication applies today. A diagnosis or order without an end applies."""
    statuses = _status_codes(resource.get("status")) | _status_codes(resource.get("clinicalStatus"))
    is_event = resource.get("resourceType") in _EVENTS
    if statuses & _ENDED or ("completed" in statuses and not is_event) or _is_overruled(resource):
        return Truth.NO
    if statuses & _PAUSED:
        return occurred(resource) & Truth.UNKNOWN
    if is_event:
        is_recent = _is_recent(resource, today)
        is_contradicted = is_recent is Truth.NO and "in-progress" in statuses
        return occurred(resource) & (Truth.UNKNOWN if is_contradicted else is_recent)
    has_ended = Truth.any(_has_ended(resource, today))
    if has_ended is Truth.YES and statuses & {"active", "recurrence", "relapse"}:
        has_ended = Truth.UNKNOWN  # The status contradicts the date.
    return occurred(resource) & ~has_ended


def _is_overruled(resource: Resource) -> bool:
    tags = (tag for meta in values.parts(resource.get("meta")) for tag in values.parts(meta.get("tag")))
    return any(OVERRULED.items() <= tag.items() for tag in tags)


def _is_recent(event: Resource, today: date) -> Truth:
    """Return whether a dispense or an administration shows that the patient is on the medication today."""
    period = next(iter(values.parts(event.get("effectivePeriod") or event.get("occurencePeriod"))), {})
    time = next((event[name] for name in _EVENT_TIMES if event.get(name)), None)
    try:
        start = dates.parse(values.text(time or period.get("start") or period.get("end")))
        end = dates.parse(values.text(period["end"])) if period.get("end") else start
    except ValueError:
        return Truth.UNKNOWN
    if start.last_day > today:
        return Truth.UNKNOWN
    supply_days = _supply_days(event)
    if (today - end.start.date()).days < (supply_days or 1):
        return Truth.YES
    limit_days = supply_days + REFILL_GAP_DAYS if supply_days else LOOKBACK_DAYS
    return Truth.NO if (today - end.last_day).days > limit_days else Truth.UNKNOWN


def _supply_days(dispense: Resource) -> float:
    """Return the days that a dispense lasts, or 0 if it does not say."""
    supply = Quantity.of(dispense.get("daysSupply"))
    if supply is not None and supply.unit:
        supply = supply.to("d")
    return 0 if supply is None or supply.comparator else max(float(supply.value), 0)


def _has_ended(resource: Resource, today: date) -> Iterator[Truth]:
    periods = values.parts(resource.get("abatementPeriod"))
    if resource.get("resourceType") == "MedicationStatement":
        periods += values.parts(resource.get("effectivePeriod"))
    dosages = values.parts(resource.get("dosageInstruction") or resource.get("dosage"))
    dosage_periods = [_bounds(dosage) for dosage in dosages]
    if dosage_periods and all(course.get("end") for course in dosage_periods):
        periods.append({"end": max(str(course["end"]) for course in dosage_periods)})
    for end in filter(None, (resource.get("abatementDateTime"), *(period.get("end") for period in periods))):
        try:
            span = dates.parse(str(end))
        except ValueError:
            yield Truth.UNKNOWN
        else:
            yield (
                Truth.YES
                if span.last_day < today
                else Truth.NO
                if span.start.date() >= today
                else Truth.UNKNOWN
            )
    if any(resource.get(f"abatement{type_suffix}") for type_suffix in ("Age", "Range", "String", "Boolean")):
        yield Truth.YES


def _bounds(dosage: Resource) -> Resource:
    """Return the period in which a dosage applies, or an empty one."""
    elements = [dosage]
    for name in ("timing", "repeat", "boundsPeriod"):
        elements = [part for element in elements for part in values.parts(element.get(name))]
    return elements[0] if elements else {}


def _status_codes(status: Any) -> set[str]:
    codes = values.code(status) - {""} or {
        values.text(concept.get("text")) for concept in values.parts(status)
    }
    return {_STATUS_BY_SNOMED_CODE.get(code, code.strip().casefold()) for code in codes if code}
