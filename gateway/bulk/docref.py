"""The documents of a chart, as `DocumentReference/$docref` asks for them: by type, and by the time that they cover.

The patient's summary is among them: it is put together when somebody reads it.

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
    """The documents of these types (`system|code` or `code`, all without any) that cover some of the time."""
    return [
        one
        for one in chart.of_types(["DocumentReference"])
        if _is_of(one.resource.get("type"), types) and _covers(one, start, end)
    ]


def has_summary(types: Sequence[str], on_demand: bool | None) -> bool:
    """Whether the summary is among the documents that are asked for."""
    return on_demand is not False and _is_of({"coding": [{"system": LOINC, "code": SUMMARY_TYPE}]}, types)


def summary_reference(chart: OpenChart, base: str, made: str) -> dict[str, Any]:
    """Where the summary is read. `made` is an instant."""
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
        "description": "Put together when it is read, from the records that the reader may read",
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
    """Whether the care that a document is about, or else its date, lies within. What has no date is left in."""
    context = next(iter(parts(entry.resource.get("context"))), {})
    found = data_period(context) or data_period(entry.resource)
    if found is None:
        return True
    is_over = start is not None and _before(found.end_ms, start.start_ms)
    is_ahead = end is not None and _before(end.end_ms, found.start_ms)
    return not is_over and not is_ahead


def _before(end_ms: int | None, start_ms: int | None) -> bool:
    """Whether a period that ends there is over when another starts."""
    return end_ms is not None and start_ms is not None and end_ms <= start_ms
