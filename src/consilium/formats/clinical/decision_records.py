"""Build the records of a prescriber's decision about a medicine, and of a review of the list."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

from consilium.formats.clinical.decisions import (
    DECISION,
    DECISION_STATUSES,
    REVIEW,
    asserted_date,
    decision_of,
)
from consilium.formats.clinical.medications import MedicationGroup, medication_list, read_medications
from consilium.formats.clinical.records import AnyRecord, Record, RecordedResource, dosage_steps
from consilium.formats.clinical.states import MedicationStates, Overruling
from consilium.formats.clinical.substance_names import substance_key
from consilium.formats.fhir.display import date_at
from consilium.formats.fhir.values import Resource, parts
from consilium.formats.terminology import References

__all__ = [
    "MedicationGroup",
    "Record",
    "asserted_ms",
    "current_among",
    "decision",
    "decision_of",
    "dosage_steps",
    "instant",
    "overruling_among",
    "review",
    "substance_key",
]


def decision(kind: str, product: AnyRecord, cited_records: Sequence[AnyRecord]) -> dict[str, Any]:
    """Return a decision about the medicine of `product`. The caller adds the patient, prescriber, time and reason."""
    codings = [coding for concept in parts(list(product.concepts)) for coding in parts(concept.get("coding"))]
    return {
        "resourceType": "MedicationStatement",
        "extension": [{"url": DECISION, "valueCode": kind}],
        "status": DECISION_STATUSES[kind],
        "medicationCodeableConcept": {"text": product.title, **({"coding": codings} if codings else {})},
        "derivedFrom": [_reference(record) for record in cited_records],
    }


def review(reviewer: Resource, instant: str) -> dict[str, Any]:
    """Return the record of a review. It names no medicine, so that every reader of the list may see it."""
    return {
        "resourceType": "List",
        "extension": [{"url": REVIEW, "valueBoolean": True}],
        "status": "current",
        "mode": "snapshot",
        "title": "Medication review",
        "code": {"coding": [{"system": "http://loinc.org", "code": "10160-0"}], "text": "Medication review"},
        "date": instant,
        "source": reviewer,
    }


def current_among[EntryT: RecordedResource](
    records: Sequence[Record[EntryT]], now_ms: int
) -> list[Record[EntryT]]:
    """Return the records that keep a medicine on the list of a reader who sees only these, newest first."""
    references = References(record.resource for record in records)
    listed = medication_list(records, lambda url: references.resolve({"reference": url}, {}), date_at(now_ms))
    return [record for group in listed.groups if group.shown for record in group.basis]


def overruling_among[EntryT: RecordedResource](
    order: EntryT, entries: Sequence[EntryT], now_ms: int
) -> Overruling[EntryT] | None:
    """Return what would overrule an order in a chart that also has these confirmed entries."""
    references, now = References(entry.resource for entry in entries), date_at(now_ms)

    def find(url: str) -> Resource | None:
        return references.resolve({"reference": url}, {})

    records = read_medications([order, *entries], find, now)
    states = MedicationStates(records, find, now, lambda _: True)
    return next((states.overruling(record) for record in records if record.entry is order), None)


def instant(time_ms: int) -> str:
    """Return a time in the form in which decisions state it."""
    return datetime.fromtimestamp(time_ms / 1_000, UTC).isoformat(timespec="milliseconds")


def asserted_ms(record: AnyRecord) -> int:
    """Return when a decision was made."""
    return round(asserted_date(record).start.timestamp() * 1_000)


def _reference(record: AnyRecord) -> dict[str, Any]:
    reference: dict[str, Any] = {
        "reference": f"{record.type}/{record.resource['id']}",
        "display": record.title,
    }
    for identifier in parts(record.resource.get("identifier")):
        if identifier.get("system") and identifier.get("value"):
            reference.setdefault("identifier", {name: identifier[name] for name in ("system", "value")})
    return reference
