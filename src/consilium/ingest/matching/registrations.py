"""Tell a registration, which may change a patient's name or birth date, from a result or a document, which may not."""

from __future__ import annotations

from collections.abc import Mapping, Set
from typing import Any, Final

import msgspec

from consilium.formats.person_matching.check import Source
from consilium.ingest.validation.bundle import Bundle
from consilium.ingest.validation.source_versions import BEFORE_ANY_ADT_MS

_RESULT_KINDS: Final = frozenset({"DiagnosticReport", "Observation"})
_DOCUMENT_KINDS: Final = frozenset({"Composition", "DocumentReference"})
_CONTEXT_KINDS: Final = frozenset(
    {
        *("Binary", "Device", "Encounter", "ImagingStudy", "Location", "Media", "Organization", "Patient"),
        *("Practitioner", "PractitionerRole", "Provenance", "ServiceRequest", "Specimen"),
    }
)
"""The resource types that accompany results in a laboratory's or a radiologist's report."""
_IDENTITY_ELEMENTS: Final = ("name", "birthDate")


def is_report(kinds: Set[str]) -> bool:
    """Return whether resources of these types are a FHIR document, or only results and documents with their context."""
    content_kinds = kinds - _CONTEXT_KINDS
    return "Composition" in kinds or (
        bool(content_kinds) and content_kinds <= _RESULT_KINDS | _DOCUMENT_KINDS
    )


def source_of(bundle: Bundle, *, is_own_patient: bool) -> Source:
    """Return what carries a bundle's Patient. `is_own_patient` says that its sender has used its id before."""
    version = bundle.patient.version
    if version is not None and version.sent_ms == BEFORE_ANY_ADT_MS:
        return "record"
    if version is not None and version.key:
        return "admission"
    if is_own_patient:
        return "update"
    kinds = {entry.resource_type for entry in bundle.entries}
    # A converted document comes with its original, which is a DocumentReference.
    return "record" if is_report(kinds) or "DocumentReference" in kinds else "registration"


def changes_identity(stored_patient: Mapping[str, Any], patient: Mapping[str, Any]) -> bool:
    """Return whether a chart would show another name or birth date if `patient` became its newest Patient."""
    stored_name, stored_date = _leading_name(stored_patient), stored_patient.get("birthDate")
    has_other_date = bool(stored_date) and patient.get("birthDate", stored_date) != stored_date
    return has_other_date or (any(stored_name) and stored_name != _leading_name(patient))


def with_identity_of(stored_raw: bytes, raw: bytes) -> bytes:
    """Return the Patient in `raw` with the name and birth date of a stored Patient. All values keep their bytes."""
    stored_members, members = (
        msgspec.json.decode(patient_raw, type=dict[str, msgspec.Raw]) for patient_raw in (stored_raw, raw)
    )
    identity = {
        element: stored_members[element] for element in _IDENTITY_ELEMENTS if element in stored_members
    }
    return msgspec.json.encode(members | identity)


def _leading_name(patient: Mapping[str, Any]) -> list[Any]:
    """Return the parts of the name that a Patient lists first."""
    name: Mapping[str, Any] = next(iter(patient.get("name") or ()), {})
    parts = [name.get(part) for part in ("family", "given", "suffix")]
    return parts if any(parts) else [name.get("text")]
