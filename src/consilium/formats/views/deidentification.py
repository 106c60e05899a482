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
"""The strings that are kept, by the type that has them."""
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
"""Common elements that are never kept. A view that names one is rejected, so that no column is silently empty."""


def require_deidentified(view: View) -> None:
    """Raise Refused `views.identifying` unless a view suits de-identified resources."""
    if view.resource not in RESOURCE_TYPES:
        raise Refused("views.identifying", f"resource: expected one of {', '.join(RESOURCE_TYPES)}")
    for expression in (*view.where, *_expressions(view.select)):
        if name := next((one for one in _member_names(expression.tree) if one in _REMOVED_NAMES), None):
            raise Refused("views.identifying", f"{expression.element}: de-identification removes `{name}`")


def _expressions(select: Select) -> Iterator[Expression]:
    yield from (*select.paths, *(column.path for column in select.columns))
    for nested in (*select.selects, *select.union):
        yield from _expressions(nested)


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
        one.get("code")
        for one in medications
        if isinstance(one, Mapping) and (one.get("resourceType"), one.get("id")) == ("Medication", key)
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
        kind = resource["resourceType"]
        if code := _medication_code(resource, medications):
            resource = {key: one for key, one in resource.items() if key != "medicationReference"}
            resource = {**resource, "medicationCodeableConcept": code}
        key = {"id": self._pseudonym(str(resource["id"]))} if "id" in resource else {}
        return {**self._object(resource, kind), "resourceType": kind, **key}

    def _object(self, value: Mapping[str, Any], kind: str) -> dict[str, Any]:
        members, kept = definitions.types()[kind].members, {}
        for key, found in value.items():
            if key not in members or (kind == "Extension" and key not in _EXTENSION_KEYS):
                continue
            is_text, is_list = key in _TEXTS.get(kind, ()), isinstance(found, list)
            copies = [
                one if is_text and isinstance(one, str) else self._value(one, members[key].type)
                for one in (found if is_list else [found])
            ]
            if copies := [one for one in copies if one is not None]:
                kept[key] = copies if is_list else copies[0]
        ranges = [found for found in map(kept.get, _AGE_RANGES) if isinstance(found, dict)]
        for age in [kept] if kind == "Age" else [bound for one in ranges for bound in one.values()]:
            if isinstance(age, dict):
                _cap_age(age)
        return kept

    def _value(self, value: Any, kind: str) -> Any:
        if kind in _DATES:
            is_date = isinstance(value, str) and value[:4].isascii() and value[:4].isdigit()
            return str(max(int(value[:4]), self._first_year)) if is_date else None
        if not isinstance(value, dict):
            return value if kind in _PRIMITIVES and not isinstance(value, list) else None
        if kind == "Reference":
            target, key = target_of(value, {})
            is_typed = isinstance(target, str) and items.is_known_type(target)
            prefix = f"{target}/" if is_typed else "urn:uuid:"
            return {"reference": prefix + self._pseudonym(key)} if key else None
        is_kept = kind in _COMPLEX or kind in _TEXTS or ("." in kind and kind != "Patient.contact")
        return (self._object(value, kind) or None) if is_kept else None
