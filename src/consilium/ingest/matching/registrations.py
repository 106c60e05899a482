"""Tell a registration, which may change a patient's name or birth date, from a result or a document, which may not."""

from __future__ import annotations

from collections.abc import Mapping, Set
from typing import Any, Final

import msgspec

from consilium.formats.person_matching.check import Source
from consilium.ingest.validation.bundle import Bundle
from consilium.ingest.validation.source_versions import BEFORE_ANY_ADT_MS

_REPORT_KINDS: Final = frozenset({"Composition", "DiagnosticReport", "DocumentReference", "Observation"})
_IDENTITY_ELEMENTS: Final = ("name", "birthDate")


def is_report(kinds: Set[str]) -> bool:
    """Return whether resources of these types include a result or a document."""
    return not _REPORT_KINDS.isdisjoint(kinds)


def is_queued_report(source: str, kinds: Set[str]) -> bool:
    """Return whether a queued batch has a Patient that only accompanies results or documents.

    A connector, whose source is its server's URL, puts a changed Patient and results into one batch only by chance.
    """
    return "Patient" in kinds and is_report(kinds) and not source.startswith(("http://", "https://"))


def source_of(bundle: Bundle, *, is_own_patient: bool) -> Source:
    """Return what carries a bundle's Patient. `is_own_patient` says that its sender has used its id before."""
    version = bundle.patient.version
    if version is not None and version.sent_ms == BEFORE_ANY_ADT_MS:
        return "record"
    if version is not None and version.key:
        return "correction" if version.is_update else "admission"
    if is_own_patient:
        return "update"
    return "record" if is_report({entry.resource_type for entry in bundle.entries}) else "registration"


def changes_identity(
    stored_patient: Mapping[str, Any], patient: Mapping[str, Any], *, may_omit_name: bool
) -> bool:
    """Return whether a chart would show another name or birth date if `patient` became its newest Patient.

    `may_omit_name` says that `patient` is a resource of its own. The chart then still prefers the one with a name.
    """
    stored_name, stored_date = _leading_name(stored_patient), stored_patient.get("birthDate")
    has_other_date = bool(stored_date) and patient.get("birthDate", stored_date) != stored_date
    has_other_name = any(stored_name) and stored_name != _leading_name(patient)
    return has_other_date or (has_other_name and ("name" in patient or not may_omit_name))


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
