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

    def limited_to(self, routed: Container[Capability]) -> DeclaredCapabilities:
        """Return these capabilities without the interactions and operations that no route serves."""
        interactions = {
            name: [code for code in codes if Capability(name, code) in routed]
            for name, codes in self.interactions.items()
        }
        operations = {
            name: {key: url for key, url in urls.items() if Capability(name, f"${key}") in routed}
            for name, urls in self.operations.items()
        }
        return replace(self, interactions=interactions, operations=operations)


def statement(parts: Iterable[DeclaredCapabilities], base: str, date: str) -> dict[str, Any]:
    """Merge the components' capabilities into a CapabilityStatement. `date` is the process's start time."""
    served = list(parts)
    names = {name for part in served for given in (part.interactions, part.operations) for name in given}
    rest = {
        "mode": "server",
        "security": {key: value for part in served for key, value in part.security.items()},
        "resource": [{"type": name, **_of_type(name, served)} for name in sorted(names - {""})],
        **_of_type("", served),
        "compartment": [PATIENT_COMPARTMENT],
    }
    found = {
        "resourceType": "CapabilityStatement",
        "status": "active",
        "date": date,
        "kind": "instance",
        "instantiates": _distinct(url for part in served for url in part.instantiates),
        "software": {"name": "Consilium", "version": consilium.__version__},
        "implementation": {
            "description": "Patient charts, limited to what the requester may read",
            "url": base,
        },
        "fhirVersion": FHIR_VERSION,
        "format": ["application/fhir+json", "application/fhir+xml", "json", "xml"],
        "patchFormat": _distinct(one for part in served for one in part.patch_formats),
        "implementationGuide": _distinct(url for part in served for url in part.implementation_guides),
        "rest": [_without_empty(rest)],
    }
    return _without_empty(found)


def _of_type(name: str, served: Sequence[DeclaredCapabilities]) -> dict[str, Any]:
    codes = _distinct(code for part in served for code in part.interactions.get(name, ()))
    found: dict[str, Any] = {
        "supportedProfile": _distinct(url for part in served for url in part.profiles.get(name, ())),
        "interaction": [{"code": code} for code in codes],
    }
    if "read" in codes:
        versioning = "versioned" if "vread" in codes else "no-version"
        found |= {"versioning": versioning, "readHistory": "vread" in codes, "updateCreate": False}
    for part in served:
        for key, value in part.details.get(name, {}).items():
            if isinstance(value, list | tuple):
                earlier = found.get(key, [])
                found[key] = [*earlier, *(one for one in value if one not in earlier)]
            elif key == "documentation" and key in found:
                found[key] += f" {value}"
            else:
                found[key] = value
    parameters = {one["name"]: dict(one) for part in served for one in part.parameters.get(name, ())}
    operations = {key: url for part in served for key, url in part.operations.get(name, {}).items()}
    found["searchParam"] = list(parameters.values())
    found["operation"] = [{"name": key, "definition": url} for key, url in operations.items()]
    return _without_empty(found)


def _distinct(values: Iterable[str]) -> list[str]:
    return list(dict.fromkeys(values))


def _without_empty(element: Mapping[str, Any]) -> dict[str, Any]:
    """Remove empty arrays and objects, which FHIR's JSON format forbids."""
    return {key: value for key, value in element.items() if value not in ([], {})}
