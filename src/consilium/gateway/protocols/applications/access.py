"""Decide which of an application's permissions a requester has."""

from __future__ import annotations

from collections.abc import Collection

from consilium.appkit.routes import FhirOperation, Route, Routes, permissions_of
from consilium.gateway.protocols.smart.clients import PORTAL
from consilium.gateway.protocols.smart.scopes import PERMISSION, ScopeSet
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.role_limits import token_scopes
from consilium.ledger.errors import Refused


def needs_role(requester: FhirRequester) -> bool:
    """Return whether the requester is a staff member who has logged in."""
    return not (requester.automated or requester.is_patient_app or requester.is_development_token)


def permissions(
    requester: FhirRequester, roles: Collection[str], application: str, application_routes: Routes
) -> frozenset[str]:
    """Return the requester's permissions: those of the token's scopes that a staff member's roles also include."""
    permission_names = set(application_routes.permissions)
    if requester.client != PORTAL and not requester.is_development_token:
        scopes = token_scopes(requester)
        scope_permissions = scopes.permissions if isinstance(scopes, ScopeSet) else ()
        permission_names = {
            name for name in permission_names if f"{PERMISSION}{application}.{name}" in scope_permissions
        }
    if needs_role(requester):
        requester_roles = [
            role for name, role in application_routes.roles.items() if f"{application}.{name}" in roles
        ]
        permission_names &= {name for role in requester_roles for name in role.permissions}
    return frozenset(permission_names)


def require_permission(
    requester: FhirRequester,
    granted_permissions: Collection[str],
    application: str,
    application_routes: Routes,
    route: Route | FhirOperation,
) -> None:
    """Check that the requester may call a route. Raises Refused `gateway.no_permission`, naming what is missing."""
    if requester.patient is not None and not (isinstance(route, FhirOperation) and route.patient_tokens):
        raise Refused("gateway.no_permission", "a token for one patient cannot call this route")
    required_permissions = permissions_of(route)
    if not set(required_permissions).isdisjoint(granted_permissions):
        return
    requirements = []
    if requester.client != PORTAL:
        requirements.append(
            "the scope " + " or ".join(f"{PERMISSION}{application}.{name}" for name in required_permissions)
        )
    if needs_role(requester):
        roles = [
            name
            for name, role in application_routes.roles.items()
            if not set(required_permissions).isdisjoint(role.permissions)
        ]
        if not roles:
            raise Refused("gateway.no_permission", "only a backend service can call this route")
        requirements.append("the role " + " or ".join(f"{application}.{name}" for name in roles))
    raise Refused("gateway.no_permission", f"this route needs {' and '.join(requirements)}")
