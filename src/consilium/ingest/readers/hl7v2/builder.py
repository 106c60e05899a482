"""Turn one patient's part of a message into named, labelled and validated FHIR resources."""

from __future__ import annotations

import uuid
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Final

from consilium.ingest.readers.converted import Json, resource, resource_urn
from consilium.ingest.readers.hl7v2 import confidentiality
from consilium.ingest.readers.hl7v2.conversion import Conversion
from consilium.ingest.readers.hl7v2.drafts import Draft
from consilium.ingest.readers.hl7v2.identity import ResourceKey
from consilium.ingest.readers.hl7v2.messages import ParsedMessage
from consilium.ingest.readers.hl7v2.syntax.datatypes import identifier, without_empty
from consilium.ingest.readers.hl7v2.syntax.parser import malformed
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.versions import resource_version
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import check

OUTPUT_BYTES_MAX: Final = 32 * 1024**2
"""The limit for the resources from one message, because they may each repeat a value of their order."""
OUTPUT_BYTES_FREE: Final = 2 * 1024**2
OUTPUT_FACTOR: Final = 3
"""A smaller message may give OUTPUT_BYTES_FREE, and OUTPUT_FACTOR times its size."""
ELEMENTS_FREE: Final = 50_000
BYTES_PER_ELEMENT: Final = 50
"""A message may give ELEMENTS_FREE FHIR elements, and one more for each BYTES_PER_ELEMENT of its size."""

Naming = Callable[[Json, ResourceKey], tuple[Json, str]]
"""Assigns a resource its reference, given its key."""

_PATIENT_ELEMENTS: Final = {
    "AllergyIntolerance": "patient",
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

    Names derive from `place` unless `naming` is given.
    """

    def __init__(
        self, message: ParsedMessage, patient: str, base: uuid.UUID, place: str, naming: Naming | None = None
    ) -> None:
        self._message = message
        self._patient = patient
        self._base = base
        self._place = place
        self._naming = naming or self._by_place
        self._labels = message.labels()
        self._issued_ms = message.issued_ms
        self._pv1 = message.first("PV1")
        self._encounter: str | None = None
        self._keys: Counter[tuple[str, ResourceKey]] = Counter()

    def made(self, stands: Callable[[str], bool]) -> Iterator[Resource]:
        """Yield all resources except the Patient. A resource that would be invalid is reported as unconverted.

        `stands` returns whether an ADT message is the latest snapshot of a segment type.

        Raises:
            Refused: `bundle.oversized`.
        """
        for draft in Conversion(self._message, self._patient).drafts(stands):
            made = self._resource(draft)
            if isinstance(made, str):
                for one in draft.sources:
                    one.drop(made)
                continue
            _count_output(made.raw, draft.sources[0])
            draft.reference = made.full_url
            yield made

    def _resource(self, draft: Draft) -> Resource | str:
        """Return a draft's resource, or the reason why it has none."""
        if draft.value is None:
            return "it lacks the code, time or content that its FHIR resource requires"
        kind = draft.value["resourceType"]
        value = self._with_patient(draft.value)
        if "contained" in value:
            value["contained"] = [self._with_patient(one) for one in value["contained"]]
        if self._pv1 is not None and kind in _VISIT_ELEMENTS:
            visit = without_empty(reference=self._encounter, identifier=identifier(self._pv1, 19))
            value |= without_empty(**{_VISIT_ELEMENTS[kind]: visit})
        labels = self._labels | draft.labels | confidentiality.of_segments(draft.sources)
        key = self._key(kind, draft.key)
        value, name = self._naming(confidentiality.labelled(value, labels), key)
        made = resource(value, self._place, name)
        checked = check(made)
        if checked.faults:
            return f"its resource would be invalid: {checked.faults[0].path} {checked.faults[0].reason}"
        if kind == "Encounter":
            self._encounter = name
        return replace(made, checked=checked, version=resource_version(self._message, kind, key))

    def _with_patient(self, value: Json) -> Json:
        element = _PATIENT_ELEMENTS.get(value["resourceType"], "subject")
        return {**value, element: {"reference": self._patient}} if element else {**value}

    def _key(self, kind: str, key: ResourceKey) -> ResourceKey:
        """Return a key that is unique in the message, with the time of its version."""
        self._keys[kind, key] += 1
        if (count := self._keys[kind, key]) > 1:
            key = replace(key, name=(*key.name, f"occurrence {count}"), former=None)
        return replace(key, version_ms=key.version_ms or self._issued_ms)

    def _by_place(self, value: Json, key: ResourceKey) -> tuple[Json, str]:
        return value, resource_urn(
            self._base, self._place, self._patient, value["resourceType"], key.topic, key.name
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
