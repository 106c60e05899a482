"""Declare the implementation guides that the endpoint serves: US Core 6.1.0 and International Patient Access 1.0.

`supportedProfile` lists only the profiles that converted records and the portal's records are validated against
(`tests/conformance/test_us_core.py`). The endpoint also stores and searches the guides' other resource types.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from consilium.gateway.shared.core.capability import DeclaredCapabilities

_US_CORE: Final = "http://hl7.org/fhir/us/core"
_IPA: Final = "http://hl7.org/fhir/uv/ipa"
_ONE_US_CORE_PROFILE: Final = (
    *("AllergyIntolerance", "CarePlan", "DocumentReference", "Encounter", "Goal", "Immunization"),
    *("MedicationDispense", "MedicationRequest", "Patient", "Procedure", "Provenance", "ServiceRequest"),
    "Specimen",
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
    "DiagnosticReport": ("us-core-diagnosticreport-lab", "us-core-diagnosticreport-note"),
    "Observation": (
        *(f"us-core-{name}" for name in _OBSERVATIONS),
        "head-occipital-frontal-circumference-percentile",
        "pediatric-bmi-for-age",
        "pediatric-weight-for-height",
    ),
}
_CAVEAT: Final = (
    "Records that the server converts from HL7 v2 or C-CDA, or that its portal writes, meet these profiles unless "
    "their source has an error. The server neither checks nor changes records that arrive as FHIR, and adds no "
    "meta.profile. A smoking status that is corrected or not final keeps that status, which its profile forbids."
)

SERVED: Final = DeclaredCapabilities(
    instantiates=(f"{_US_CORE}/CapabilityStatement/us-core-server", f"{_IPA}/CapabilityStatement/ipa-server"),
    implementation_guides=(
        f"{_US_CORE}/ImplementationGuide/hl7.fhir.us.core|6.1.0",
        f"{_IPA}/ImplementationGuide/hl7.fhir.uv.ipa|1.0.0",
    ),
    profiles={
        resource_type: [f"{_US_CORE}/StructureDefinition/{name}" for name in names]
        for resource_type, names in _US_CORE_PROFILES.items()
    },
    details={resource_type: {"documentation": _CAVEAT} for resource_type in _US_CORE_PROFILES},
)
