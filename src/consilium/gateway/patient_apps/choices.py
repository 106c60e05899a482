"""List the scopes that a patient can choose from, and check the patient's choice.

A patient who declines a scope can still grant a part of it: single resource types instead of all, or single
categories instead of all conditions or observations.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from consilium.gateway.smart import scopes
from consilium.ledger.errors import Refused

TYPES: Final = (
    "Patient",
    "AllergyIntolerance",
    "Condition",
    "Observation",
    "DiagnosticReport",
    "MedicationRequest",
    "MedicationDispense",
    "MedicationStatement",
    "Medication",
    "Immunization",
    "Procedure",
    "Encounter",
    "DocumentReference",
    "Binary",
    "CarePlan",
    "CareTeam",
    "Goal",
    "ServiceRequest",
    "Specimen",
    "Device",
    "Coverage",
    "RelatedPerson",
    "Practitioner",
    "PractitionerRole",
    "Organization",
    "Location",
    "Provenance",
)
"""The resource types that are offered instead of `*`."""
_HL7: Final = "http://terminology.hl7.org/CodeSystem"
_US_CORE: Final = "http://hl7.org/fhir/us/core/CodeSystem"
CATEGORIES: Final[Mapping[str, Sequence[str]]] = {
    "Condition": (
        f"{_HL7}/condition-category|problem-list-item",
        f"{_HL7}/condition-category|encounter-diagnosis",
        f"{_US_CORE}/condition-category|health-concern",
    ),
    "Observation": (
        f"{_HL7}/observation-category|laboratory",
        f"{_HL7}/observation-category|vital-signs",
        f"{_HL7}/observation-category|social-history",
        f"{_HL7}/observation-category|survey",
        f"{_US_CORE}/us-core-category|sdoh",
    ),
}
"""The categories that are offered instead of a whole resource type."""
_PREFIX: Final = f"{scopes.PATIENT}/"


class Choice(msgspec.Struct, frozen=True):
    """A scope that the patient can grant, with the narrower scopes that they can grant instead."""

    scope: str
    type: str
    restriction: str
    narrower: tuple[Choice, ...]


class _Scope(NamedTuple):
    """A resource scope as the application wrote it, so that it recognises the granted scope."""

    type: str
    permissions: str
    restriction: str = ""

    @property
    def letters(self) -> str:
        return "rs" if self.permissions == "read" else self.permissions

    def covers(self, other: _Scope) -> bool:
        """Return whether this scope is strictly wider than the other."""
        return (
            (self.type, self.letters, self.restriction) != (other.type, other.letters, other.restriction)
            and self.type in (scopes.ALL, other.type)
            and set(self.letters) >= set(other.letters)
            and self.restriction in ("", other.restriction)
        )

    def __str__(self) -> str:
        return f"{_PREFIX}{self.type}.{self.permissions}{'?' if self.restriction else ''}{self.restriction}"


def choices_for(allowed: str) -> tuple[Choice, ...]:
    """Return the choices for a requested scope string that the client's registration has already narrowed."""
    return _tree([_parse(word) for word in allowed.split() if word.startswith(_PREFIX)])


def granted_scope(allowed: str, chosen: Sequence[str]) -> str:
    """Return the scope string that results from the patient's choice.

    The patient chooses the resource scopes and `offline_access`. The other scopes are granted as requested.

    Raises:
        Refused: `gateway.bad_request` if a chosen scope was not offered, or if nothing would be granted.
    """
    words = allowed.split()
    offered = {*_all_scopes(choices_for(allowed)), *({scopes.OFFLINE} & set(words))}
    for scope in chosen:
        if scope not in offered:
            raise Refused("gateway.bad_request", f"the application did not request the scope {scope[:200]}")
    if scopes.OPENID not in words and not any(one.startswith(_PREFIX) for one in chosen):
        raise Refused("gateway.bad_request", "choose at least one resource scope, or decline the request")
    fixed = [word for word in words if word != scopes.OFFLINE and not word.startswith(_PREFIX)]
    return " ".join(dict.fromkeys([*fixed, *chosen]))


def _parse(word: str) -> _Scope:
    resource, _, restriction = word.removeprefix(_PREFIX).partition("?")
    resource_type, _, permissions = resource.partition(".")
    return _Scope(resource_type, permissions, restriction)


def _tree(wanted: Sequence[_Scope]) -> tuple[Choice, ...]:
    """Nest each scope under those that cover it. Otherwise a patient could decline a scope and still grant it."""
    distinct = list({(one.type, one.letters, one.restriction): one for one in wanted}.values())
    return tuple(
        Choice(str(one), one.type, one.restriction, _tree([*_parts(one), *filter(one.covers, distinct)]))
        for one in distinct
        if not any(other.covers(one) for other in distinct)
    )


def _parts(scope: _Scope) -> list[_Scope]:
    if scope.restriction:
        return []
    if scope.type == scopes.ALL:
        return [_Scope(one, scope.permissions) for one in TYPES]
    return [_Scope(scope.type, scope.letters, f"category={one}") for one in CATEGORIES.get(scope.type, ())]


def _all_scopes(choices: Sequence[Choice]) -> Iterator[str]:
    for choice in choices:
        yield choice.scope
        yield from _all_scopes(choice.narrower)
