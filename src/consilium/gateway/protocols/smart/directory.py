"""Let the identity provider's groups decide who can log in, and with which roles (`[login] group_roles`)."""

from __future__ import annotations

from collections.abc import Collection
from typing import Protocol

import structlog

from consilium.config.sections.gateway import roles_by_group

_log = structlog.get_logger("gateway")


class RoleStore(Protocol):
    """The store of staff roles, which `applications.roles.StaffRoles` implements."""

    def assign_from_directory(self, practitioner: bytes, roles: set[str]) -> bool:
        """Replace the roles that a practitioner's groups give, and return whether anything changed. This blocks."""
        ...


class GroupMapping:
    """Maps groups to roles. Without entries, it admits everyone and gives no role."""

    def __init__(self, staff_roles: RoleStore, group_roles: Collection[str]) -> None:
        self._roles_by_group = roles_by_group(group_roles)
        self._staff_roles = staff_roles

    def admits(self, groups: Collection[str]) -> bool:
        """Return whether a user with these groups works at the institution."""
        return not self._roles_by_group or bool(self._mapped_groups(groups))

    def update_roles(self, practitioner: bytes, groups: Collection[str]) -> None:
        """Give a practitioner the roles of these groups instead of those of their earlier groups. This blocks."""
        roles = {role for group in self._mapped_groups(groups) for role in self._roles_by_group[group]}
        if self._staff_roles.assign_from_directory(practitioner, roles):
            _log.warning(
                "gateway.directory_roles_changed", practitioner=practitioner.hex(), roles=sorted(roles)
            )

    def _mapped_groups(self, groups: Collection[str]) -> list[str]:
        # Depending on its settings, Keycloak writes a group as `pharmacy` or as the path `/pharmacy`.
        names = {group.removeprefix("/") for group in groups}
        return [group for group in self._roles_by_group if group.removeprefix("/") in names]
