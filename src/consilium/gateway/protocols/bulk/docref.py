"""Select a chart's documents by type and period for `DocumentReference/$docref`.

The results include the patient summary, which is generated on demand.

Source: HL7 US Core 6.1.0 and International Patient Access 1.0, OperationDefinition docref.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from consilium.formats import strict
from consilium.formats.fhir.builders import coded
from consilium.formats.fhir.values import codes, parts
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.ingest.validation.periods import Interval, data_period

LOINC: Final = "http://loinc.org"
SUMMARY_TYPE: Final = "60591-5"
SUMMARY_PREFIX: Final = "summary-"
"""The id of the summary's DocumentReference is this prefix and the patient's id."""
_CATEGORIES: Final = "http://hl7.org/fhir/us/core/CodeSystem/us-core-documentreference-category"


def documents(
    chart: OpenChart, types: Sequence[str], start: Interval | None, end: Interval | None
) -> list[Entry]:
    """Return the documents that overlap the period and have one of the `types`, newest first.

    A type is `system|code` or `code`, and no types means all. Documents that were entered in error are omitted.
    """
    matching_documents = [
        document
        for document in chart.of_types(["DocumentReference"])
        if document.resource.get("status") != "entered-in-error"
        and _matches_type(document.resource.get("type"), types)
        and _covers(document, start, end)
    ]
    return sorted(matching_documents, key=_start_ms, reverse=True)


def has_summary(types: Sequence[str]) -> bool:
    """Return whether the requested types include the on-demand patient summary."""
    return _matches_type(coded(LOINC, SUMMARY_TYPE), types)


def summary_reference(chart: OpenChart, base: str, generated_at: str) -> Entry:
    """Return a DocumentReference for the patient's `$summary`. `generated_at` is a FHIR instant."""
    identifier = f"{SUMMARY_PREFIX}{chart.patient.hex()}"
    patient = f"Patient/{chart.patient.hex()}"
    attachment = {
        "contentType": "application/fhir+json",
        "url": f"{base}/{patient}/$summary",
        "title": "Patient summary",
    }
    resource = {
        "resourceType": "DocumentReference",
        "id": identifier,
        "status": "current",
        "type": coded(LOINC, SUMMARY_TYPE, display="Patient summary Document"),
        "category": [coded(_CATEGORIES, "clinical-note")],
        "subject": {"reference": patient},
        "date": generated_at,
        "description": "Generated on demand from the records that the reader may access",
        "content": [{"attachment": attachment}],
    }
    return Entry("DocumentReference", identifier, "1", resource, b"", b"", b"", 0, patient=chart.patient)


def _matches_type(concept: Any, types: Sequence[str]) -> bool:
    concept_codes = codes(concept)
    for type_token in types:
        system, separator, code = type_token.rpartition("|")
        if any(
            code == concept_code[1] and (not separator or system == concept_code[0])
            for concept_code in concept_codes
        ):
            return True
    return not types


def _period(document: Entry) -> Interval | None:
    """Return a document's care period, or else its date."""
    context = next(iter(parts(document.resource.get("context"))), {})
    zone = strict.date_zone()
    return data_period(context, zone) or data_period(document.resource, zone)


def _start_ms(document: Entry) -> int:
    period = _period(document)
    return document.recorded_ms if period is None or period.start_ms is None else period.start_ms


def _covers(document: Entry, start: Interval | None, end: Interval | None) -> bool:
    """Return whether a document's period overlaps the range. Undated documents always match."""
    period = _period(document)
    if period is None:
        return True
    ends_too_early = start is not None and _before(period.end_ms, start.start_ms)
    starts_too_late = end is not None and _before(end.end_ms, period.start_ms)
    return not ends_too_early and not starts_too_late


def _before(end_ms: int | None, start_ms: int | None) -> bool:
    """Return whether one period ends no later than another starts."""
    return end_ms is not None and start_ms is not None and end_ms <= start_ms
