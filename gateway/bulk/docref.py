"""Select a chart's documents by type and period for `DocumentReference/$docref`.

The results include the patient summary, which is generated on demand.

Source: HL7 International Patient Access 1.0, OperationDefinition docref.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from consilium.formats.fhir.values import codes, parts
from consilium.gateway.charts.chart import Entry, OpenChart
from consilium.ingest.validation.periods import Interval, data_period

LOINC: Final = "http://loinc.org"
SUMMARY_TYPE: Final = "60591-5"


def documents(
    chart: OpenChart, types: Sequence[str], start: Interval | None, end: Interval | None
) -> list[Entry]:
    """Return the documents that overlap the period and have one of the `types` (`system|code` or `code`; empty for
    all).
    """
    return [
        one
        for one in chart.of_types(["DocumentReference"])
        if _is_of(one.resource.get("type"), types) and _covers(one, start, end)
    ]


def has_summary(types: Sequence[str], on_demand: bool | None) -> bool:
    """Return whether the request's filters include the on-demand patient summary."""
    return on_demand is not False and _is_of({"coding": [{"system": LOINC, "code": SUMMARY_TYPE}]}, types)


def summary_reference(chart: OpenChart, base: str, made: str) -> dict[str, Any]:
    """Return a DocumentReference for the patient's `$summary`. `made` is a FHIR instant."""
    coding = {"system": LOINC, "code": SUMMARY_TYPE, "display": "Patient summary Document"}
    patient = f"Patient/{chart.patient.hex()}"
    attachment = {
        "contentType": "application/fhir+json",
        "url": f"{base}/{patient}/$summary",
        "title": "Patient summary",
    }
    return {
        "resourceType": "DocumentReference",
        "status": "current",
        "type": {"coding": [coding]},
        "subject": {"reference": patient},
        "date": made,
        "description": "Generated on demand from the records that the reader may access",
        "content": [{"attachment": attachment}],
    }


def _is_of(concept: Any, types: Sequence[str]) -> bool:
    found = codes(concept)
    for one in types:
        system, bar, code = one.rpartition("|")
        if any(code == known[1] and (not bar or system == known[0]) for known in found):
            return True
    return not types


def _covers(entry: Entry, start: Interval | None, end: Interval | None) -> bool:
    """Return whether a document's care period, or else its date, overlaps the range.

    Undated documents always match.
    """
    context = next(iter(parts(entry.resource.get("context"))), {})
    found = data_period(context) or data_period(entry.resource)
    if found is None:
        return True
    is_over = start is not None and _before(found.end_ms, start.start_ms)
    is_ahead = end is not None and _before(end.end_ms, found.start_ms)
    return not is_over and not is_ahead


def _before(end_ms: int | None, start_ms: int | None) -> bool:
    """Return whether one period ends no later than another starts."""
    return end_ms is not None and start_ms is not None and end_ms <= start_ms
