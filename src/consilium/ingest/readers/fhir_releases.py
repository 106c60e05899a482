"""Detect which other FHIR release an invalid resource belongs to.

STU3 and R5 often look like R4 but mean something else, so such files are rejected with the release's name. The
`fhir.resources` models are slow to load, and are consulted only after R4 validation fails. The 13 resource types
that R4B adds are accepted.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from consilium.formats.fhir.definitions import resource_types
from consilium.formats.fhir.values import located_objects
from consilium.ingest.validation.structure import Findings, FoundReference

if TYPE_CHECKING:
    from pydantic import BaseModel

R4B_ONLY: Final = frozenset(
    {
        *(
            "AdministrableProductDefinition",
            "Citation",
            "ClinicalUseDefinition",
            "EvidenceReport",
            "Ingredient",
        ),
        *(
            "ManufacturedItemDefinition",
            "MedicinalProductDefinition",
            "NutritionProduct",
            "SubstanceDefinition",
        ),
        *("PackagedProductDefinition", "RegulatedAuthorization", "SubscriptionStatus", "SubscriptionTopic"),
    }
)
_DSTU2: Final[Mapping[str, frozenset[str]]] = {
    "AllergyIntolerance": frozenset({"substance", "status"}),
    "CarePlan": frozenset({"participant", "relatedPlan"}),
    "Condition": frozenset({"dateRecorded", "patient"}),
    "DiagnosticOrder": frozenset(),
    "DiagnosticReport": frozenset({"request"}),
    "DeviceUseRequest": frozenset(),
    "Encounter": frozenset({"indication", "patient"}),
    "Immunization": frozenset({"wasNotGiven", "reported"}),
    "MedicationAdministration": frozenset({"patient", "practitioner", "wasNotGiven"}),
    "MedicationDispense": frozenset({"dispenser", "patient"}),
    "MedicationOrder": frozenset(),
    "MedicationStatement": frozenset({"patient", "wasNotTaken"}),
    "Observation": frozenset({"comments"}),
    "Patient": frozenset({"careProvider"}),
    "Practitioner": frozenset({"practitionerRole"}),
    "Procedure": frozenset({"notPerformed", "reasonNotPerformed", "request"}),
}
"""The types (empty set) and elements that exist only in DSTU2."""
_RELEASE_MISMATCH: Final = re.compile(
    r"is not an element of|is not a resource of|is a list, but may occur|is not a list, but may repeat"
    r"|is not a JSON object"
)
"""Matches the validation errors that a different release could explain.

A wrong code or date is wrong in all releases.
"""
_NEWEST, _OLD, _OLDER = "R5", "STU3", "DSTU2"


def other_release(resource: Mapping[str, Any], faults: Sequence[tuple[str, str]]) -> str | None:
    """Return the release that explains a resource's validation errors, or None if it is just invalid R4."""
    if not any(_RELEASE_MISMATCH.search(reason) for _, reason in faults):
        return None
    resource_type = resource["resourceType"]
    unknown_elements = {
        path.partition(".")[2]
        for path, reason in faults
        if "is not an element of" in reason and path.count(".") == 1
    }
    dstu2_elements = _DSTU2.get(resource_type)
    if dstu2_elements is not None and (not dstu2_elements or dstu2_elements & unknown_elements):
        return _OLDER
    if any(path.endswith(".family") and "is a list" in reason for path, reason in faults):
        return _OLDER  # DSTU2 allowed several family names.
    for release in (_OLD, _NEWEST):
        model = _model(release, resource_type)
        if model is None:
            continue
        if resource_type not in resource_types() or _is_valid(model, resource):
            return release
        release_elements = {model_field.alias or name for name, model_field in model.model_fields.items()}
        if unknown_elements and unknown_elements <= release_elements:
            return release
    return None


def r4b_findings(resource: Mapping[str, Any]) -> Findings:
    """Validate a resource whose type exists only in R4B."""
    resource_type = resource["resourceType"]
    model = _model("R4B", resource_type)
    if model is None or not _is_valid(model, resource):
        return Findings(
            faults=[
                (
                    "resourceType",
                    f"{resource_type} is not a resource of FHIR R4, and this one is not valid R4B",
                )
            ]
        )
    remarks = [("resourceType", f"{resource_type} is a resource of R4B, which R4 does not have")]
    return Findings(
        remarks=remarks,
        references=list(_references(resource, resource_type)),
        resource_types={resource_type},
    )


def _is_valid(model: type[BaseModel], resource: Mapping[str, Any]) -> bool:
    try:
        model.model_validate(resource)
    except Exception:  # noqa: BLE001 - The library also raises other errors, such as KeyError for a contained type.
        return False
    return True


def _model(release: str, resource_type: str) -> type[BaseModel] | None:
    from fhir.resources import get_fhir_model_class as newest
    from fhir.resources.R4B import get_fhir_model_class as near
    from fhir.resources.STU3 import get_fhir_model_class as old

    try:
        model: type[BaseModel] = {_NEWEST: newest, "R4B": near, _OLD: old}[release](resource_type)
    except ValueError, LookupError, ImportError:
        return None
    return model


def _references(resource: Any, resource_type: str) -> Iterator[FoundReference]:
    """Yield all references in a resource whose type has no R4 definition."""
    for path, member, element in located_objects(resource, resource_type, resource_type, skip=("contained",)):
        if isinstance(element.get("reference"), str):
            yield FoundReference(path, member, "", element, frozenset())
