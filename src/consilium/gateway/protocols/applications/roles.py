"""The roles that the operator has defined, and those that the operator has given to staff members."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING, Final

import msgspec
import sqlalchemy as sa

from consilium.appkit.policy.access import Assignment
from consilium.appkit.policy.roles import RoleDefinition, shipped_roles
from consilium.config.sections.gateway import roles_by_group
from consilium.database import Database, DatabaseTransaction
from consilium.gateway.protocols.applications.schema import ROLES, SCHEMA
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from consilium.appkit.routes import Role, Routes

ADMINISTRATOR: Final = "console.administrator"
_FORMER_PROFESSION: Final = "former profession"
"""Stays among a person's role names after they have lost a profession. No role can have this name."""
_FROM_DIRECTORY: Final = "from directory: "
"""Precedes a role that a group gives, in a person's role names. No role's name contains a space."""
_ROW: Final = ROLES.select().where(ROLES.c.practitioner == sa.bindparam("of"))


class _Definitions(msgspec.Struct, frozen=True):
    """The operator's roles. `withdrawn_professions` are no longer defined, but staff may still hold them."""

    roles: dict[str, RoleDefinition] = {}
    withdrawn_professions: list[str] = []


class StaffRoles:
    """The store of staff roles. The constructor and all methods block, and raise Refused `database.*`.

    Each role has one source. The directory gives the `directory_roles`, which `group_roles` names, and the operator
    gives all others. By default, `group_roles` is the setting in the database's configuration.
    """

    def __init__(self, database: Database, group_roles: Collection[str] | None = None) -> None:
        database.prepare(SCHEMA)
        self.database = database
        if group_roles is None:
            group_roles = database.config.login.group_roles if database.config else ()
        self.has_directory: Final = bool(group_roles)
        self.directory_roles: Final = frozenset[str]().union(*roles_by_group(group_roles).values())

    def of(self, practitioner: bytes) -> list[str]:
        """Return the roles that the operator has given to a practitioner, sorted."""
        with self.database.read() as transaction:
            return sorted(_by_source(self._names(transaction, practitioner) or ())[0])

    def from_directory(self, practitioner: bytes) -> list[str]:
        """Return the roles that a practitioner's groups gave at their last login or check, sorted."""
        with self.database.read() as transaction:
            return sorted(_by_source(self._names(transaction, practitioner) or ())[1])

    def assignment(self, practitioner: bytes) -> Assignment:
        """Return all of a practitioner's roles, with what the policy needs to know about their former ones."""
        with self.database.read() as transaction:
            return self._assignment(transaction, self._names(transaction, practitioner))

    def assign(self, practitioner: bytes, roles: Iterable[str]) -> None:
        """Replace the roles that the operator has given to a practitioner. The change applies to their next request.

        Losing a role never widens access. The row therefore stays after the last role is removed, and it records that
        the practitioner had a profession.

        Raises:
            Refused: `smart.directory_role` for a new role that only the directory may give.
        """
        new_roles = set(roles)
        with self.database.write() as transaction:
            names = self._names(transaction, practitioner)
            own_roles, directory_roles = _by_source(names or ())
            self.require_local(new_roles - own_roles)
            if new_roles or names is not None:
                self._replace(transaction, practitioner, names, new_roles, directory_roles)

    def require_local(self, roles: Iterable[str]) -> None:
        """Raise Refused `smart.directory_role` if only the directory may give one of these roles."""
        if refused_roles := sorted(self.directory_roles.intersection(roles)):
            raise Refused("smart.directory_role", ", ".join(refused_roles))

    def assign_from_directory(self, practitioner: bytes, roles: set[str]) -> bool:
        """Replace the roles that a practitioner's groups give, and return whether anything changed.

        The practitioner also loses the directory's roles that the operator gave before the groups were mapped. A
        person whom the directory admits without a role counts as assigned, and so needs a licence to open a chart.
        """

        def is_current(names: list[str] | None) -> bool:
            if names is None:
                return not self.has_directory
            own_roles, directory_roles = _by_source(names)
            return directory_roles == roles and own_roles.isdisjoint(self.directory_roles)

        with self.database.read() as transaction:
            if is_current(self._names(transaction, practitioner)):
                return False
        with self.database.write() as transaction:
            names = self._names(transaction, practitioner)
            own_roles = _by_source(names or ())[0] - self.directory_roles
            self._replace(transaction, practitioner, names, own_roles, roles)
        return True

    def definitions(self) -> dict[str, RoleDefinition]:
        """Return the roles that the operator has defined."""
        with self.database.read() as transaction:
            return self._definitions(transaction).roles

    def define(self, roles: Mapping[str, RoleDefinition]) -> None:
        """Replace the operator's roles. A role that is no longer defined allows nothing to those who hold it."""
        with self.database.write() as transaction:
            previous = self._definitions(transaction)
            professions = {
                name
                for name in previous.roles
                if Assignment((name,), definitions=previous.roles).has_profession
            }
            withdrawn_professions = sorted({*previous.withdrawn_professions, *professions} - roles.keys())
            self._put(transaction, self._definitions_key, _Definitions(dict(roles), withdrawn_professions))

    def _names(self, transaction: DatabaseTransaction, practitioner: bytes) -> list[str] | None:
        row = transaction.execute(_ROW, {"of": self._key(practitioner)}).first()
        return None if row is None else transaction.unpack(row.value, list[str])

    def _replace(
        self,
        transaction: DatabaseTransaction,
        practitioner: bytes,
        previous_names: list[str] | None,
        own_roles: set[str],
        directory_roles: set[str],
    ) -> None:
        names = own_roles | {_FROM_DIRECTORY + role for role in directory_roles}
        if self._assignment(transaction, previous_names).has_profession:
            names.add(_FORMER_PROFESSION)
        self._put(transaction, self._key(practitioner), sorted(names))

    def _assignment(self, transaction: DatabaseTransaction, names: list[str] | None) -> Assignment:
        if names is None:
            return Assignment()
        own_roles, directory_roles = _by_source(names)
        all_roles = own_roles | directory_roles
        definitions = (
            _Definitions() if shipped_roles().keys() >= all_roles else self._definitions(transaction)
        )
        had_profession = _FORMER_PROFESSION in names or not all_roles.isdisjoint(
            definitions.withdrawn_professions
        )
        # The operator may define a role that includes the administrator's at any time, so this is checked here.
        roles = own_roles | {role for role in directory_roles if not administers([role], definitions.roles)}
        return Assignment(tuple(sorted(roles)), True, had_profession, definitions.roles)

    def _definitions(self, transaction: DatabaseTransaction) -> _Definitions:
        row = transaction.execute(_ROW, {"of": self._definitions_key}).first()
        return _Definitions() if row is None else transaction.unpack(row.value, _Definitions)

    def _put(self, transaction: DatabaseTransaction, key: bytes, value: object) -> None:
        transaction.upsert(ROLES, {"practitioner": key, "value": transaction.pack(None, value)})

    def _key(self, practitioner: bytes) -> bytes:
        return self.database.lookup("routes.practitioner", practitioner)

    @property
    def _definitions_key(self) -> bytes:
        """The key of the row that holds the definitions, so that a restore treats them like the assignments."""
        return self.database.lookup("routes.definitions", b"")


def _by_source(names: Iterable[str]) -> tuple[set[str], set[str]]:
    """Split a person's stored role names into the operator's roles and the directory's."""
    roles = set(names) - {_FORMER_PROFESSION}
    prefixed_names = {name for name in roles if name.startswith(_FROM_DIRECTORY)}
    return roles - prefixed_names, {name.removeprefix(_FROM_DIRECTORY) for name in prefixed_names}


def administers(roles: Collection[str], definitions: Mapping[str, RoleDefinition]) -> bool:
    """Return whether one of these roles is the staff administrator's, or includes it."""
    return ADMINISTRATOR in Assignment(tuple(roles), definitions=definitions).with_included


def declared_roles(applications: Mapping[str, Routes]) -> dict[str, Role]:
    """Return the applications' roles by their full names."""
    return {
        f"{application}.{name}": role
        for application, application_routes in applications.items()
        for name, role in application_routes.roles.items()
    }
