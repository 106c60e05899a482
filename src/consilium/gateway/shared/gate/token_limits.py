"""The limits of an access token: its SMART scopes and its launch patient.

Handlers call these functions to refuse a request early and to leave out what the gate would not release.
"""

from __future__ import annotations

from collections.abc import Iterable

from consilium.formats.fhir.definitions import resource_types
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.role_limits import RoleScopes
from consilium.ledger.errors import Refused


def may_read(requester: FhirRequester, resource_type: str) -> bool:
    """Return whether the scopes allow reading a resource type."""
    return requester.scopes.may("r", resource_type)


def may_read_all(requester: FhirRequester, resource_type: str) -> bool:
    """Return whether the scopes allow reading a resource type without a granular restriction."""
    return may_read(requester, resource_type) and not requester.scopes.restricts(resource_type)


def may_read_general(requester: FhirRequester, resource_type: str) -> bool:
    """Return whether the scopes and roles allow reading all resources of a type that are in the general category."""
    scopes = requester.scopes
    if not isinstance(scopes, RoleScopes):
        return may_read_all(requester, resource_type)
    return may_read(requester, resource_type) and not scopes.restricts_general(resource_type)


def require_unrestricted(requester: FhirRequester, interaction: str, resource_type: str) -> None:
    """Check for a scope that has no granular restriction. Raises Refused `gateway.out_of_scope`."""
    require_scope(requester, interaction, resource_type)
    if requester.scopes.restricts(resource_type):
        raise Refused("gateway.out_of_scope", f"{resource_type}.{interaction} without search parameters")


def require_scope(requester: FhirRequester, interaction: str, resource_type: str) -> None:
    """Check that the roles and the scopes allow a SMART interaction, such as `r` or `s`.

    Raises:
        Refused: `policy.denied` or `gateway.out_of_scope`.
    """
    if isinstance(requester.scopes, RoleScopes):
        requester.scopes.require_role(interaction, resource_type)
    if not requester.scopes.may(interaction, resource_type):
        raise Refused("gateway.out_of_scope", f"{resource_type}.{interaction}")


def require_any_read_scope(requester: FhirRequester) -> None:
    """Check that the scopes allow reading some resource type. Raises Refused `gateway.out_of_scope`."""
    if not any(may_read(requester, resource_type) for resource_type in resource_types()):
        raise Refused("gateway.out_of_scope", "the token may not read any resource type")


def covers_patient(requester: FhirRequester, patient: bytes | None) -> bool:
    """Return whether the token is for this patient or for all patients."""
    return requester.patient in (None, patient) or patient in requester.other_accounts


def covered_patients(requester: FhirRequester, patients: Iterable[bytes]) -> list[bytes]:
    """Return the distinct patients whom the token covers, in order."""
    return [patient for patient in dict.fromkeys(patients) if covers_patient(requester, patient)]


def require_patient(requester: FhirRequester, patient: bytes | None) -> None:
    """Check that the token covers a patient. Raises Refused `gateway.denied`."""
    if not covers_patient(requester, patient):
        raise Refused("gateway.denied")


def require_all_patients(requester: FhirRequester, resource_type: str) -> None:
    """Check that the token may use a patient list. Raises Refused `gateway.out_of_scope`."""
    if requester.patient is not None:
        raise Refused(
            "gateway.out_of_scope",
            f"{resource_type}.r: the application was launched for one patient, so it cannot read patient lists",
        )
