"""De-identify a resource before another institution's view runs on it.

Only listed kinds of element are kept: codes, numbers, booleans, years, and the state and country. A view therefore
cannot select an identifier, or filter by one, whatever its expressions do.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from decimal import Decimal
from typing import Any, Final

from consilium.formats.fhir import definitions
from consilium.formats.views import items
from consilium.formats.views.definition import Expression, Select, View
from consilium.formats.views.fhirpath import target_of
from consilium.formats.views.syntax import Node
from consilium.ledger.errors import Refused

AGE_YEARS_MAX: Final = 90
"""Greater ages are rare enough to identify a patient. They become this age, and earlier years become its year."""
RESOURCE_TYPES: Final = (
    *("AllergyIntolerance", "CarePlan", "Condition", "DiagnosticReport", "Encounter", "FamilyMemberHistory"),
    *("Goal", "ImagingStudy", "Immunization", "MedicationAdministration", "MedicationDispense"),
    *("MedicationRequest", "MedicationStatement", "Observation", "Patient", "Procedure"),
    *("QuestionnaireResponse", "ServiceRequest", "Specimen"),
)

_PRIMITIVES: Final = frozenset({"boolean", "code", "decimal", "integer", "positiveInt", "unsignedInt"})
_DATES: Final = frozenset({"date", "dateTime", "instant"})
_QUANTITIES: Final = ("Quantity", "Age", "Count", "Distance", "Duration")
_UNITS_PER_YEAR: Final = {"mo": 12, "wk": 52, "d": 365, "h": 8_760, "min": 525_600}
_AGE_RANGES: Final = ("abatementRange", "ageRange", "deceasedRange", "onsetRange", "performedRange")
_COMPLEX: Final = frozenset(
    {"Coding", "CodeableConcept", "Dosage", "Period", "Range", "Ratio", "Timing", *_QUANTITIES}
)
_TEXTS: Final[Mapping[str, tuple[str, ...]]] = {
    "Address": ("state", "country"),
    "Coding": ("system", "version", "display"),
    "Extension": ("url",),
    "QuestionnaireResponse": ("questionnaire",),
    "QuestionnaireResponse.item": ("linkId",),
    **dict.fromkeys(_QUANTITIES, ("system", "unit")),
}
"""The string elements that de-identification keeps, by the FHIR type that contains them."""
_EXTENSION_KEYS: Final = (
    "url",
    "extension",
    "valueBoolean",
    "valueCode",
    "valueCoding",
    "valueCodeableConcept",
)
_REMOVED_NAMES: Final = frozenset(
    {
        *("identifier", "name", "telecom", "photo", "contact", "line", "city", "district", "postalCode"),
        *("text", "note", "meta", "contained", "valueString", "presentedForm", "conclusion", "lotNumber"),
    }
)
"""Common elements that de-identification always removes. A view that names one is rejected, so that no column is
silently empty.
"""


def require_deidentified(view: View) -> None:
    """Raise Refused `views.identifying` if a view reads a resource type that cannot be de-identified, or names an
    element that de-identification removes.
    """
    if view.resource not in RESOURCE_TYPES:
        raise Refused("views.identifying", f"resource: expected one of {', '.join(RESOURCE_TYPES)}")
    for expression in (*view.where, *_expressions(view.select)):
        if name := next(
            (member_name for member_name in _member_names(expression.tree) if member_name in _REMOVED_NAMES),
            None,
        ):
            raise Refused("views.identifying", f"{expression.element}: de-identification removes `{name}`")


def _expressions(select: Select) -> Iterator[Expression]:
    yield from (*select.paths, *(column.path for column in select.columns))
    for nested_select in (*select.selects, *select.union):
        yield from _expressions(nested_select)


def _member_names(node: Node) -> Iterator[str]:
    if node.kind == "member":
        yield node.name
    for child in node.children:
        yield from _member_names(child)


def _medication_code(resource: Mapping[str, Any], medications: Sequence[Mapping[str, Any]]) -> Any:
    """Return the code of the Medication that a resource refers to, or None if it is unknown or ambiguous."""
    reference = resource.get("medicationReference")
    if not isinstance(reference, dict):
        return None
    text, contained = str(reference.get("reference")), resource.get("contained")
    if text.startswith("#"):
        key, medications = text[1:], contained if isinstance(contained, list) else []
    else:
        _, key = target_of(reference, {})
    codes = [
        medication.get("code")
        for medication in medications
        if isinstance(medication, Mapping)
        and (medication.get("resourceType"), medication.get("id")) == ("Medication", key)
    ]
    return codes[0] if codes and all(code == codes[0] for code in codes) else None


def _cap_age(age: dict[str, Any]) -> None:
    """Reduce an age to AGE_YEARS_MAX. An age with an unknown unit counts as years."""
    if isinstance(age.get("value"), int | float | Decimal):
        age["value"] = min(age["value"], AGE_YEARS_MAX * _UNITS_PER_YEAR.get(str(age.get("code")), 1))


class Deidentifier:
    """Copies the permitted elements of resources.

    Args:
        year: The current year.
        pseudonym: Returns the replacement for a resource's id, which references to that resource get too.
    """

    def __init__(self, year: int, pseudonym: Callable[[str], str]) -> None:
        self._first_year, self._pseudonym = year - AGE_YEARS_MAX, pseudonym

    def resource(
        self, resource: Mapping[str, Any], medications: Sequence[Mapping[str, Any]] = ()
    ) -> dict[str, Any]:
        """Return a de-identified copy of a resource whose type is one of RESOURCE_TYPES.

        A view cannot follow a reference. The copy therefore has the code of the Medication that the resource refers
        to, if that is contained or is one of the chart's `medications`.
        """
        resource_type = resource["resourceType"]
        if code := _medication_code(resource, medications):
            resource = {key: member for key, member in resource.items() if key != "medicationReference"}
            resource = {**resource, "medicationCodeableConcept": code}
        id_member = {"id": self._pseudonym(str(resource["id"]))} if "id" in resource else {}
        return {**self._object(resource, resource_type), "resourceType": resource_type, **id_member}

    def _object(self, value: Mapping[str, Any], type_name: str) -> dict[str, Any]:
        members, deidentified = definitions.types()[type_name].members, {}
        for key, member_value in value.items():
            if key not in members or (type_name == "Extension" and key not in _EXTENSION_KEYS):
                continue
            is_text, is_list = key in _TEXTS.get(type_name, ()), isinstance(member_value, list)
            copies = [
                element if is_text and isinstance(element, str) else self._value(element, members[key].type)
                for element in (member_value if is_list else [member_value])
            ]
            if copies := [copy for copy in copies if copy is not None]:
                deidentified[key] = copies if is_list else copies[0]
        ranges = [
            age_range for age_range in map(deidentified.get, _AGE_RANGES) if isinstance(age_range, dict)
        ]
        for age in (
            [deidentified]
            if type_name == "Age"
            else [bound for age_range in ranges for bound in age_range.values()]
        ):
            if isinstance(age, dict):
                _cap_age(age)
        return deidentified

    def _value(self, value: Any, type_name: str) -> Any:
        if type_name in _DATES:
            is_date = isinstance(value, str) and value[:4].isascii() and value[:4].isdigit()
            return str(max(int(value[:4]), self._first_year)) if is_date else None
        if not isinstance(value, dict):
            return value if type_name in _PRIMITIVES and not isinstance(value, list) else None
        if type_name == "Reference":
            target, key = target_of(value, {})
            is_typed = isinstance(target, str) and items.is_known_type(target)
            prefix = f"{target}/" if is_typed else "urn:uuid:"
            return {"reference": prefix + self._pseudonym(key)} if key else None
        is_kept = (
            type_name in _COMPLEX
            or type_name in _TEXTS
            or ("." in type_name and type_name != "Patient.contact")
        )
        return (self._object(value, type_name) or None) if is_kept else None
