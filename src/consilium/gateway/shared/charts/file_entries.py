"""Present files in a chart: a document for each file that has none, and a listed resource with its content."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any, Final

import msgspec

from consilium.client.documents import listings
from consilium.formats.fhir.values import objects
from consilium.formats.us_core.missing_data import unknown
from consilium.gateway.shared.charts.chart import Entry

DOCUMENT_PREFIX: Final = "file-"
"""A generated DocumentReference's id is this prefix and the id of its Binary."""
UNSIGNED_INT_MAX: Final = 2**31 - 1
_UNKNOWN_TYPE: Final = {"system": "http://terminology.hl7.org/CodeSystem/v3-NullFlavor", "code": "UNK"}
OWNER_TYPES: Final = ("Communication", "DiagnosticReport", "DocumentReference", "Media")
_encoder: Final = msgspec.json.Encoder(decimal_format="number")


def is_plain_file(entry: Entry) -> bool:
    """Return whether an entry stands for a large record that is not a FHIR resource."""
    return entry.is_listed and listings.facts_of(entry.resource).source == f"Binary/{entry.record.hex()}"


def with_original(entry: Entry, original: bytes) -> Entry:
    """Return a listed entry with the files of its record. This is CPU-heavy."""
    original_resource = listings.parse_object(original)
    resource = listings.with_files(entry.resource, listings.files_in(entry.record, original_resource))
    meta = resource["meta"]
    if listings.SUBSETTED in meta.get("tag", ()):
        if tags := [tag for tag in meta.pop("tag") if tag != listings.SUBSETTED]:
            meta["tag"] = tags
        resource |= {
            name: value
            for name, value in original_resource.items()
            if name == "content" or name not in resource
        }
    return replace(
        entry, resource=resource, body=_encoder.encode(resource), original=original, is_listed=False
    )


def file_documents(entries: Sequence[Entry], older_versions: Iterable[Entry]) -> Iterator[Entry]:
    """Yield a DocumentReference for each named file to which no document refers, or has ever referred."""
    binaries = {
        f"Binary/{entry.id}": (entry, title)
        for entry in entries
        if entry.type == "Binary" and (title := listings.facts_of(entry.resource).title)
    }
    for owner in (*entries, *older_versions) if binaries else ():
        for element in objects(owner.resource) if owner.type in OWNER_TYPES else ():
            binaries.pop("/".join(str(element.get("url")).partition("/_history")[0].split("/")[-2:]), None)
    for url, (binary, title) in binaries.items():
        size = listings.facts_of(binary.resource).size
        attachment: dict[str, Any] = {
            "contentType": binary.resource.get("contentType"),
            "url": url,
            "title": title,
        }
        if size is not None and size <= UNSIGNED_INT_MAX:
            attachment["size"] = size
        elif size is not None:
            attachment["extension"] = [{"url": listings.RECORD_SIZE, "valueDecimal": size}]
        resource = {
            "resourceType": "DocumentReference",
            "id": DOCUMENT_PREFIX + binary.id,
            "meta": binary.resource["meta"],
            "status": "current",
            "type": {"coding": [_UNKNOWN_TYPE], "text": title},
            "category": [unknown()],
            "subject": {"reference": f"Patient/{binary.patient.hex()}"},
            "date": binary.resource["meta"]["lastUpdated"],
            "description": title,
            "content": [{"attachment": attachment}],
        }
        body = _encoder.encode(resource)
        yield replace(
            binary,
            type="DocumentReference",
            id=resource["id"],
            resource=resource,
            body=body,
            original=b"",
            is_generated=True,
            is_listed=False,
        )
