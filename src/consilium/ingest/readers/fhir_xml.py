"""Read FHIR XML by converting it to JSON, and keep the original file with the resources."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from consilium.formats.fhir.xml import MEDIA_TYPE, json_of
from consilium.formats.input_limits import XML_DEPTH_MAX
from consilium.ingest.readers.content import Content
from consilium.ingest.readers.fhir_json import read_document
from consilium.ingest.readers.original import original_document
from consilium.ingest.readers.reader import Document, Resource
from consilium.ingest.readers.xml_encoding import xml_text
from consilium.ingest.validation.bundle import LIMITS

_ROOT: Final = re.compile(
    r"<(?:[\w.-]+:)?([A-Za-z]+)[^>]*xmlns(?::[\w.-]+)?\s*=\s*[\"']http://hl7\.org/fhir[\"']", re.DOTALL
)


class FhirXml:
    """The reader for FHIR XML."""

    name: Final = "FHIR XML"

    def is_form_of(self, content: Content) -> bool:
        """Return whether the content is XML in the FHIR namespace."""
        return content.beginning.startswith("<") and _ROOT.search(content.beginning) is not None

    def read(self, content: Content) -> Iterator[Document]:
        """Yield the file's single document."""
        json_bytes = json_of(xml_text(content), LIMITS.values_max, XML_DEPTH_MAX)
        document = read_document(json_bytes)
        items = list(document.items)
        resources = [item for item in items if isinstance(item, Resource)]
        patients = [resource for resource in resources if resource.value["resourceType"] == "Patient"]
        if len(patients) < 2:
            subject = (
                _name(patients[0])
                if patients
                else next(filter(None, map(_subject_reference, resources)), None)
            )
            resource_names = [
                name
                for resource in resources
                if resource not in patients and (name := _name(resource)) is not None
            ]
            items.append(
                original_document(content.whole(), MEDIA_TYPE, "the original", subject, resource_names)
            )
        yield Document(items, document.is_part)


def _subject_reference(resource: Resource) -> str | None:
    """Return a resource's subject or patient reference, or None."""
    subject = resource.value.get("subject", resource.value.get("patient"))
    reference = subject.get("reference") if isinstance(subject, dict) else None
    return reference if isinstance(reference, str) else None


def _name(resource: Resource) -> str | None:
    if resource.full_url is not None:
        return resource.full_url
    value = resource.value
    return f"{value['resourceType']}/{value['id']}" if "id" in value else None
