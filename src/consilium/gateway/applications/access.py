"""Decide which of an application's permissions a requester has."""

from __future__ import annotations

from collections.abc import Collection

from consilium.appkit.routes import FhirOperation, Route, Routes, permissions_of
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.smart.clients import PORTAL
from consilium.gateway.smart.scopes import PERMISSION, ScopeSet
from consilium.ledger.errors import Refused


def needs_role(requester: FhirRequester) -> bool:
    """Return whether the requester is a staff member who has logged in."""
    return not (requester.automated or requester.is_patient_app or requester.is_development_token)


def permissions(
    requester: FhirRequester, roles: Collection[str], application: str, declared: Routes
) -> frozenset[str]:
    """Return the requester's permissions: those of the token's scopes that a staff member's roles also include."""
    found = set(declared.permissions)
    if requester.client != PORTAL and not requester.is_development_token:
        granted = requester.scopes.permissions if isinstance(requester.scopes, ScopeSet) else ()
        found = {name for name in found if f"{PERMISSION}{application}.{name}" in granted}
    if needs_role(requester):
        held = [role for name, role in declared.roles.items() if f"{application}.{name}" in roles]
        found &= {name for role in held for name in role.permissions}
    return frozenset(found)


def require_permission(
    requester: FhirRequester,
    held: Collection[str],
    application: str,
    declared: Routes,
    route: Route | FhirOperation,
) -> None:
    """Check that the requester may call a route. Raises Refused `gateway.no_permission`, naming what is missing."""
    if requester.patient is not None and not (isinstance(route, FhirOperation) and route.patient_tokens):
        raise Refused("gateway.no_permission", "a token for one patient cannot call this route")
    needed = permissions_of(route)
    if not set(needed).isdisjoint(held):
        return
    wanted = []
    if requester.client != PORTAL:
        wanted.append("the scope " + " or ".join(f"{PERMISSION}{application}.{name}" for name in needed))
    if needs_role(requester):
        roles = [
            name for name, role in declared.roles.items() if not set(needed).isdisjoint(role.permissions)
        ]
        if not roles:
            raise Refused("gateway.no_permission", "only a backend service can call this route")
        wanted.append("the role " + " or ".join(f"{application}.{name}" for name in roles))
    raise Refused("gateway.no_permission", f"this route needs {' and '.join(wanted)}")
