"""Build the CapabilityStatement from the endpoint's routes and the details that its components declare.

Source: FHIR R4 capabilitystatement.html, http.html#capabilities.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, NamedTuple

import consilium

FHIR_VERSION: Final = "4.0.1"
PATIENT_COMPARTMENT: Final = "http://hl7.org/fhir/CompartmentDefinition/patient"


class Capability(NamedTuple):
    """An interaction such as `read`, or an operation such as `$match`. The type `""` means system level."""

    type: str
    code: str


@dataclass(frozen=True, slots=True)
class DeclaredCapabilities:
    """The FHIR capabilities of one endpoint component.

    All mappings are keyed by resource type, and `""` means system level. `operations` maps names to canonical URLs,
    `parameters` holds `searchParam` elements, `profiles` holds the URLs for `supportedProfile`, and `details` holds
    other elements such as `searchInclude`. If several components give a list or `documentation` for one
    element, the values are merged.
    """

    interactions: Mapping[str, Sequence[str]] = field(default_factory=dict)
    operations: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    parameters: Mapping[str, Sequence[Mapping[str, Any]]] = field(default_factory=dict)
    details: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    security: Mapping[str, Any] = field(default_factory=dict)
    patch_formats: Sequence[str] = ()
    profiles: Mapping[str, Sequence[str]] = field(default_factory=dict)
    instantiates: Sequence[str] = ()
    implementation_guides: Sequence[str] = ()

    def limited_to(self, routed_capabilities: Container[Capability]) -> DeclaredCapabilities:
        """Return these capabilities without the interactions and operations that no route serves."""
        interactions = {
            resource_type: [code for code in codes if Capability(resource_type, code) in routed_capabilities]
            for resource_type, codes in self.interactions.items()
        }
        operations = {
            resource_type: {
                operation_name: url
                for operation_name, url in urls.items()
                if Capability(resource_type, f"${operation_name}") in routed_capabilities
            }
            for resource_type, urls in self.operations.items()
        }
        return replace(self, interactions=interactions, operations=operations)


def statement(parts: Iterable[DeclaredCapabilities], base: str, date: str) -> dict[str, Any]:
    """Merge the components' capabilities into a CapabilityStatement. `date` is the process's start time."""
    components = list(parts)
    resource_types = {
        name
        for part in components
        for declared_by_type in (part.interactions, part.operations)
        for name in declared_by_type
    }
    rest = {
        "mode": "server",
        "security": {key: value for part in components for key, value in part.security.items()},
        "resource": [{"type": name, **_of_type(name, components)} for name in sorted(resource_types - {""})],
        **_of_type("", components),
        "compartment": [PATIENT_COMPARTMENT],
    }
    capability_statement = {
        "resourceType": "CapabilityStatement",
        "status": "active",
        "date": date,
        "kind": "instance",
        "instantiates": _distinct(url for part in components for url in part.instantiates),
        "software": {"name": "Consilium", "version": consilium.__version__},
        "implementation": {
            "description": "Patient charts, limited to what the requester may read",
            "url": base,
        },
        "fhirVersion": FHIR_VERSION,
        "format": ["application/fhir+json", "application/fhir+xml", "json", "xml"],
        "patchFormat": _distinct(patch_format for part in components for patch_format in part.patch_formats),
        "implementationGuide": _distinct(url for part in components for url in part.implementation_guides),
        "rest": [_without_empty(rest)],
    }
    return _without_empty(capability_statement)


def _of_type(resource_type: str, components: Sequence[DeclaredCapabilities]) -> dict[str, Any]:
    codes = _distinct(code for part in components for code in part.interactions.get(resource_type, ()))
    element: dict[str, Any] = {
        "supportedProfile": _distinct(
            url for part in components for url in part.profiles.get(resource_type, ())
        ),
        "interaction": [{"code": code} for code in codes],
    }
    if "read" in codes:
        versioning = "versioned" if "vread" in codes else "no-version"
        element |= {"versioning": versioning, "readHistory": "vread" in codes, "updateCreate": False}
    for part in components:
        for key, value in part.details.get(resource_type, {}).items():
            if isinstance(value, list | tuple):
                earlier_values = element.get(key, [])
                element[key] = [
                    *earlier_values,
                    *(new_value for new_value in value if new_value not in earlier_values),
                ]
            elif key == "documentation" and key in element:
                element[key] += f" {value}"
            else:
                element[key] = value
    parameters = {
        parameter["name"]: dict(parameter)
        for part in components
        for parameter in part.parameters.get(resource_type, ())
    }
    operations = {
        key: url for part in components for key, url in part.operations.get(resource_type, {}).items()
    }
    element["searchParam"] = list(parameters.values())
    element["operation"] = [{"name": key, "definition": url} for key, url in operations.items()]
    return _without_empty(element)


def _distinct(values: Iterable[str]) -> list[str]:
    return list(dict.fromkeys(values))


def _without_empty(element: Mapping[str, Any]) -> dict[str, Any]:
    """Remove empty arrays and objects, which FHIR's JSON format forbids."""
    return {key: value for key, value in element.items() if value not in ([], {})}
