"""Tell a publisher which parts of a listing patients will not see in the portal."""

from __future__ import annotations

from typing import Final

from consilium.applications.directory.formats.listing import (
    PLAN_NET,
    PRICE,
    Resources,
    linked,
    of_type,
    reference_to,
)
from consilium.formats import strict

_COMMON: Final = "resourceType id meta extension active status period"
_ELEMENTS: Final = {
    "HealthcareService": "name category type comment specialty communication location providedBy telecom",
    "InsurancePlan": "name identifier network plan coverage",
    "Location": "name telecom address",
    "Organization": "name type telecom address",
    "OrganizationAffiliation": "network healthcareService location participatingOrganization",
    "Practitioner": "name identifier communication",
    "PractitionerRole": "practitioner healthcareService location specialty",
}
"""The elements that `portal/listing.ts` reads or that Plan-Net requires, by resource type."""
_EXTENSIONS: Final = {
    PRICE,
    *(
        f"{PLAN_NET}/StructureDefinition/{one}"
        for one in ("delivery-method", "network-reference", "newpatients")
    ),
}


def report(resources: Resources) -> None:
    """Note the clinicians who cannot be found, and the elements that only the FHIR API serves."""
    roles = [
        one for one in of_type(resources, "PractitionerRole") if linked(resources, one, "healthcareService")
    ]
    serving = {one["id"] for role in roles for one in linked(resources, role, "practitioner")}
    for one in of_type(resources, "Practitioner"):
        if one["id"] not in serving:
            strict.note(
                f"Patients cannot find {reference_to(one)}, because no PractitionerRole links them to a service."
            )
    unused: dict[str, set[str]] = {}
    for one in resources.values():
        names = one.keys() - f"{_COMMON} {_ELEMENTS.get(one['resourceType'], '')}".split()
        urls = {each.get("url", "") for each in one.get("extension", ())} - _EXTENSIONS
        unused.setdefault(one["resourceType"], set()).update(names, (url.rpartition("/")[2] for url in urls))
    for kind, names in unused.items():
        if names:
            strict.note(f"Only the FHIR API shows these parts of {kind}: {', '.join(sorted(names))}.")
