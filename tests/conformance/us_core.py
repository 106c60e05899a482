"""Choose a resource's US Core profiles, and sort the validator's errors."""

from __future__ import annotations

import json
import re
import tarfile

from consilium.formats.fhir.values import code

BASE = "http://hl7.org/fhir/us/core/StructureDefinition/"
SINGLE_PROFILES = (
    *(
        "AllergyIntolerance",
        "CarePlan",
        "DocumentReference",
        "Encounter",
        "Goal",
        "Immunization",
        "Medication",
    ),
    *(
        "MedicationDispense",
        "MedicationRequest",
        "Patient",
        "Procedure",
        "Provenance",
        "ServiceRequest",
        "Specimen",
    ),
)
OBSERVATIONS_BY_CODE = {
    "85354-9": "us-core-blood-pressure",
    "39156-5": "us-core-bmi",
    "8302-2": "us-core-body-height",
    "8310-5": "us-core-body-temperature",
    "29463-7": "us-core-body-weight",
    "9843-4": "us-core-head-circumference",
    "8867-4": "us-core-heart-rate",
    "9279-1": "us-core-respiratory-rate",
    "59408-5": "us-core-pulse-oximetry",
    "8289-1": "head-occipital-frontal-circumference-percentile",
    "59576-9": "pediatric-bmi-for-age",
    "77606-2": "pediatric-weight-for-height",
    "72166-2": "us-core-smokingstatus",
    "11341-5": "us-core-observation-occupation",
    "86645-9": "us-core-observation-pregnancyintent",
    "82810-3": "us-core-observation-pregnancystatus",
    "76690-7": "us-core-observation-sexual-orientation",
}
OBSERVATIONS_BY_CATEGORY = {
    "vital-signs": "us-core-vital-signs",
    "laboratory": "us-core-observation-lab",
    "survey": "us-core-observation-screening-assessment",
    **dict.fromkeys(("imaging", "procedure", "exam", "therapy"), "us-core-observation-clinical-result"),
}
UNCHECKED = re.compile(
    r"cts\.nlm\.nih\.gov|omb-(race|ethnicity)-category|detailed-(race|ethnicity)|documentreference-type"
    r"|could not be found: http://loinc.org"
    r"|^DocumentReference\.type: CodeSystem is unknown and can't be validated: http://loinc\.org "
    r"|CodeSystem is unknown and can't be validated: urn:oid:2\.16\.840\.1\.113883\.6\.238 "
    r"|Unknown code 'http://terminology\.hl7\.org/CodeSystem/v3-ActCode#VIP'"
)
"""Matches the errors about terminology that the validator lacks offline: VSAC, LOINC and the CDC's race codes.

The security label `VIP` is in HL7's current ActCode system, but not in the older copy that R4 includes.
"""


def unpack_definitions(package, folder):
    """Write the profiles, value sets and code systems of US Core's package to a folder."""
    with tarfile.open(package) as archive:
        for member in archive:
            if match := re.fullmatch(
                r"package/((StructureDefinition|ValueSet|CodeSystem)-.+\.json)", member.name
            ):
                (folder / f"us-core-{match[1]}").write_bytes(archive.extractfile(member).read())


def profile_of(resource):
    """Return the most specific profile for a resource, or None if its type has none."""
    resource_type, categories = resource["resourceType"], code(resource.get("category", []))
    if resource_type == "Observation":
        names = [name for loinc, name in OBSERVATIONS_BY_CODE.items() if loinc in code(resource["code"])]
        names += [name for category, name in OBSERVATIONS_BY_CATEGORY.items() if category in categories]
        return BASE + next(iter(names), "us-core-simple-observation")
    if resource_type == "Condition":
        is_diagnosis = "encounter-diagnosis" in categories
        return (
            f"{BASE}us-core-condition-{'encounter-diagnosis' if is_diagnosis else 'problems-health-concerns'}"
        )
    if resource_type == "DiagnosticReport":
        return f"{BASE}us-core-diagnosticreport-{'lab' if 'LAB' in categories else 'note'}"
    return f"{BASE}us-core-{resource_type.lower()}" if resource_type in SINGLE_PROFILES else None


async def errors_of(validator, raw):
    """Return a resource's errors under its profile, and separately those about codes that cannot be checked offline."""
    errors = await validator.errors(raw, profile_of(json.loads(raw)))
    unchecked = [error for error in errors if UNCHECKED.search(error)]
    return [error for error in errors if error not in unchecked], unchecked
