"""The roles that the operator has given to staff members, such as `claims.billing-clerk`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from consilium.appkit.routes import Role, Routes
from consilium.database import Database
from consilium.gateway.applications.schema import ROLES, SCHEMA
from consilium.gateway.shared import rows


class StaffRoles:
    """The store of staff roles. The constructor and all methods block, and raise Refused `database.*`."""

    def __init__(self, database: Database) -> None:
        database.prepare(SCHEMA)
        self.database = database

    def of(self, practitioner: bytes) -> list[str]:
        """Return a practitioner's roles, sorted."""
        with self.database.read() as transaction:
            row = rows.first(transaction, ROLES, ROLES.c.practitioner == self._key(practitioner))
            return [] if row is None else transaction.unpack(row.value, list[str])

    def has_had_role(self, practitioner: bytes) -> bool:
        """Return whether a practitioner has a role, or had one before."""
        with self.database.read() as transaction:
            return rows.first(transaction, ROLES, ROLES.c.practitioner == self._key(practitioner)) is not None

    def assign(self, practitioner: bytes, roles: Iterable[str]) -> None:
        """Replace a practitioner's roles. The change applies to their next request.

        The row stays after the last role is removed. Otherwise the practitioner would regain the access of a person who
        never had a role.
        """
        key, role_names = self._key(practitioner), sorted(set(roles))
        with self.database.write() as transaction:
            if role_names or rows.first(transaction, ROLES, ROLES.c.practitioner == key) is not None:
                transaction.upsert(ROLES, {"practitioner": key, "value": transaction.pack(None, role_names)})

    def _key(self, practitioner: bytes) -> bytes:
        return self.database.lookup("routes.practitioner", practitioner)


def declared_roles(applications: Mapping[str, Routes]) -> dict[str, Role]:
    """Return the applications' roles by their full names."""
    return {
        f"{application}.{name}": role
        for application, application_routes in applications.items()
        for name, role in application_routes.roles.items()
    }
