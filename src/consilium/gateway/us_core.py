"""Declare the implementation guides that the endpoint serves: US Core 6.1.0 and International Patient Access 1.0.

`supportedProfile` says that the endpoint stores, searches and returns records of a profile with all their elements.
The endpoint does not convert records, so a record meets a profile only if its author wrote it that way.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from consilium.gateway.core.capability import DeclaredCapabilities

_US_CORE: Final = "http://hl7.org/fhir/us/core"
_IPA: Final = "http://hl7.org/fhir/uv/ipa"
_ONE_US_CORE_PROFILE: Final = (
    *("AllergyIntolerance", "CarePlan", "CareTeam", "Coverage", "DocumentReference", "Encounter", "Goal"),
    *("Immunization", "Location", "Medication", "MedicationDispense", "MedicationRequest", "Organization"),
    *("Patient", "Practitioner", "PractitionerRole", "Procedure", "Provenance", "QuestionnaireResponse"),
    *("RelatedPerson", "ServiceRequest", "Specimen"),
)
_OBSERVATIONS: Final = (
    *("blood-pressure", "bmi", "body-height", "body-temperature", "body-weight", "head-circumference"),
    *("heart-rate", "observation-clinical-result", "observation-lab", "observation-occupation"),
    *("observation-pregnancyintent", "observation-pregnancystatus", "observation-screening-assessment"),
    *("observation-sexual-orientation", "pulse-oximetry", "respiratory-rate", "simple-observation"),
    *("smokingstatus", "vital-signs"),
)
_US_CORE_PROFILES: Final[Mapping[str, tuple[str, ...]]] = {
    **{resource_type: (f"us-core-{resource_type.lower()}",) for resource_type in _ONE_US_CORE_PROFILE},
    "Condition": ("us-core-condition-encounter-diagnosis", "us-core-condition-problems-health-concerns"),
    "Device": ("us-core-implantable-device",),
    "DiagnosticReport": ("us-core-diagnosticreport-lab", "us-core-diagnosticreport-note"),
    "Observation": (
        *(f"us-core-{name}" for name in _OBSERVATIONS),
        "head-occipital-frontal-circumference-percentile",
        "pediatric-bmi-for-age",
        "pediatric-weight-for-height",
    ),
}
_IPA_TYPES: Final = (
    *("AllergyIntolerance", "Condition", "DocumentReference", "Immunization", "Medication"),
    *(
        "MedicationRequest",
        "MedicationStatement",
        "Observation",
        "Patient",
        "Practitioner",
        "PractitionerRole",
    ),
)
_CAVEAT: Final = (
    "The server stores, searches and returns records of the supported profiles with all their elements. It does not "
    "check or convert records, so a record meets a profile only if its author wrote it that way."
)


def _profiles(resource_type: str) -> list[str]:
    us_core = [f"{_US_CORE}/StructureDefinition/{name}" for name in _US_CORE_PROFILES.get(resource_type, ())]
    return us_core + (
        [f"{_IPA}/StructureDefinition/ipa-{resource_type.lower()}"] if resource_type in _IPA_TYPES else []
    )


SERVED: Final = DeclaredCapabilities(
    instantiates=(f"{_US_CORE}/CapabilityStatement/us-core-server", f"{_IPA}/CapabilityStatement/ipa-server"),
    implementation_guides=(
        f"{_US_CORE}/ImplementationGuide/hl7.fhir.us.core|6.1.0",
        f"{_IPA}/ImplementationGuide/hl7.fhir.uv.ipa|1.0.0",
    ),
    profiles={resource_type: _profiles(resource_type) for resource_type in (*_US_CORE_PROFILES, *_IPA_TYPES)},
    details={
        resource_type: {"documentation": _CAVEAT} for resource_type in (*_US_CORE_PROFILES, *_IPA_TYPES)
    },
)
