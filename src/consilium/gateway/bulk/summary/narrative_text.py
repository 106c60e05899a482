"""Render a record's content, date and author as text for the summary's narrative. Nothing is truncated."""

from __future__ import annotations

from typing import Any, Final

from consilium.client.operations.charts.accounting_export import NO_NAMES, Names
from consilium.formats.fhir.display import (
    ClinicalDate,
    concept_text,
    join,
    mapping,
    qualified,
    recorded_name,
    select,
)
from consilium.formats.fhir.dosage import dosage_text
from consilium.formats.fhir.values import Resource, code, parts, text
from consilium.gateway.bulk.summary.courses import may_have_ended
from consilium.gateway.bulk.summary.directives import provisions_text
from consilium.gateway.bulk.summary.records import Record, dosage_steps, modifier_urls, resolve, status_text
from consilium.gateway.bulk.summary.results import (
    SEVERE,
    flag_text,
    reactions,
    reference_range_text,
    value_text,
)
from consilium.gateway.charts.chart import OpenChart

_SAID_BY: Final = (
    *("asserter", "recorder", "informationSource", "requester", "author", "performer", "interpreter"),
    "source",
)
_USUAL_STATUSES: Final = ("active", "final", "confirmed")
_COMPLETED_IS_USUAL: Final = ("Immunization", "Procedure", "MedicationDispense", "MedicationAdministration")


def when(record: Record) -> str:
    """Return the clinical date as precise as it was recorded, or else the date of recording."""
    if record.own_date is None:
        return f"recorded {record.date.iso[:10]}"
    return f"{record.own_date.iso[:10]} {record.own_date.time}".strip()


def what(record: Record, chart: OpenChart, now: ClinicalDate) -> str:
    """Describe a record with its values and warnings."""
    resource = record.resource
    found = [
        _value(record),
        *(_result(concept_text(part.get("code")), part) for part in parts(resource.get("component"))),
    ]
    for reference in select(resource, "result") + select(resource, "hasMember"):
        found.append(_member(resolve(resource, reference, chart), reference))
    found += [text(resource.get("conclusion")), *map(concept_text, select(resource, "conclusionCode"))]
    found += [f"Note: {note}" for note in map(text, select(resource, "note.text")) if note]
    return join([join([record.title, join(found, "; ")], ": "), *warnings(record, now)], ". ")


def warnings(record: Record, now: ClinicalDate) -> list[str]:
    """Return what the modifier elements say, unless readers would assume it."""
    resource, kind = record.resource, record.entry.type
    usual = (*_USUAL_STATUSES, *(["completed"] if kind in _COMPLETED_IS_USUAL else []))
    intent, modifiers = text(resource.get("intent")), join(dict.fromkeys(modifier_urls(resource)))
    is_severe = (
        any(rank >= SEVERE for rank, _ in reactions(resource)) if kind == "AllergyIntolerance" else False
    )
    is_visit_diagnosis = "encounter-diagnosis" in code(resource.get("category")) and not resource.get(
        "clinicalStatus"
    )
    is_no_order = intent in ("proposal", "option") or (intent == "plan" and kind != "CarePlan")
    found = [
        record.is_prohibition and "Do not give or take",
        kind == "ServiceRequest"
        and resource.get("doNotPerform") not in (None, False, "false")
        and "Do not perform",
        "High risk" if resource.get("criticality") == "high" else is_severe and "Severe reaction",
        *(status_text(status) for status in record.statuses if status not in usual),
        is_no_order and f"{intent.capitalize()}, not an order",
        resource.get("isSubpotent") is True and "The dose may not have been fully effective",
        record.ended and f"Ended {record.ended.day}",
        may_have_ended(record, now)
        and "This course may have ended. The record gives its length, but no end date.",
        is_visit_diagnosis and "Diagnosis of one visit, without a current status",
        record.starts and f"Starts {record.starts.day}",
        modifiers
        and f"This record has an extension or rule that may change its meaning ({modifiers}). Read the source.",
    ]
    return [warning for warning in found if isinstance(warning, str) and warning]


def who(record: Record, chart: OpenChart, names: Names = NO_NAMES) -> str:
    """Return the person whom the resource names as its source, and the institution that recorded it."""
    if record.entry.is_patient_supplied:
        return "patient-supplied"
    resource, author = record.resource, record.entry.author
    institution = names.get(author, f"institution {author.hex()}")
    for name in _SAID_BY:
        for participant in parts(resource.get(name)):
            reference = participant.get("actor") or participant
            person = _person_name(mapping(resolve(resource, reference, chart))) or recorded_name(reference)
            if person:
                return join([person, institution])
    return institution


def _value(record: Record) -> str:
    resource = record.resource
    if record.entry.type == "Observation":
        focus = join(recorded_name(target) or "another subject" for target in select(resource, "focus"))
        return qualified(_result("", resource), focus and f"about {focus}")
    if record.entry.type == "AllergyIntolerance":
        return join(name for _, name in reactions(resource))
    if record.entry.type == "Consent":
        return provisions_text(resource)
    details = select(resource, "severity") + select(resource, "bodySite")
    return dosage_text(dosage_steps(resource)) or join(map(concept_text, details))


def _result(name: str, holder: Resource) -> str:
    limits = reference_range_text(holder)
    return qualified(
        join([name, value_text(holder)], " "), flag_text(holder), limits and f"reference range {limits}"
    )


def _member(member: Resource | None, reference: Any) -> str:
    """Describe a member of a panel. The value of one that was entered in error is not shown."""
    if member is None:
        return qualified(recorded_name(reference) or "A result", "not available in this chart")
    name = concept_text(member.get("code"))
    statuses = sorted(code(member.get("status")) - {"final"})
    if "entered-in-error" in statuses:
        return qualified(name, "entered in error")
    components = (_result(concept_text(part.get("code")), part) for part in parts(member.get("component")))
    notes = [
        *map(status_text, statuses),
        "has further results in the source" if member.get("hasMember") else "",
        "has a modifier extension in the source" if any(modifier_urls(member)) else "",
    ]
    return qualified(join([_result(name, member), *components]), *notes)


def _person_name(resource: Resource) -> str:
    name = resource.get("name")
    for human in sorted(parts(name), key=lambda human: human.get("use") in ("old", "maiden")):
        words = [*select(human, "prefix"), *select(human, "given"), human.get("family")]
        if found := text(human.get("text")) or " ".join(filter(None, map(text, words))):
            return found
    return text(name)
