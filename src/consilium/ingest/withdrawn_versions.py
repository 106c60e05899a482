"""Build the final version of a withdrawn record: an entered-in-error resource without clinical content."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any, Final

from consilium.formats.fhir.definitions import TypeDefinition, types
from consilium.ingest.validation.sender_addresses import DELETED
from consilium.ingest.validation.structure import check_resource

_SENSITIVITY: Final = "http://terminology.hl7.org/CodeSystem/v3-ActCode"
_CONFIDENTIALITY: Final = "http://terminology.hl7.org/CodeSystem/v3-Confidentiality"
RESTRICTED_LABEL: Final = "R"
"""Marks the restricted category, which has no sensitivity label that does not also reveal a reason."""
IN_ERROR: Final = "entered-in-error"
UNKNOWN: Final = {
    "extension": [
        {"url": "http://hl7.org/fhir/StructureDefinition/data-absent-reason", "valueCode": "unknown"}
    ]
}


def withdrawn(kind: str, patient: bytes, labels: Sequence[str], *, is_deleted: bool = False) -> bytes | None:
    """Return a minimal entered-in-error resource of this type, or None if the type has no such status.

    `is_deleted` adds the tag that makes the FHIR endpoint serve the resource as deleted. It needs no such status.
    """
    definition = types().get(kind)
    if definition is None:
        return None
    status = next(
        (
            name
            for name, one in sorted(definition.members.items(), key=lambda item: item[0] != "status")
            if one.binding is not None and IN_ERROR in one.binding.codes and "tatus" in name
        ),
        None,
    )
    if status is None and not is_deleted:
        return None
    made: dict[str, Any] = {"resourceType": kind}
    if labels:
        systems = {RESTRICTED_LABEL: _CONFIDENTIALITY}
        made["meta"] = {
            "security": [{"system": systems.get(one, _SENSITIVITY), "code": one} for one in labels]
        }
    if is_deleted:
        made["meta"] = {**made.get("meta", {}), "tag": [DELETED]}
    if status is not None:
        made[status] = _status(definition, status)
    for names in definition.required:
        if not any(name in made for name in names):
            name, value = _unknown(definition, names, patient)
            made[name] = value
    for name in ("patient", "subject"):
        if name in definition.members and name not in made and definition.members[name].type == "Reference":
            element, reference = definition.members[name], {"reference": f"Patient/{patient.hex()}"}
            if "Patient" in (element.targets or {"Patient"}):
                made[name] = [reference] if element.many else reference
    return None if check_resource(made).faults else json.dumps(made).encode()


def _status(definition: TypeDefinition, name: str) -> Any:
    element = definition.members[name]
    if element.type == "code" or element.binding is None:
        return IN_ERROR
    system = next(one for one, codes in element.binding.by_system.items() if IN_ERROR in codes)
    return {"coding": [{"system": system, "code": IN_ERROR}]}


def _unknown(definition: TypeDefinition, names: Sequence[str], patient: bytes) -> tuple[str, Any]:
    """Return a required element with a data-absent-reason instead of a value."""
    name = next((one for one in names if definition.members[one].type[0].isupper()), names[0])
    element = definition.members[name]
    if element.type == "Reference" and name in ("patient", "subject", "beneficiary", "for"):
        value: Any = {"reference": f"Patient/{patient.hex()}"}
    elif "." in element.type:  # This is a backbone element with its own required elements.
        inner = types()[element.type]
        value = dict(_unknown(inner, one, patient) for one in inner.required) or UNKNOWN
    else:
        value = UNKNOWN
    if element.type[0].islower():
        name = f"_{name}"
    return name, [value] if element.many else value
