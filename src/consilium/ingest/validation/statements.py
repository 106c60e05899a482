"""Summarise what a converted resource states, so that the importer can tell an update from a different fact.

For example, a sender may use the code 99999 for every allergen that it cannot code. Penicillin and strawberries then
have one key, but their statements conflict, so neither replaces the other.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

import msgspec

from consilium.client.operations.records.copies import in_one_form
from consilium.formats.fhir import values
from consilium.formats.us_core import blood_pressure, vital_signs
from consilium.formats.us_core.profiles import is_social_history

ALLERGY: Final = "AllergyIntolerance"
LISTED_TYPES: Final = (ALLERGY, "Condition")
RESULTS: Final = frozenset({"Observation", "DiagnosticReport"})
_CONCEPTS: Final = {
    **dict.fromkeys((ALLERGY, "Condition", "Procedure", "ServiceRequest"), "code"),
    "Immunization": "vaccineCode",
    "MedicationRequest": "medicationCodeableConcept",
}
"""The element that says what a resource is about."""
_TEXTS: Final = {
    "DiagnosticReport": ("conclusion", "conclusionCode", "presentedForm"),
    "DocumentReference": ("content",),
}
TYPES: Final = frozenset({"Observation", *_CONCEPTS, *_TEXTS})
"""The resource types that have a statement."""

_ABSENT_REASONS: Final = "http://terminology.hl7.org/CodeSystem/data-absent-reason|"
_HALF: Final = "half "
_SPECIFIC_SYSTEMS: Final = (
    "http://www.nlm.nih.gov/research/umls/rxnorm",
    "http://hl7.org/fhir/sid/",
    "http://loinc.org",
    "http://snomed.info/sct",
)
"""The code systems in which a shared code proves that two names mean the same thing."""
_CATCH_ALL_CODES: Final = frozenset(
    f"http://snomed.info/sct|{code}"
    for code in ("419199007", "416098002", "414285001", "609328004", "105590001", "410942007", "74964007")
)
"""SNOMED CT's codes for an allergy or a substance in general, and for "other"."""
_LOCAL_CATCH_ALL: Final = re.compile(
    r"9{3,}|0+|oth(?:er)?|misc|unk(?:nown)?|(?:free[ _-]?)?text", re.IGNORECASE
)
_NO_INFORMATION: Final = re.compile(
    r"(?:(?:patient |pt )?(?:allerg\w+(?: status| history| information)?[ :,-]+)?"
    r"(?:unknown|unk|uto|uta|unobtainable|unavailable|no information(?: available)?|unbekannt"
    r"|unable to (?:obtain|assess|verify|determine|answer|respond|provide)\b.*"
    r"|not (?:yet )?(?:known|asked|assessed|obtained|recorded|available|on file|reviewed|documented)"
    r"|nicht (?:erhoben|erhebbar|erfragt))(?: allergies)?"
    r"|no allerg\w+ (?:information|info|data|history)(?: available| on file)?|no-allergy-info)\.?"
)
_NO_ALLERGY: Final = re.compile(
    r"(?:nk[dfme]?a|none(?: known)?|no (?:known )?(?:\w+ )?allerg(?:y|ies)(?: \(situation\))?"
    r"|keine (?:bekannten? )?\w*allergien?(?: bekannt)?)\.?"
)


class Statement(NamedTuple):
    """The name and the `system|code` pairs of a resource's subject. For a result or a document, `name` is a hash of its
    value, and a blood pressure has a code for each of its halves.
    `day` is the date of a vaccination. An empty part is unknown.
    """

    name: str = ""
    codes: tuple[str, ...] = ()
    day: str = ""

    @property
    def half(self) -> str:
        """The LOINC code of a systolic or diastolic pressure that is not part of a panel, or an empty string."""
        is_half = len(self.codes) == 1 and self.codes[0].startswith(_HALF)
        return self.codes[0].partition("|")[2] if is_half else ""

    @property
    def specific_codes(self) -> set[str]:
        """The codes that identify the subject whatever its name is."""
        return {code for code in self.codes if code.startswith(_SPECIFIC_SYSTEMS)} - _CATCH_ALL_CODES

    @property
    def names(self) -> list[str]:
        """The name and the specific codes. Two statements that share one of them mean the same thing."""
        return [self.name, *sorted(self.specific_codes)]

    @property
    def has_catch_all_code(self) -> bool:
        """Whether a code evidently stands for anything that the sender cannot code."""
        return any(
            code in _CATCH_ALL_CODES or _LOCAL_CATCH_ALL.fullmatch(code.partition("|")[2])
            for code in self.codes
        )

    def includes(self, other: Statement) -> bool:
        """Return whether this is a blood pressure with the value of the half `other`."""
        return bool(other.half) and other.codes[0] in self.codes

    def conflicts_with(self, other: Statement) -> bool:
        """Return whether two statements are known to differ."""
        if not (self.day.startswith(other.day) or other.day.startswith(self.day)):
            return True
        if (self.name and self.name == other.name) or self.includes(other) or other.includes(self):
            return False
        if self.specific_codes & other.specific_codes:
            return False
        own_codes, other_codes = ({code.partition("|")[2] for code in part.codes} for part in (self, other))
        return bool(self.name and other.name) or bool(
            own_codes and other_codes and not own_codes & other_codes
        )


def statement_of(resource: Mapping[str, Any]) -> Statement:
    """Return what a resource states."""
    resource_type = resource.get("resourceType", "")
    if resource_type in _CONCEPTS:
        day = values.text(resource.get("occurrenceDateTime")) if resource_type == "Immunization" else ""
        return _concept(resource.get(_CONCEPTS[resource_type]))._replace(day=day.partition("T")[0])
    if resource_type == "Observation":
        return _result(vital_signs.normalised(resource))
    return Statement(_digest([resource.get(name) for name in _TEXTS.get(resource_type, ())]))


def _result(observation: Mapping[str, Any]) -> Statement:
    half = blood_pressure.half_of(observation)
    halves = {half: observation} if half else blood_pressure.components_of(observation)
    return Statement(
        _digest([_value(part) for part in (observation, *values.parts(observation.get("component")))]),
        tuple(f"{_HALF}{_digest([_value(part)])}|{code}" for code, part in halves.items()),
    )


def _digest(content: list[Any]) -> str:
    if not any(content):
        return ""
    return hashlib.sha256(in_one_form({"": content}).encode("utf-8", "replace")).hexdigest()


def gives_no_information(resource: Mapping[str, Any]) -> bool:
    """Return whether an allergy entry only says that the allergies are unknown, such as "Unable to obtain"."""
    return _is_remark(resource, _NO_INFORMATION)


def names_no_allergen(resource: Mapping[str, Any]) -> bool:
    """Return whether an allergy entry only says that the allergies are unknown or that there are none."""
    return gives_no_information(resource) or _is_remark(resource, _NO_ALLERGY)


def is_inactive(allergy: Mapping[str, Any]) -> bool:
    """Return whether an allergy's source has marked it as inactive or resolved."""
    codes = _concept(allergy.get("clinicalStatus")).codes
    return any(code.endswith(("|inactive", "|resolved")) for code in codes)


def _is_remark(resource: Mapping[str, Any], wording: re.Pattern[str]) -> bool:
    # An unknown allergen with a reaction or a high criticality is still an allergy.
    if resource.get("resourceType") != ALLERGY or resource.get("criticality") == "high":
        return False
    for reaction in values.parts(resource.get("reaction")):
        names = [_concept(concept).name for concept in values.parts(reaction.get("manifestation"))]
        if any(
            name and not (_NO_INFORMATION.fullmatch(name) or _NO_ALLERGY.fullmatch(name)) for name in names
        ):
            return False
    name, codes, _ = statement_of(resource)
    return any(map(wording.fullmatch, [name] if name else [code.partition("|")[2].lower() for code in codes]))


def _concept(concept: Any) -> Statement:
    if not isinstance(concept, Mapping):
        return Statement()
    codings = list(values.parts(concept.get("coding")))
    codes = {
        f"{coding.get('system', '')}|{coding['code']}": coding["code"]
        for coding in codings
        if "code" in coding
    }
    names = (concept.get("text"), *(coding.get("display") for coding in codings))
    name = next((name for name in names if isinstance(name, str) and name not in codes.values()), "")
    return Statement(" ".join(name.casefold().split()), tuple(codes))


def _value(result: Mapping[str, Any]) -> list[Any]:
    """Return a result's value without the details in which two conversions of it may differ."""
    for name, value in result.items():
        if name == "valueQuantity":
            unit = str(value.get("unit") or value.get("code") or "").casefold()
            return [_number(value.get("value")), value.get("comparator"), unit]
        if name == "valueCodeableConcept":
            if isinstance(value, Mapping) and value.keys() == {"text"} and is_social_history(result):
                return [value["text"]]  # An earlier release stored this value as a string.
            statement = _concept(value)
            if any(code.startswith(_ABSENT_REASONS) for code in statement.codes):
                return []
            return [code.partition("|")[2] for code in statement.codes[:1]] + [statement.name]
        if name.startswith("value"):
            return [value]
    return []


def _number(value: Any) -> str:
    """Return a decimal as text without its trailing zeros. `as_written` wraps the digits of a decimal in an object."""
    digits: Any = value.get("") if isinstance(value, Mapping) else value
    digits = bytes(digits) if isinstance(digits, msgspec.Raw) else digits
    try:
        return json.dumps(float(digits))
    except TypeError, ValueError, OverflowError:
        return str(digits)
