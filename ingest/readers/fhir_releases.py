"""Which release of FHIR a resource is of, when it is not R4.

Much of STU3 and R5 looks like R4 and means something else, so a file of another release is refused by its name. The
models of `fhir.resources` know STU3, R4B and R5; they are asked only about what R4 does not know, for loading them
takes time. R4B is R4 with 13 more resources, which are taken as they are.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from consilium.formats.fhir.definitions import resource_types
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
"""What only DSTU2 has: types, or elements of types that later releases have too."""
_OF_ANOTHER: Final = re.compile(
    r"is no element of|is no resource of|is a list, but may occur|is no list, but may repeat|is no JSON object"
)
"""Faults that another release explains; a wrong code or date is wrong in all of them."""
_NEWEST, _OLD, _OLDER = "R5", "STU3", "DSTU2"


def other_release(resource: Mapping[str, Any], faults: Sequence[tuple[str, str]]) -> str | None:
    """The release that a resource with these faults is of; None where it is R4 with faults."""
    if not any(_OF_ANOTHER.search(reason) for _, reason in faults):
        return None
    kind = resource["resourceType"]
    unknown = {
        path.partition(".")[2]
        for path, reason in faults
        if "is no element of" in reason and path.count(".") == 1
    }
    only = _DSTU2.get(kind)
    if only is not None and (not only or only & unknown):
        return _OLDER
    if any(path.endswith(".family") and "is a list" in reason for path, reason in faults):
        return _OLDER  # people had several family names there
    for release in (_OLD, _NEWEST):
        model = _model(release, kind)
        if model is None:
            continue
        if kind not in resource_types() or _is_valid(model, resource):
            return release
        known = {one.alias or name for name, one in model.model_fields.items()}
        if unknown and unknown <= known:
            return release
    return None


def r4b_findings(resource: Mapping[str, Any]) -> Findings:
    """What is to be said of a resource that only R4B has."""
    kind = resource["resourceType"]
    model = _model("R4B", kind)
    if model is None or not _is_valid(model, resource):
        return Findings(
            faults=[("resourceType", f"{kind} is no resource of FHIR R4, and this one is not valid R4B")]
        )
    told = [("resourceType", f"{kind} is a resource of R4B, which R4 does not have")]
    return Findings(remarks=told, references=list(_references(resource, kind, kind)), resource_types={kind})


def _is_valid(model: type[BaseModel], resource: Mapping[str, Any]) -> bool:
    from pydantic import ValidationError

    try:
        model.model_validate(resource)
    except (ValidationError, RecursionError):
        return False
    return True


def _model(release: str, kind: str) -> type[BaseModel] | None:
    from fhir.resources import get_fhir_model_class as newest
    from fhir.resources.R4B import get_fhir_model_class as near
    from fhir.resources.STU3 import get_fhir_model_class as old

    try:
        found: type[BaseModel] = {_NEWEST: newest, "R4B": near, _OLD: old}[release](kind)
    except (ValueError, LookupError, ImportError):
        return None
    return found


def _references(value: Any, path: str, member: str) -> Iterator[FoundReference]:
    """All references in a resource of which the table of R4 knows nothing."""
    if isinstance(value, list):
        for position, item in enumerate(value):
            yield from _references(item, f"{path}[{position}]", member)
    elif isinstance(value, dict):
        if isinstance(value.get("reference"), str):
            yield FoundReference(path, member, "", value, frozenset())
        for name, item in value.items():
            if isinstance(item, dict | list) and name != "contained":
                yield from _references(item, f"{path}.{name}", name)
