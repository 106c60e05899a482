"""Select a chart's documents by type and period for `DocumentReference/$docref`.

The results include the patient summary, which is generated on demand.

Source: HL7 US Core 6.1.0 and International Patient Access 1.0, OperationDefinition docref.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from consilium.formats.fhir.builders import coded
from consilium.formats.fhir.values import codes, parts
from consilium.gateway.charts.chart import Entry, OpenChart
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
    found = [
        one
        for one in chart.of_types(["DocumentReference"])
        if one.resource.get("status") != "entered-in-error"
        and _is_of(one.resource.get("type"), types)
        and _covers(one, start, end)
    ]
    return sorted(found, key=_start_ms, reverse=True)


def has_summary(types: Sequence[str]) -> bool:
    """Return whether the requested types include the on-demand patient summary."""
    return _is_of(coded(LOINC, SUMMARY_TYPE), types)


def summary_reference(chart: OpenChart, base: str, made: str) -> Entry:
    """Return a DocumentReference for the patient's `$summary`. `made` is a FHIR instant."""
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
        "date": made,
        "description": "Generated on demand from the records that the reader may access",
        "content": [{"attachment": attachment}],
    }
    return Entry("DocumentReference", identifier, "1", resource, b"", b"", b"", 0, patient=chart.patient)


def _is_of(concept: Any, types: Sequence[str]) -> bool:
    found = codes(concept)
    for one in types:
        system, bar, code = one.rpartition("|")
        if any(code == known[1] and (not bar or system == known[0]) for known in found):
            return True
    return not types


def _period(entry: Entry) -> Interval | None:
    """Return a document's care period, or else its date."""
    context = next(iter(parts(entry.resource.get("context"))), {})
    return data_period(context) or data_period(entry.resource)


def _start_ms(entry: Entry) -> int:
    period = _period(entry)
    return entry.recorded_ms if period is None or period.start_ms is None else period.start_ms


def _covers(entry: Entry, start: Interval | None, end: Interval | None) -> bool:
    """Return whether a document's period overlaps the range. Undated documents always match."""
    found = _period(entry)
    if found is None:
        return True
    is_over = start is not None and _before(found.end_ms, start.start_ms)
    is_ahead = end is not None and _before(end.end_ms, found.start_ms)
    return not is_over and not is_ahead


def _before(end_ms: int | None, start_ms: int | None) -> bool:
    """Return whether one period ends no later than another starts."""
    return end_ms is not None and start_ms is not None and end_ms <= start_ms
