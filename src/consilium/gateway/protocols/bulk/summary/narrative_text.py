"""Render a record's content, date and author as text for the summary's narrative. Nothing is truncated."""

from __future__ import annotations

from typing import Any, Final

from consilium.client.operations.charts.accounting_export import NO_NAMES, Names
from consilium.formats.clinical.courses import may_have_ended
from consilium.formats.clinical.decisions import is_review
from consilium.formats.clinical.directives import provisions_text
from consilium.formats.clinical.records import dosage_steps, modifier_urls, status_text
from consilium.formats.fhir.display import (
    ClinicalDate,
    clinical_date,
    concept_text,
    date_at,
    join,
    mapping,
    qualified,
    recorded_name,
    select,
)
from consilium.formats.fhir.dosage import dosage_text
from consilium.formats.fhir.partly_converted import PARTLY_CONVERTED, unconverted_text, warning_text
from consilium.formats.fhir.values import Resource, code, parts, text
from consilium.formats.file_types import without_markup
from consilium.gateway.protocols.bulk.summary.records import Record, resolve
from consilium.gateway.protocols.bulk.summary.results import (
    SEVERE,
    flag_text,
    reactions,
    reference_range_text,
    specimen_text,
    value_text,
)
from consilium.gateway.shared.charts.chart import OpenChart

_SOURCE_ELEMENTS: Final = (
    *("asserter", "recorder", "informationSource", "requester", "author", "performer", "interpreter"),
    "source",
)
_USUAL_STATUSES: Final = ("active", "final", "confirmed")
_COMPLETED_IS_USUAL: Final = ("Immunization", "Procedure", "MedicationDispense", "MedicationAdministration")


def date_text(record: Record) -> str:
    """Return the clinical date as precise as it was recorded, or else the date of recording."""
    if record.own_date is None:
        return f"recorded {record.date.iso[:10]}"
    return f"{record.own_date.iso[:10]} {record.own_date.time}".strip()


def content_text(record: Record, chart: OpenChart, now: ClinicalDate) -> str:
    """Describe a record with its values and warnings."""
    resource = record.resource
    details = [
        _value_text(record),
        *(_result_text(concept_text(part.get("code")), part) for part in parts(resource.get("component"))),
    ]
    for reference in select(resource, "result") + select(resource, "hasMember"):
        details.append(_member_text(resolve(resource, reference, chart), reference, chart))
    details += [
        without_markup(text(resource.get("conclusion"))),
        *map(concept_text, select(resource, "conclusionCode")),
    ]
    details += [
        f"Reason: {reason}" for reason in map(concept_text, select(resource, "statusReason")) if reason
    ]
    notes = map(text, select(resource, "note.text"))
    details += [
        f"Note: {note}" for note in notes if note not in ("", warning_text(unconverted_text(resource)))
    ]
    line = join([record.title, join(details, "; ")], ": ")
    return join([line, _specimen_warning(resource, chart), *warnings(record, now)], ". ")


def warnings(record: Record, now: ClinicalDate) -> list[str]:
    """Return warnings about a record's modifier elements, except for the statuses that a reader would assume."""
    resource, resource_type = record.resource, record.entry.type
    usual_statuses = (*_USUAL_STATUSES, *(["completed"] if resource_type in _COMPLETED_IS_USUAL else []))
    intent, modifiers = text(resource.get("intent")), _unknown_modifiers(resource)
    is_severe = (
        any(rank >= SEVERE for rank, _ in reactions(resource))
        if resource_type == "AllergyIntolerance"
        else False
    )
    is_visit_diagnosis = "encounter-diagnosis" in code(resource.get("category")) and not resource.get(
        "clinicalStatus"
    )
    is_not_order = intent in ("proposal", "option") or (intent == "plan" and resource_type != "CarePlan")
    possible_warnings = [
        record.is_prohibition and "Do not give or take",
        resource_type == "ServiceRequest"
        and resource.get("doNotPerform") not in (None, False, "false")
        and "Do not perform",
        warning_text(unconverted_text(resource)),
        resource_type == "MedicationDispense" and "Only a dispense is recorded. Current use is unknown",
        "High risk" if resource.get("criticality") == "high" else is_severe and "Severe reaction",
        *(status_text(status) for status in record.statuses if status not in usual_statuses),
        is_not_order and f"{intent.capitalize()}, not an order",
        resource.get("isSubpotent") is True and "The dose may not have been fully effective",
        record.ended_on and f"Ended {record.ended_on.day}",
        may_have_ended(record, now)
        and "This course may have ended. The record gives its length, but no end date.",
        is_visit_diagnosis and "Diagnosis of one visit, without a current status",
        record.starts_on and f"Starts {record.starts_on.day}",
        modifiers
        and f"This record has an extension or rule that may change its meaning ({modifiers}). Read the source.",
    ]
    return [warning for warning in possible_warnings if isinstance(warning, str) and warning]


def review_text(chart: OpenChart) -> str:
    """Say who last reviewed the medication list and when, or return an empty string."""
    reviews = [
        entry
        for entry in chart.of_types(["List"])
        if entry.confirmed and not entry.is_patient_supplied and is_review(entry.resource)
    ]
    if not reviews:
        return ""
    review = max(reviews, key=lambda entry: entry.recorded_ms)
    date = clinical_date(review.resource.get("date")) or date_at(review.recorded_ms)
    return (
        f"{recorded_name(review.resource.get('source')) or 'A clinician'} reviewed this list on {date.day}."
    )


def author_text(record: Record, chart: OpenChart, names: Names = NO_NAMES) -> str:
    """Return the person whom the resource names as its source, and the institution that recorded it."""
    if record.entry.is_patient_supplied:
        return "patient-supplied"
    resource, author = record.resource, record.entry.author
    institution = names.get(author, f"institution {author.hex()}")
    for name in _SOURCE_ELEMENTS:
        for participant in parts(resource.get(name)):
            reference = participant.get("actor") or participant
            person = _person_name(mapping(resolve(resource, reference, chart))) or recorded_name(reference)
            if person:
                return join([person, institution])
    return institution


def _value_text(record: Record) -> str:
    resource = record.resource
    if record.entry.type == "Observation":
        focus = join(recorded_name(target) or "another subject" for target in select(resource, "focus"))
        return qualified(_result_text("", resource), focus and f"about {focus}")
    if record.entry.type == "AllergyIntolerance":
        return join(name for _, name in reactions(resource))
    if record.entry.type == "Consent":
        return provisions_text(resource)
    details = select(resource, "severity") + select(resource, "bodySite")
    return dosage_text(dosage_steps(resource)) or join(map(concept_text, details))


def _result_text(name: str, observation: Resource) -> str:
    range_text = reference_range_text(observation)
    return qualified(
        join([name, without_markup(value_text(observation))], " "),
        flag_text(observation),
        range_text and f"reference range {range_text}",
    )


def _unknown_modifiers(resource: Resource) -> str:
    is_marked = bool(unconverted_text(resource))
    return join(
        dict.fromkeys(url for url in modifier_urls(resource) if not (is_marked and url == PARTLY_CONVERTED))
    )


def _specimen_warning(resource: Resource, chart: OpenChart) -> str:
    specimens = (resolve(resource, reference, chart) for reference in select(resource, "specimen"))
    conditions = join(dict.fromkeys(map(specimen_text, specimens)))
    return conditions and f"Specimen: {conditions}"


def _member_text(member: Resource | None, reference: Any, chart: OpenChart) -> str:
    """Describe a member of a panel. The value of one that was entered in error is not shown."""
    if member is None:
        return qualified(recorded_name(reference) or "A result", "not available in this chart")
    name = concept_text(member.get("code"))
    statuses = sorted(code(member.get("status")) - {"final"})
    if "entered-in-error" in statuses:
        return qualified(name, "entered in error")
    components = (
        _result_text(concept_text(part.get("code")), part) for part in parts(member.get("component"))
    )
    notes = [
        *map(status_text, statuses),
        "has further results in the source" if member.get("hasMember") else "",
        "has a modifier extension in the source" if _unknown_modifiers(member) else "",
        _specimen_warning(member, chart),
        warning_text(unconverted_text(member)),
    ]
    return qualified(join([_result_text(name, member), *components]), *notes)


def _person_name(resource: Resource) -> str:
    name = resource.get("name")
    for human_name in sorted(parts(name), key=lambda human_name: human_name.get("use") in ("old", "maiden")):
        name_parts = [*select(human_name, "prefix"), *select(human_name, "given"), human_name.get("family")]
        if full_name := text(human_name.get("text")) or " ".join(filter(None, map(text, name_parts))):
            return full_name
    return text(name)
