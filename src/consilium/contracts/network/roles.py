"""Change an institution's roles, for example to accredit an issuer or appoint an authority.

The genesis document sets the initial roles, and governance changes them with immediate effect. If an institution
loses the issuer role, its credentials are invalid from that block on.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import fields
from consilium.contracts.kernel.operation import EventKind
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext


class RolesChanged(codec.Wire, frozen=True):
    """The data of `governance.roles_changed`."""

    roles: Annotated[identity.Roles, fields.ROLES]


ROLES_CHANGED: Final = EventKind("governance.roles_changed", RolesChanged)


def check_roles(institution: bytes, roles: Sequence[str], context: OperationContext) -> None:
    """Check that the target is an active institution and that the roles are sorted and unique.

    Raises Refused `identity.*`.
    """
    if identity.require(context.state, institution).kind != identity.INSTITUTION:
        raise Refused("identity.not_an_institution", institution.hex())
    if list(roles) != sorted({*roles}):
        raise Refused("identity.bad_roles")


def change_roles(institution: bytes, roles: list[identity.Role], context: OperationContext) -> None:
    """Store an institution's new roles. The caller must authorise the change. Raises Refused `identity.*`."""
    check_roles(institution, roles, context)
    stored_identity = identity.require(context.state, institution)
    identity.IDENTITIES.put(context.state, msgspec.structs.replace(stored_identity, roles=roles), institution)
    ROLES_CHANGED.emit(context, [institution], RolesChanged(roles))
