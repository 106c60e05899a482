"""Apply the constraints that the IPS profiles place on a summary's Patient and section entries.

Source: HL7 IPS 2.0.0, Patient (IPS) and Composition (IPS).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from consilium.formats.fhir.values import parts
from consilium.gateway.protocols.bulk.summary.records import Record
from consilium.gateway.protocols.bulk.summary.sections import PopulatedSection

_ABSENT: Final = {
    "extension": [
        {"url": "http://hl7.org/fhir/StructureDefinition/data-absent-reason", "valueCode": "unknown"}
    ]
}
"""Marks an element as absent. Missing and withheld data get the same reason, so that the reason reveals nothing."""
_NAME_PARTS: Final = ("family", "given", "text", "_family", "_given", "_text")
_ENTRY_TYPES: Final = {"104605-1": "Flag", "42348-3": "Consent", "46264-8": "DeviceUseStatement"}
"""The only entry type that IPS allows in the sections for alerts, advance directives and devices."""
_AT_MOST_ONCE: Final = frozenset({("http://loinc.org", "72166-2"), ("http://loinc.org", "74013-4")})
"""The codes of tobacco use and alcohol use."""


def with_required_elements(patient: Mapping[str, Any]) -> dict[str, Any]:
    """Return a Patient in which a missing name or date of birth is marked as absent."""
    names = [
        name if any(part in name for part in _NAME_PARTS) else {**name, "_text": _ABSENT}
        for name in parts(patient.get("name")) or [{}]
    ]
    has_birth_date = "birthDate" in patient or "_birthDate" in patient
    return {**patient, "name": names, **({} if has_birth_date else {"_birthDate": _ABSENT})}


def disallowed_entries(populated_section: PopulatedSection) -> list[Record]:
    """Return the records that a section's narrative lists, but that IPS does not allow among its entries."""
    allowed_type = _ENTRY_TYPES.get(populated_section.section.code)
    seen_codes: set[tuple[str, str]] = set()
    disallowed_records = []
    for record in populated_section.entries:
        if allowed_type not in (None, record.entry.type) or not seen_codes.isdisjoint(record.codes):
            disallowed_records.append(record)
        if populated_section.section.code == "29762-2":
            seen_codes |= record.codes & _AT_MOST_ONCE
    return disallowed_records
