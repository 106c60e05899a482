"""Build the CapabilityStatement from the capabilities that each component of the FHIR endpoint declares.

Source: FHIR R4 capabilitystatement.html, http.html#capabilities.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import consilium

FHIR_VERSION: Final = "4.0.1"


@dataclass(frozen=True, slots=True)
class DeclaredCapabilities:
    """The FHIR capabilities of one endpoint component.

    All mappings are keyed by resource type, and `""` means system level. `operations` maps names to canonical URLs,
    `parameters` holds `searchParam` elements, and `details` holds other elements such as `searchInclude`.
    """

    interactions: Mapping[str, Sequence[str]] = field(default_factory=dict)
    operations: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    parameters: Mapping[str, Sequence[Mapping[str, Any]]] = field(default_factory=dict)
    details: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    security: Mapping[str, Any] = field(default_factory=dict)
    patch_formats: Sequence[str] = ()


def statement(parts: Iterable[DeclaredCapabilities], base: str, date: str) -> dict[str, Any]:
    """Merge the components' capabilities into a CapabilityStatement. `date` is the process's start time."""
    served = list(parts)
    names = sorted(
        {
            name
            for part in served
            for given in (part.interactions, part.operations, part.parameters, part.details)
            for name in given
            if name
        }
    )
    rest: dict[str, Any] = {"mode": "server"}
    security = {key: value for part in served for key, value in part.security.items()}
    if security:
        rest["security"] = security
    rest["resource"] = [{"type": name, **_of_type(name, served)} for name in names]
    rest |= {key: value for key, value in _of_type("", served).items() if key in ("interaction", "operation")}
    patch_formats = [one for part in served for one in part.patch_formats]
    return {
        "resourceType": "CapabilityStatement",
        "status": "active",
        "date": date,
        "kind": "instance",
        "software": {"name": "Consilium", "version": consilium.__version__},
        "implementation": {
            "description": "Patient charts, limited to what the requester may read",
            "url": base,
        },
        "fhirVersion": FHIR_VERSION,
        "format": ["application/fhir+json", "application/fhir+xml"],
        **({"patchFormat": patch_formats} if patch_formats else {}),
        "rest": [rest],
    }


def _of_type(name: str, served: Sequence[DeclaredCapabilities]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    codes = dict.fromkeys(code for part in served for code in part.interactions.get(name, ()))
    if codes:
        found["interaction"] = [{"code": code} for code in codes]
    if "read" in codes:
        found |= {"versioning": "versioned", "readHistory": "vread" in codes, "updateCreate": False}
    for part in served:
        found |= part.details.get(name, {})
    parameters = {one["name"]: dict(one) for part in served for one in part.parameters.get(name, ())}
    if parameters:
        found["searchParam"] = list(parameters.values())
    operations = {key: url for part in served for key, url in part.operations.get(name, {}).items()}
    if operations:
        found["operation"] = [{"name": key, "definition": url} for key, url in operations.items()]
    return found
