"""Check that a role or a licence decides what each of the gateway's users may do."""

from __future__ import annotations

from collections.abc import Iterator

from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.doctor.finding import Finding, check
from consilium.cli.doctor.network import responsiveness
from consilium.cli.doctor.own_files import configuration
from consilium.config.sections.gateway import roles_by_group
from consilium.database.layout import was_created
from consilium.ledger.errors import Refused


@check(after=(responsiveness,))
def unassigned_staff(node: ExaminedNode) -> Iterator[Finding]:
    """No login at the gateway opens every chart only because its user never had a role or a licence."""
    if node.config.gateway.deny_unassigned or not was_created(node.config) or node.status is None:
        return
    from consilium.cli.gateway.database import ask_node

    try:
        logins = ask_node(node.folder, "staff.unassigned", "staff")
    except Refused:
        return  # The checks of the database and of the node report their faults.
    if logins:
        yield Finding("policy.unassigned", ", ".join(login["subject"] for login in logins))


@check(after=(configuration,))
def group_roles(node: ExaminedNode) -> Iterator[Finding]:
    """Each role in `login.group_roles` exists, and a group may give it."""
    if not node.config.login.group_roles or node.registrations is None:
        return
    for group, roles in roles_by_group(node.config.login.group_roles).items():
        for role in sorted(roles - node.registrations.mappable_roles):
            yield Finding(
                "config.invalid_value",
                f"[login] group_roles: {group} gives nothing, because {role} is no role or includes an administrator's",
            )
