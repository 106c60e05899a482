"""Complete a resource with what its US Core 6.1.0 profile requires.

For example, a final DiagnosticReport needs `issued`. If its source gives no such time, the element gets the
data-absent reason `unknown`. The rules follow the profiles' required elements and invariants, whose keys they cite.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from consilium.formats.fhir import values
from consilium.formats.us_core import categories, origins, vital_signs
from consilium.formats.us_core.missing_data import HL7, LOINC, Json, absent_value, coded, has_choice, unknown

_DAY_CHARS: Final = len("2026-01-31")
_CONCEPTS: Final = {
    **dict.fromkeys(("AllergyIntolerance", "Condition", "Medication", "Procedure", "ServiceRequest"), "code"),
    "Specimen": "type",
}
"""The CodeableConcept that each profile requires."""
_REPORTED: Final = ("partial", "preliminary", "final", "amended", "corrected", "appended")
_ORDERS: Final = ("order", "original-order", "reflex-order", "filler-order", "instance-order")
_SMOKING, _OCCUPATION = "72166-2", "11341-5"
_TIMED_HISTORY: Final = (_SMOKING, "82810-3", "86645-9")
"""Smoking status, pregnancy status and pregnancy intent, whose profiles require a point in time and a value."""


def completed(resource: Mapping[str, Any]) -> Json:
    """Return a copy of a resource, and of those that it contains, with the elements that US Core requires.

    A second call changes nothing. A resource of a type without a profile stays as it is.
    """
    fields = dict(resource)
    resource_type = fields["resourceType"]
    if resource_type in _CONCEPTS:
        fields.setdefault(_CONCEPTS[resource_type], unknown())
    if resource_type in _RULES:
        _RULES[resource_type](fields)
    if "contained" in fields:
        fields["contained"] = [completed(contained) for contained in fields["contained"]]
    return fields


def is_social_history(observation: Mapping[str, Any]) -> bool:
    """Return whether an Observation belongs to one of the profiles of social history, whose value is a concept."""
    codes = values.codes(observation.get("code"))
    return any((LOINC, code) in codes for code in (*_TIMED_HISTORY, _OCCUPATION))


def _require_time(fields: Json, name: str) -> None:
    if not has_choice(fields, name):
        fields[f"_{name}DateTime"] = unknown()


def _identifiers(identifiers: list[Json]) -> list[Json]:
    return [
        identifier | {f"_{name}": unknown() for name in ("system", "value") if name not in identifier}
        for identifier in identifiers
    ]


def _patient(fields: Json) -> None:
    fields["identifier"] = _identifiers(fields.get("identifier") or [{}])
    # us-core-6: a name that has neither a family nor a given name says that they are absent.
    fields["name"] = [
        name if "family" in name or "given" in name else name | unknown()
        for name in fields.get("name") or [{}]
    ]
    if "gender" not in fields:
        # The value set is required, and has its own code for this case.
        fields |= {"gender": "unknown", "_gender": unknown()}
    if "extension" in fields:
        fields["extension"] = [_origin(extension) for extension in fields["extension"]]


def _origin(extension: Json) -> Json:
    if extension["url"] not in (origins.RACE, origins.ETHNICITY):
        return extension
    *coded_parts, text_part = extension["extension"]
    codings = [part["valueCoding"] for part in coded_parts if "valueCoding" in part]
    return origins.origin(extension["url"], codings, text_part["valueString"])


def _condition(fields: Json) -> None:
    # con-4: a condition that has ended is not active. Whether it is resolved or in remission is not known.
    is_in_error = "entered-in-error" in values.code(fields.get("verificationStatus"))
    if has_choice(fields, "abatement") and not is_in_error:
        fields.setdefault("clinicalStatus", coded(f"{HL7}condition-clinical", "inactive"))


def _encounter(fields: Json) -> None:
    fields.setdefault("type", [unknown()])
    if "identifier" in fields:
        fields["identifier"] = _identifiers(fields["identifier"])


def _procedure(fields: Json) -> None:
    if fields.get("status") in ("completed", "in-progress"):  # us-core-7
        _require_time(fields, "performed")


def _medication_request(fields: Json) -> None:
    if fields.get("intent") in _ORDERS:  # us-core-21
        fields.setdefault("requester", unknown())


def _medication_dispense(fields: Json) -> None:
    if fields.get("status") == "completed" and "whenHandedOver" not in fields:  # us-core-20
        fields["_whenHandedOver"] = unknown()


def _report(fields: Json) -> None:
    fields.setdefault("category", [unknown()])
    if fields.get("status") in _REPORTED:  # us-core-8, us-core-9 and us-core-10
        _require_time(fields, "effective")
        if "issued" not in fields and "LAB" in values.code(fields["category"]):
            fields["_issued"] = unknown()


def _document(fields: Json) -> None:
    fields["type"] = categories.document_type(fields.get("type", {}))
    fields.setdefault("category", [categories.CLINICAL_NOTE])


def _observation(fields: Json) -> None:
    normalised_fields = vital_signs.normalised(fields)
    fields.clear()
    fields |= normalised_fields
    codes = {code for system, code in values.codes(fields.get("code")) if system == LOINC}
    if is_social_history(fields):
        _social_history(fields, is_timed=not codes.isdisjoint(_TIMED_HISTORY))
    elif 0 < len(fields.get("effectiveDateTime", "")) < _DAY_CHARS:  # us-core-1 and vs-1
        month_or_year = fields.pop("effectiveDateTime")
        fields["effectivePeriod"] = {"start": month_or_year, "end": month_or_year}
    fields.setdefault("category", [unknown()])
    if "vital-signs" in values.code(fields["category"]):
        _require_point_in_time(fields)
    if "component" in fields:  # vs-3
        fields["component"] = [
            component if has_choice(component, "value") else absent_value() | component
            for component in fields["component"]
        ]
    elif not has_choice(fields, "value") and fields.keys().isdisjoint(("hasMember", "dataAbsentReason")):
        fields |= absent_value()  # us-core-2 and vs-2


def _require_point_in_time(fields: Json) -> None:
    """Require `effective[x]`, and write a period that begins and ends on one day or moment as that time."""
    period = fields.get("effectivePeriod", {})
    if period.get("start") == period.get("end") and len(period.get("start", "")) >= _DAY_CHARS:
        fields["effectiveDateTime"] = fields.pop("effectivePeriod")["start"]
    _require_time(fields, "effective")


def _social_history(fields: Json, *, is_timed: bool) -> None:
    category = coded(vital_signs.CATEGORIES, "social-history")
    if "social-history" not in values.code(fields.get("category")):
        fields["category"] = [*fields.get("category", ()), category]
    if is_timed:
        _require_point_in_time(fields)
    if "valueString" in fields:
        fields["valueCodeableConcept"] = {"text": fields.pop("valueString")}
    if not has_choice(fields, "value"):
        # These profiles require a value, so the reason for its absence takes its place.
        fields["valueCodeableConcept"] = fields.pop("dataAbsentReason", absent_value()["dataAbsentReason"])


_RULES: Final[Mapping[str, Callable[[Json], None]]] = {
    "Condition": _condition,
    "DiagnosticReport": _report,
    "DocumentReference": _document,
    "Encounter": _encounter,
    "MedicationDispense": _medication_dispense,
    "MedicationRequest": _medication_request,
    "Observation": _observation,
    "Patient": _patient,
    "Procedure": _procedure,
}
