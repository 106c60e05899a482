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
"""The confidentiality code that marks the restricted category. A sensitivity label would also reveal the reason."""
IN_ERROR: Final = "entered-in-error"
UNKNOWN: Final = {
    "extension": [
        {"url": "http://hl7.org/fhir/StructureDefinition/data-absent-reason", "valueCode": "unknown"}
    ]
}


def withdrawn(
    resource_type: str, patient: bytes, labels: Sequence[str], *, is_deleted: bool = False
) -> bytes | None:
    """Return a minimal entered-in-error resource of this type, or None if the type has no such status.

    `is_deleted` adds the tag that makes the FHIR endpoint serve the resource as deleted. With that tag, the type does
    not need an entered-in-error status.
    """
    definition = types().get(resource_type)
    if definition is None:
        return None
    status_element = next(
        (
            name
            for name, element in sorted(definition.members.items(), key=lambda member: member[0] != "status")
            if element.binding is not None and IN_ERROR in element.binding.codes and "tatus" in name
        ),
        None,
    )
    if status_element is None and not is_deleted:
        return None
    resource: dict[str, Any] = {"resourceType": resource_type}
    if labels:
        systems = {RESTRICTED_LABEL: _CONFIDENTIALITY}
        resource["meta"] = {
            "security": [{"system": systems.get(label, _SENSITIVITY), "code": label} for label in labels]
        }
    if is_deleted:
        resource["meta"] = {**resource.get("meta", {}), "tag": [DELETED]}
    if status_element is not None:
        resource[status_element] = _status(definition, status_element)
    for names in definition.required:
        if not any(name in resource for name in names):
            name, value = _unknown(definition, names, patient)
            resource[name] = value
    for name in ("patient", "subject"):
        if (
            name in definition.members
            and name not in resource
            and definition.members[name].type == "Reference"
        ):
            element, reference = definition.members[name], {"reference": f"Patient/{patient.hex()}"}
            if "Patient" in (element.targets or {"Patient"}):
                resource[name] = [reference] if element.many else reference
    return None if check_resource(resource).faults else json.dumps(resource).encode()


def _status(definition: TypeDefinition, name: str) -> Any:
    element = definition.members[name]
    if element.type == "code" or element.binding is None:
        return IN_ERROR
    system = next(
        code_system for code_system, codes in element.binding.by_system.items() if IN_ERROR in codes
    )
    return {"coding": [{"system": system, "code": IN_ERROR}]}


def _unknown(definition: TypeDefinition, names: Sequence[str], patient: bytes) -> tuple[str, Any]:
    """Return a required element with a data-absent-reason instead of a value."""
    name = next((choice for choice in names if definition.members[choice].type[0].isupper()), names[0])
    element = definition.members[name]
    if element.type == "Reference" and name in ("patient", "subject", "beneficiary", "for"):
        value: Any = {"reference": f"Patient/{patient.hex()}"}
    elif "." in element.type:  # This is a backbone element with its own required elements.
        backbone = types()[element.type]
        value = (
            dict(_unknown(backbone, required_names, patient) for required_names in backbone.required)
            or UNKNOWN
        )
    else:
        value = UNKNOWN
    if element.type[0].islower():
        name = f"_{name}"
    return name, [value] if element.many else value
