"""List the scopes that a patient can choose from, and check the patient's choice.

A patient who declines a scope can still grant a part of it: single resource types instead of all, or single
categories instead of all conditions or observations.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from consilium.gateway.protocols.smart import scopes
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
_DATA_PREFIXES: Final = (_PREFIX, scopes.PERMISSION)


class Choice(msgspec.Struct, frozen=True):
    """A scope that the patient can grant, with the narrower scopes that they can grant instead.

    `type` is a resource type, or the whole scope if it is an application's permission.
    """

    scope: str
    type: str
    restriction: str
    narrower: tuple[Choice, ...]


class _Scope(NamedTuple):
    """A resource scope in the application's own spelling, so that the application recognises the granted scope."""

    type: str
    permissions: str
    restriction: str = ""

    @property
    def letters(self) -> str:
        return "rs" if self.permissions == "read" else self.permissions

    def covers(self, other_scope: _Scope) -> bool:
        """Return whether this scope is strictly wider than the other."""
        return (
            (self.type, self.letters, self.restriction)
            != (other_scope.type, other_scope.letters, other_scope.restriction)
            and self.type in (scopes.ALL, other_scope.type)
            and set(self.letters) >= set(other_scope.letters)
            and self.restriction in ("", other_scope.restriction)
        )

    def __str__(self) -> str:
        return f"{_PREFIX}{self.type}.{self.permissions}{'?' if self.restriction else ''}{self.restriction}"


def choices_for(allowed_scope: str) -> tuple[Choice, ...]:
    """Return the choices for a requested scope string that the client's registration has already narrowed."""
    requested_scopes = dict.fromkeys(allowed_scope.split())
    return (
        *_choice_tree([_parse(scope) for scope in requested_scopes if scope.startswith(_PREFIX)]),
        *(Choice(scope, scope, "", ()) for scope in requested_scopes if scope.startswith(scopes.PERMISSION)),
    )


def granted_scope(allowed_scope: str, chosen_scopes: Sequence[str]) -> str:
    """Return the scope string that results from the patient's choice.

    The patient chooses the resource scopes, the applications' permissions and `offline_access`. The other scopes give
    only the account's id, and are granted as requested.

    Raises:
        Refused: `gateway.bad_request` if a chosen scope was not offered, or if nothing would be granted.
    """
    requested_scopes = allowed_scope.split()
    offered_scopes = {*_all_scopes(choices_for(allowed_scope)), *({scopes.OFFLINE} & set(requested_scopes))}
    for scope in chosen_scopes:
        if scope not in offered_scopes:
            raise Refused("gateway.bad_request", f"the application did not request the scope {scope[:200]}")
    if scopes.OPENID not in requested_scopes and not any(
        chosen_scope.startswith(_DATA_PREFIXES) for chosen_scope in chosen_scopes
    ):
        raise Refused("gateway.bad_request", "choose at least one resource scope, or decline the request")
    fixed_scopes = [
        requested_scope
        for requested_scope in requested_scopes
        if requested_scope != scopes.OFFLINE and not requested_scope.startswith(_DATA_PREFIXES)
    ]
    return " ".join(dict.fromkeys([*fixed_scopes, *chosen_scopes]))


def _parse(scope: str) -> _Scope:
    resource, _, restriction = scope.removeprefix(_PREFIX).partition("?")
    resource_type, _, permissions = resource.partition(".")
    return _Scope(resource_type, permissions, restriction)


def _choice_tree(requested_scopes: Sequence[_Scope]) -> tuple[Choice, ...]:
    """Nest each scope under those that cover it. Otherwise a patient could decline a scope and still grant it."""
    distinct_scopes = list(
        {(scope.type, scope.letters, scope.restriction): scope for scope in requested_scopes}.values()
    )
    return tuple(
        Choice(
            str(scope),
            scope.type,
            scope.restriction,
            _choice_tree([*_narrower_scopes(scope), *filter(scope.covers, distinct_scopes)]),
        )
        for scope in distinct_scopes
        if not any(other_scope.covers(scope) for other_scope in distinct_scopes)
    )


def _narrower_scopes(scope: _Scope) -> list[_Scope]:
    if scope.restriction:
        return []
    if scope.type == scopes.ALL:
        return [_Scope(resource_type, scope.permissions) for resource_type in TYPES]
    return [
        _Scope(scope.type, scope.letters, f"category={category}")
        for category in CATEGORIES.get(scope.type, ())
    ]


def _all_scopes(choices: Sequence[Choice]) -> Iterator[str]:
    for choice in choices:
        yield choice.scope
        yield from _all_scopes(choice.narrower)
