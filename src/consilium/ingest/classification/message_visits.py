"""Give a letter from an HL7 v2 message the visit that the message names, for classification only.

An MDM or ORU message creates no Encounter, so its PV1 segment survives only in the stored original. Without it, a
letter from a psychiatric ward would look like any other.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from consilium.formats.fhir.values import parts
from consilium.ingest.classification.letters import is_narrative
from consilium.ingest.classification.links import VISIT_NUMBER, SourcedResource, plain_reference
from consilium.ingest.classification.table import Table

_HL7_MEDIA_TYPE: Final = "x-application/hl7-v2+er7"
_VISIT_ID: Final = "visit-of-the-message"
_LOCATION_FIELD, _SERVICE_FIELD, _NUMBER_FIELD, _REASON_FIELD = 3, 10, 19, 3


def with_message_visits(resources: Sequence[SourcedResource], table: Table) -> list[SourcedResource]:
    """Return the resources, with a copy that contains its visit in place of each letter from an HL7 v2 message."""
    visits_by_reference = {
        plain_reference(str(related.get("reference"))): visit
        for _, resource in resources
        if resource.get("resourceType") == "DocumentReference" and (visit := _visit_in(resource))
        for context in parts(resource.get("context"))
        for related in parts(context.get("related"))
    }
    completed_resources = []
    for full_url, resource in resources:
        names = (plain_reference(full_url or ""), f"{resource.get('resourceType')}/{resource.get('id')}")
        own_visit = next(filter(None, map(visits_by_reference.get, names)), None)
        completed = (
            _with_visit(resource, own_visit) if own_visit and is_narrative(resource, table) else resource
        )
        completed_resources.append(SourcedResource(full_url, completed))
    return completed_resources


def visit_names(resource: Mapping[str, Any]) -> dict[str, list[str]]:
    """Map the resources that were converted from a stored HL7 v2 message to the name of the message's visit."""
    if resource.get("resourceType") != "DocumentReference" or not (visit := _visit_in(resource)):
        return {}
    names = [f"{VISIT_NUMBER}|{number['value']}" for number in visit["identifier"] if number["value"]]
    links = (
        related for context in parts(resource.get("context")) for related in parts(context.get("related"))
    )
    return {plain_reference(str(link.get("reference"))): names for link in links}


def _with_visit(letter: Mapping[str, Any], visit: Mapping[str, Any]) -> dict[str, Any]:
    numbers = [identifier["value"] for identifier in visit["identifier"] if identifier["value"]]
    references = [f"#{_VISIT_ID}", *(f"{VISIT_NUMBER}|{number}" for number in numbers)]
    return {
        **letter,
        "contained": [*parts(letter.get("contained")), visit],
        "encounter": [
            *parts(letter.get("encounter")),
            *({"reference": reference} for reference in references),
        ],
    }


def _visit_in(original: Mapping[str, Any]) -> dict[str, Any] | None:
    """Return an Encounter with the number, ward, service and reason of the visit in a stored HL7 v2 message."""
    attachments = (
        part for content in parts(original.get("content")) for part in parts(content.get("attachment"))
    )
    attachment = next((part for part in attachments if part.get("contentType") == _HL7_MEDIA_TYPE), {})
    try:
        message = base64.b64decode(str(attachment.get("data", ""))).decode(errors="replace")
    except ValueError:
        return None
    if (delimiters := re.search(r"MSH(\S)(\S)", message)) is None:
        return None
    segments = [line.split(delimiters[1]) for line in re.split(r"[\r\n]+", message) if line.startswith("PV")]

    def components(name: str, number: int) -> list[str]:
        return [
            component
            for fields in segments
            if fields[0] == name and len(fields) > number
            for component in fields[number].split(delimiters[2])
        ]

    names = [*components("PV1", _LOCATION_FIELD), *components("PV1", _SERVICE_FIELD)]
    return {
        "resourceType": "Encounter",
        "id": _VISIT_ID,
        "identifier": [{"value": number} for number in components("PV1", _NUMBER_FIELD)[:1]],
        "type": [{"text": name} for name in names if name],
        "reasonCode": [{"text": " ".join(components("PV2", _REASON_FIELD))}],
    }
