"""Limit a token to what its user's roles allow.

Every route already obeys the token's scopes, also in searches, counts, exports and notifications. The gate therefore
replaces the scopes of a staff member whom roles limit with `RoleScopes`, and no handler can forget the roles.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

from consilium.appkit.policy.access import Access, Assignment
from consilium.appkit.policy.operations import OperationClass
from consilium.appkit.policy.roles import ANY
from consilium.contracts.kernel.classes import CLASSES, GENERAL
from consilium.gateway.shared.core.requester import FhirRequester, Scopes

_ACTIONS: Final = {
    "c": OperationClass.WRITE,
    "r": OperationClass.READ,
    "u": OperationClass.WRITE,
    "d": OperationClass.DELETE,
    "s": OperationClass.READ,
}
_READ_ACTIONS: Final = {"Patient": OperationClass.LOOKUP, "AuditEvent": OperationClass.AUDIT}
"""The resource types that an action other than `read` also makes readable, in every category."""


@dataclass(frozen=True, slots=True)
class RolePolicy:
    """What the gate needs to know about an institution's roles.

    Attributes:
        assignment_of: Returns a practitioner's roles. It raises Refused `database.*`.
        denies_unassigned: Whether a person who never had a role or a licence is denied.
        listed_roles: The roles that the configuration gives to practitioners.
    """

    assignment_of: Callable[[bytes], Awaitable[Assignment]]
    denies_unassigned: bool = False
    listed_roles: Mapping[bytes, Collection[str]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class RoleScopes:
    """Implements `Scopes`, and allows what both a token's scopes and its user's roles allow."""

    token: Scopes
    access: Access

    @property
    def restrictions(self) -> tuple[str, ...]:
        """The token's granular scopes, and the rules of the roles."""
        return (*self.token.restrictions, repr(self.access.rules))

    def restricts(self, resource_type: str) -> bool:
        """Return whether the token or the roles hide some resources of a type."""
        return self.token.restricts(resource_type) or not self._may_read(resource_type, CLASSES)

    def restricts_general(self, resource_type: str) -> bool:
        """Return whether the token or the roles hide some general resources of a type."""
        return self.token.restricts(resource_type) or not self._may_read(resource_type, [GENERAL])

    def covers(self, entry: Any) -> bool:
        """Return whether the token and the roles allow a chart's entry."""
        # The gateway generates an entry without a record, and a Provenance, from what the requester may read.
        is_generated = not entry.record or entry.type == "Provenance"
        categories = entry.categories or (() if is_generated else CLASSES)
        return self._may_read(entry.type, categories) and self.token.covers(entry)

    def may(self, interaction: str, resource_type: str) -> bool:
        """Return whether the token and the roles allow an interaction on a resource type."""
        return self.token.may(interaction, resource_type) and self._roles_allow(interaction, resource_type)

    def require_role(self, interaction: str, resource_type: str) -> None:
        """Check that the roles allow an interaction. Raises Refused `policy.denied`."""
        if not self._roles_allow(interaction, resource_type):
            self.access.require(_ACTIONS[interaction], resource_type)

    def narrowed_to(self, scope: str) -> Scopes | None:
        """Narrow the token's scopes, and keep the roles."""
        token = self.token.narrowed_to(scope)
        return None if token is None else replace(self, token=token)

    def _roles_allow(self, interaction: str, resource_type: str) -> bool:
        action = _ACTIONS[interaction]
        if action == OperationClass.READ:
            return self._may_read(resource_type, ())
        return self.access.allows(action, resource_type)

    def _may_read(self, resource_type: str, categories: Collection[int]) -> bool:
        other_action = _READ_ACTIONS.get(resource_type)
        return (other_action is not None and self.access.allows(other_action)) or self.access.allows(
            OperationClass.READ, resource_type, categories
        )

    def __str__(self) -> str:
        return str(self.token)


def token_scopes(requester: FhirRequester) -> Scopes:
    """Return the token's own scopes, without the limits of the roles."""
    return requester.scopes.token if isinstance(requester.scopes, RoleScopes) else requester.scopes


def is_staff(requester: FhirRequester) -> bool:
    """Return whether roles apply to a requester. They do not apply to software that acts for no staff member."""
    return not (requester.is_service or requester.is_patient_app or requester.is_development_token)


def limited_to(
    requester: FhirRequester, access: Access, purposes: Collection[str] = (), application: str = ""
) -> FhirRequester:
    """Return the requester with their roles applied.

    A login is for treatment unless it says otherwise. If no role serves the requester's purpose, the first purpose
    that a role serves and that `purposes` allows replaces it, so a billing clerk reads for payment. In the route of an
    `application`, the requester acts in their role in that application.
    """
    own_roles = [role for role in access.roles if application and role[0].startswith(f"{application}.")]
    if own_roles:
        access = replace(
            access, roles=(*own_roles, *(role for role in access.roles if role not in own_roles))
        )
    definitions = [definition for _, definition in own_roles or access.roles]
    purpose = requester.purpose
    if not any(definition.serves(purpose) for definition in definitions):
        # A role without rules opens no patient data, so its purpose must not displace that of another role.
        definitions.sort(key=lambda definition: not definition.allow)
        served_purposes = (served for definition in definitions for served in definition.purposes)
        purpose = next(
            (served for served in served_purposes if ANY in purposes or served in purposes), purpose
        )
    access, scopes = access.for_purpose(purpose), token_scopes(requester)
    return replace(
        requester,
        purpose=purpose,
        access=access,
        scopes=scopes if access.is_unlimited else RoleScopes(scopes, access),
    )
