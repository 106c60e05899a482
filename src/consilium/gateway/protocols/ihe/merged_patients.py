"""Give the Patient of a merged account the identifiers and names of the person's other accounts, so that a search by
any of them finds the person. Only search results have these additions, and no record changes.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from consilium.database.staff_merges import MergedPatient
from consilium.formats.fhir.values import parts
from consilium.gateway.shared.charts.chart import Entry, OpenChart


def with_other_identities(
    chart: OpenChart, patient: MergedPatient, other_entries: Sequence[Entry]
) -> OpenChart:
    """Return a chart whose Patient also has the details of `other_entries`, and links to the other accounts."""
    entry = chart.find("Patient", chart.patient.hex())
    if entry is None:
        return chart
    is_survivor = chart.patient == patient.survivor
    resource = dict(entry.resource)
    merged_identifiers = [json.loads(raw) for merge in patient.merges for raw in merge.identifiers]
    _extend(resource, "identifier", merged_identifiers, ("system", "value"))
    for element, key_fields in (("identifier", ("system", "value")), ("name", ("family", "given", "text"))):
        additions = [
            {**value, "use": "old"} if is_survivor else value
            for other_entry in other_entries
            for value in parts(other_entry.resource.get(element))
        ]
        _extend(resource, element, additions, key_fields)
    links = [
        {
            "other": {"reference": f"Patient/{account.hex()}"},
            "type": "replaces" if is_survivor else "replaced-by",
        }
        for account in (patient.accounts[1:] if is_survivor else patient.accounts[:1])
    ]
    _extend(resource, "link", links, ("other", "type"))
    joined_entry = replace(entry, resource=resource, body=b"")
    return replace(
        chart,
        entries=[joined_entry if chart_entry is entry else chart_entry for chart_entry in chart],
        index={},
    )


def _extend(
    resource: dict[str, Any], element: str, additions: Sequence[Mapping[str, Any]], key_fields: Sequence[str]
) -> None:
    values = list(parts(resource.get(element)))
    for addition in additions:
        if not any(all(value.get(name) == addition.get(name) for name in key_fields) for value in values):
            values.append(dict(addition))
    if values:
        resource[element] = values
