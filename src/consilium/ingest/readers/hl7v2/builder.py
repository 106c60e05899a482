"""Turn one patient's part of a message into named, labelled and validated FHIR resources."""

from __future__ import annotations

import hashlib
import uuid
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Final

from consilium.formats.us_core.profiles import completed
from consilium.ingest.readers.converted import Json, resource, resource_urn
from consilium.ingest.readers.hl7v2 import confidentiality
from consilium.ingest.readers.hl7v2.conversion import Conversion
from consilium.ingest.readers.hl7v2.drafts import Draft
from consilium.ingest.readers.hl7v2.identity import ResourceKey
from consilium.ingest.readers.hl7v2.messages import ParsedMessage
from consilium.ingest.readers.hl7v2.record_sources import RecordSources
from consilium.ingest.readers.hl7v2.significance import TOPICS
from consilium.ingest.readers.hl7v2.syntax.datatypes import identifier, without_empty
from consilium.ingest.readers.hl7v2.syntax.parser import malformed
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.versions import resource_version
from consilium.ingest.readers.marking import flags, marked
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import check

OUTPUT_BYTES_MAX: Final = 32 * 1024**2
"""The maximum total size of one message's resources. They can outgrow the message, because each may repeat a value from
its order.
"""
OUTPUT_BYTES_FREE: Final = 2 * 1024**2
OUTPUT_FACTOR: Final = 3
"""Below that maximum, a message's resources may total OUTPUT_BYTES_FREE plus OUTPUT_FACTOR times the message's size."""
ELEMENTS_FREE: Final = 50_000
BYTES_PER_ELEMENT: Final = 50
"""A message may produce ELEMENTS_FREE FHIR elements, plus one for every BYTES_PER_ELEMENT bytes of its size."""

Naming = Callable[[Json, ResourceKey], tuple[Json, str]]
"""Assigns a resource its reference, given its key."""

_PATIENT_ELEMENTS: Final = {
    "AllergyIntolerance": "patient",
    "Consent": "patient",
    "Immunization": "patient",
    "Appointment": "",
    "Medication": "",
}
"""The element that references the patient, for the types in which it is not `subject`."""
_VISIT_ELEMENTS: Final = {
    **dict.fromkeys(
        ("Condition", "Observation", "DiagnosticReport", "Procedure", "Immunization"), "encounter"
    ),
    **dict.fromkeys(("ServiceRequest", "MedicationRequest"), "encounter"),
    **dict.fromkeys(("MedicationDispense", "MedicationAdministration"), "context"),
}


class ResourceBuilder:
    """Converts one patient's part of a message to resources that reference `patient`.

    Names derive from `location` unless `naming` is given.
    """

    def __init__(
        self,
        message: ParsedMessage,
        patient: str,
        namespace: uuid.UUID,
        location: str,
        naming: Naming | None = None,
    ) -> None:
        self._message = message
        self._patient = patient
        self._namespace = namespace
        self._location = location
        self._naming = naming or self._name_by_location
        self._labels = message.labels()
        self._issued_ms = message.issued_ms
        self._pv1 = message.first("PV1")
        self._sources = RecordSources(message)
        self._encounter: str | None = None
        self._key_counts: Counter[tuple[str, ResourceKey]] = Counter()

    def build(self, is_latest: Callable[[str], bool]) -> Iterator[Resource]:
        """Yield all resources except the Patient. A resource that would be invalid is reported as unconverted.

        `is_latest` returns whether an ADT message is the latest snapshot of a segment type.

        Raises:
            Refused: `bundle.oversized`.
        """
        for draft in Conversion(self._message, self._patient).drafts(is_latest):
            built_resource = self._resource(draft)
            if isinstance(built_resource, str):
                for segment in draft.sources:
                    segment.drop(built_resource)
                continue
            _count_output(built_resource.raw, draft.sources[0])
            draft.reference = built_resource.full_url
            yield built_resource
        if self._message.is_converted:
            yield from self._flags()

    def _flags(self) -> Iterator[Resource]:
        """Yield the Flags for the facts that have no record. A repeated fact has the same Flag."""
        entries = self._sources.lost_entries()
        if not entries:
            return
        # The label of any order or result may cover a lost segment.
        labels = confidentiality.of_segments(self._message.segments)
        for flag, quotations in flags([(TOPICS[segment.name], quotation) for segment, quotation in entries]):
            digest = hashlib.sha256(repr([quotation.text for quotation in quotations]).encode()).hexdigest()
            built_flag = self._resource(Draft(flag, ResourceKey(("unconverted", digest)), [], labels))
            if not isinstance(built_flag, str):
                yield marked(built_flag, quotations)

    def _resource(self, draft: Draft) -> Resource | str:
        """Return a draft's resource, or the reason why it has none."""
        if draft.value is None:
            return "it lacks the code, time or content that its FHIR resource requires"
        resource_type = draft.value["resourceType"]
        fields = self._with_patient(completed(draft.value))
        if "contained" in fields:
            fields["contained"] = [
                self._with_patient(contained_resource) for contained_resource in fields["contained"]
            ]
        if self._pv1 is not None and resource_type in _VISIT_ELEMENTS:
            visit = without_empty(reference=self._encounter, identifier=identifier(self._pv1, 19))
            fields |= without_empty(**{_VISIT_ELEMENTS[resource_type]: visit})
        labels = self._labels | draft.labels | confidentiality.of_segments(draft.sources)
        key = self._key(resource_type, draft.key)
        fields, full_url = self._naming(confidentiality.labelled(fields, labels), key)
        built_resource = resource(fields, self._location, full_url)
        validated = check(built_resource)
        if validated.faults:
            return f"its resource would be invalid: {validated.faults[0].path} {validated.faults[0].reason}"
        if resource_type == "Encounter":
            self._encounter = full_url
        built_resource = replace(
            built_resource, checked=validated, version=resource_version(self._message, resource_type, key)
        )
        return marked(built_resource, self._sources.quotations(draft.value, full_url, draft.sources))

    def _with_patient(self, resource_json: Json) -> Json:
        element = _PATIENT_ELEMENTS.get(resource_json["resourceType"], "subject")
        return {**resource_json, element: {"reference": self._patient}} if element else {**resource_json}

    def _key(self, resource_type: str, key: ResourceKey) -> ResourceKey:
        """Return a key that is unique in the message, with the time of its version."""
        self._key_counts[resource_type, key] += 1
        if (count := self._key_counts[resource_type, key]) > 1:
            key = replace(key, name=(*key.name, f"occurrence {count}"), former=None)
        return replace(key, version_ms=key.version_ms or self._issued_ms)

    def _name_by_location(self, resource_json: Json, key: ResourceKey) -> tuple[Json, str]:
        return resource_json, resource_urn(
            self._namespace, self._location, self._patient, resource_json["resourceType"], key.topic, key.name
        )


def _count_output(resource: bytes, source: Segment) -> None:
    """Add a resource to its message's totals. Raises Refused `bundle.oversized` if they exceed a limit."""
    message = source.conventions
    elements, size = message.output
    message.output = elements + resource.count(b'":'), size + len(resource)
    limits = {
        "elements": ELEMENTS_FREE + message.size // BYTES_PER_ELEMENT,
        "bytes": min(OUTPUT_BYTES_MAX, OUTPUT_BYTES_FREE + OUTPUT_FACTOR * message.size),
    }
    for total, (unit, limit) in zip(message.output, limits.items(), strict=True):
        if total > limit:
            reason = (
                f"the converted resources have more than {limit} {unit}: send the content in several messages"
            )
            raise malformed(source.label, reason, "bundle.oversized")
