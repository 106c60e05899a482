"""Extract contained allergies, medications and diagnoses from sensitive documents as separate records.

Withholding a document also hides its contained resources, so a clinician could miss an allergy. Each such resource
is therefore stored again in its own sensitivity category, with the contained resources that it references.
Documents restricted by a security label or by law are not split, because that restriction covers all their content.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from consilium.contracts.kernel.classes import GENERAL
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
    found: Classified


def extract_contained(
    entry: Entry, resource: Mapping[str, Any], found: Classified, table: Table
) -> list[ExtractedResource]:
    """Extract the treatment-relevant resources from a sensitive document. Other entries give an empty list."""
    if found.classes == (GENERAL,) or not resource.get("contained") or not is_document(resource, table):
        return []
    if is_withheld_by_label(resource, table) or any(reason.rule == "author" for reason in found.reasons):
        return []
    listed = [bytes(raw) for raw in _container_in.decode(entry.raw).contained]
    raws = {f"#{json.loads(raw).get('id')}": raw for raw in listed}
    return [
        _freed(entry, name, _with_its_own(raw, name, raws), table)
        for name, raw in raws.items()
        if json.loads(raw).get("resourceType") in NEEDED_TO_TREAT
    ]


def _freed(entry: Entry, name: str, raw: bytes, table: Table) -> ExtractedResource:
    resource = json.loads(raw)
    alone = Entry(
        index=entry.index,
        full_url=f"{entry.full_url or ''}{name}",
        resource_type=resource["resourceType"],
        resource_id=None,
        span=entry.span,
        raw=raw,
    )
    (found,) = classify([SourcedResource(None, resource)], table)
    return ExtractedResource(alone, resource, found)


def _with_its_own(raw: bytes, name: str, raws: Mapping[str, bytes]) -> bytes:
    """Embed the contained resources that a resource references, such as a prescription's Medication."""
    needed: dict[str, bytes] = {}
    waiting = [raw]
    while waiting:
        for reference in _local(json.loads(waiting.pop())):
            if reference in raws and reference not in (name, *needed):
                needed[reference] = raws[reference]
                waiting.append(raws[reference])
    if not needed:
        return raw
    return b'{"contained":[' + b",".join(needed.values()) + b"]," + raw.lstrip()[1:]


def _local(value: Any) -> Iterable[str]:
    if isinstance(value, list):
        for item in value:
            yield from _local(item)
    elif isinstance(value, dict):
        reference = value.get("reference")
        if isinstance(reference, str) and reference.startswith("#"):
            yield reference
        for item in value.values():
            yield from _local(item)
