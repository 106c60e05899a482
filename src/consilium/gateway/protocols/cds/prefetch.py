"""Add the allergies and medicines that an EHR sends with its request (*prefetch* data) to the records that are checked.

For example, a nurse has just entered a penicillin allergy in the EHR, and the network does not have it yet. These
records count for one request. They are never stored, and they cannot end a medicine in the chart.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from consilium.formats.clinical.decisions import decision_of
from consilium.formats.decision_support import Chart, ChartRecord
from consilium.formats.fhir import values
from consilium.formats.terminology import MEDICATIONS
from consilium.formats.terminology.statuses import is_current
from consilium.formats.terminology.truth import Truth
from consilium.gateway.protocols.cds.charts import ReadableChart
from consilium.gateway.protocols.cds.messages import HookRequest

RESOURCES_MAX: Final = 500
_SOURCE: Final = "your EHR"
_TYPES: Final = ("AllergyIntolerance", *MEDICATIONS)
_INCOMPLETE: Final = (
    "Your EHR sent only some of its own allergies and medicines, so the others were not checked."
)
_COMPARED_ELEMENTS: Final = (
    *("resourceType", "status", "clinicalStatus", "verificationStatus", "criticality", "code", "reaction"),
    *("medicationCodeableConcept", "medicationReference", "authoredOn", "dateAsserted", "dosageInstruction"),
)


def sent_resources(request: HookRequest, drafts: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Return the prefetched allergies and medicines, without the draft orders themselves."""
    draft_names = {_name(draft) for draft in drafts if draft.get("id")}
    return [
        resource
        for resource_type in _TYPES
        for resource in request.prefetched(resource_type)
        if _name(resource) not in draft_names and not decision_of(resource)
    ]


def with_prefetched(
    readable: ReadableChart, request: HookRequest, resources: Sequence[dict[str, Any]], now_ms: int
) -> ReadableChart:
    """Return a chart with those of the `sent_resources` that it lacks, and a gap if some are missing. This blocks."""
    chart = readable.chart
    known_contents = {_content(record.resource) for record in chart.of_types(*_TYPES) if record.is_confirmed}
    new_resources = [
        resource
        for resource in resources
        if _content(resource) not in known_contents
        and (resource["resourceType"] not in MEDICATIONS or is_current(resource, chart.today) is not Truth.NO)
    ]
    is_incomplete = len(new_resources) > RESOURCES_MAX or any(
        map(_is_partial, (request.prefetch or {}).values())
    )
    gaps = [*readable.gaps, *([_INCOMPLETE] if is_incomplete else [])]
    if not new_resources:
        return replace(readable, gaps=gaps)
    added_resources = (*new_resources[:RESOURCES_MAX], *request.prefetched("Medication")[:RESOURCES_MAX])
    records = [
        *readable.entries,
        *(ChartRecord(resource, _SOURCE, "", now_ms) for resource in added_resources),
    ]
    return replace(readable, chart=Chart(records, chart.rules, chart.today), gaps=gaps)


def _name(resource: Mapping[str, Any]) -> str:
    return f"{resource.get('resourceType')}/{resource.get('id')}"


def _content(resource: Mapping[str, Any]) -> str:
    return repr([resource.get(name) for name in _COMPARED_ELEMENTS])


def _is_partial(result: Any) -> bool:
    """Return whether the result of a prefetch query is an error, or only the first of several pages."""
    return any(
        part.get("resourceType") == "OperationOutcome"
        or any(link.get("relation") == "next" for link in values.parts(part.get("link")))
        for part in values.parts(result)
    )
