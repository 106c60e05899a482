"""Extract contained allergies, medications and diagnoses from sensitive documents as separate records.

Withholding a document also hides its contained resources, so a clinician could miss an allergy. Each such resource
is therefore stored again in its own sensitivity category, with the contained resources that it references.
Documents restricted by a security label or by law are not split, because that restriction covers all their content.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from consilium.contracts.kernel.classes import GENERAL
from consilium.formats.fhir.values import references
from consilium.ingest.classification.classifier import Classified, classify, is_withheld_by_label
from consilium.ingest.classification.links import SourcedResource, is_document
from consilium.ingest.classification.table import Table
from consilium.ingest.validation.bundle import Entry

NEEDED_TO_TREAT: Final = frozenset(
    {
        *(
            "AllergyIntolerance",
            "Condition",
            "Immunization",
            "MedicationAdministration",
            "MedicationDispense",
        ),
        *("MedicationRequest", "MedicationStatement"),
    }
)


class _Container(msgspec.Struct):
    contained: list[msgspec.Raw] = []


_container_in: Final = msgspec.json.Decoder(_Container)
"""Created at import, because msgspec must not process a new type in two threads concurrently."""


@dataclass(frozen=True, slots=True)
class ExtractedResource:
    """A resource extracted from a document, with its classification."""

    entry: Entry
    resource: Mapping[str, Any]
    classification: Classified


def extract_contained(
    entry: Entry, resource: Mapping[str, Any], classification: Classified, table: Table
) -> list[ExtractedResource]:
    """Extract the treatment-relevant resources from a sensitive document. Other entries give an empty list."""
    if (
        classification.classes == (GENERAL,)
        or not resource.get("contained")
        or not is_document(resource, table)
    ):
        return []
    if is_withheld_by_label(resource, table) or any(
        reason.rule == "author" for reason in classification.reasons
    ):
        return []
    contained_resources = [bytes(raw) for raw in _container_in.decode(entry.raw).contained]
    raw_by_reference = {f"#{json.loads(raw).get('id')}": raw for raw in contained_resources}
    return [
        _extract(entry, reference, _embed_referenced(raw, reference, raw_by_reference), table)
        for reference, raw in raw_by_reference.items()
        if json.loads(raw).get("resourceType") in NEEDED_TO_TREAT
    ]


def _extract(entry: Entry, reference: str, raw: bytes, table: Table) -> ExtractedResource:
    resource = json.loads(raw)
    standalone_entry = Entry(
        index=entry.index,
        full_url=f"{entry.full_url or ''}{reference}",
        resource_type=resource["resourceType"],
        resource_id=None,
        span=entry.span,
        raw=raw,
    )
    (classification,) = classify([SourcedResource(None, resource)], table)
    return ExtractedResource(standalone_entry, resource, classification)


def _embed_referenced(raw: bytes, own_reference: str, raw_by_reference: Mapping[str, bytes]) -> bytes:
    """Embed the contained resources that a resource references, such as a prescription's Medication."""
    needed_by_reference: dict[str, bytes] = {}
    unvisited_resources = [raw]
    while unvisited_resources:
        for reference in references(json.loads(unvisited_resources.pop())):
            is_contained = reference.startswith("#") and reference in raw_by_reference
            if is_contained and reference not in (own_reference, *needed_by_reference):
                needed_by_reference[reference] = raw_by_reference[reference]
                unvisited_resources.append(raw_by_reference[reference])
    if not needed_by_reference:
        return raw
    return b'{"contained":[' + b",".join(needed_by_reference.values()) + b"]," + raw.lstrip()[1:]
