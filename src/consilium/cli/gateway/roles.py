"""`consilium gateway roles`: list and define staff roles, and explain what they allow a person."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import msgspec

from consilium.appkit import plugins
from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.nodes import Node
from consilium.appkit.cli.output import Answer, example, table
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported, reported_lookup
from consilium.appkit.cli.signing import institution, signed
from consilium.appkit.policy.access import Assignment, access_of, configured_roles
from consilium.appkit.policy.licences import licence_of
from consilium.appkit.policy.operations import ACTIONS
from consilium.appkit.policy.roles import (
    ANY,
    RoleDefinition,
    Rule,
    parse_roles,
    require_known_names,
    shipped_roles,
)
from consilium.cli.context.nodes import config_of
from consilium.cli.gateway.database import database_of, require_in_backup
from consilium.client.session import Session
from consilium.config.loader import CONFIG_BYTES_MAX
from consilium.contracts.kernel import classes
from consilium.gateway import errors  # noqa: F401 (declares `smart.unknown_person`)
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.edited_files import read_toml

app = group()

SubjectArgument = Annotated[str, argument("SUBJECT", "The user's subject id in the hospital's login system.")]


def application_roles() -> list[str]:
    """Return the names of the installed applications' roles."""
    from consilium.gateway.protocols.applications.roles import declared_roles
    from consilium.gateway.workflows.oversight.routes import with_built_in

    return list(declared_roles(with_built_in(plugins.routes())))


@app.command("list", epilog=example("consilium gateway roles list --node demo/node-1"))
@reported_lookup
def list_(node: options.NodeFolder) -> Answer:
    """List the shipped roles and your own, with what each allows outside its application's pages."""
    from consilium.gateway.protocols.applications.roles import StaffRoles

    with database_of(node) as database:
        roles = {**shipped_roles(), **StaffRoles(database).definitions()}
    rows = [
        (name, ", ".join(role.purposes), "; ".join(map(_describe, role.allow)) or "nothing")
        for name, role in roles.items()
    ]
    return Answer(
        msgspec.to_builtins(roles), table(f"{len(roles)} roles", ("role", "purposes", "allows"), rows)
    )


def _describe(rule: Rule) -> str:
    types = "" if ANY in rule.types else f" on {', '.join(rule.types)}"
    categories = " in every category" if ANY in rule.categories else f" in {', '.join(rule.categories)}"
    return ("everything" if ANY in rule.actions else ", ".join(rule.actions)) + types + categories


@app.command("load", epilog=example("consilium gateway roles load roles.toml --node demo/node-1"))
@reported
def load(
    file: Annotated[Path, argument("FILE", "A TOML file with one table for each role.")],
    node: options.NodeFolder,
) -> Answer:
    """Replace the roles that your institution has defined. The change applies to the next request."""
    from consilium.gateway.protocols.applications.roles import StaffRoles

    roles = parse_roles(read_toml(file, CONFIG_BYTES_MAX).document, application_roles())
    with database_of(node) as database:
        StaffRoles(database).define(roles)
        require_in_backup(database)
    understood = [f"{name}: {_describe_role(role)}" for name, role in roles.items()]
    lines = [f"your institution defines {', '.join(roles) or 'no role'}", *understood]
    return Answer({"roles": list(roles), "understood": understood}, "\n".join(lines))


def _describe_role(role: RoleDefinition) -> str:
    def listed(names: Sequence[str]) -> str:
        return "all" if ANY in names else ", ".join(names) or "none"

    sentences = [
        f"It allows {'; '.join(map(_describe, role.allow)) or 'nothing in the chart'}.",
        f"Purposes: {listed(role.purposes)}.",
        f"Applications' roles: {listed(role.includes)}.",
        f"Categories of their data: {listed(role.application_categories)}.",
        *(["Its holder's licence does not make them a clinician."] if role.profession else []),
    ]
    return " ".join(sentences)


@signed(by=institution)
async def explain(
    session: Session,
    chosen: Node,
    subject: SubjectArgument,
    action: Annotated[str, argument("[ACTION]", f"One of {', '.join(ACTIONS)}.")] = "read",
    resource_type: Annotated[
        str | None, argument("[TYPE]", "A FHIR resource type.", show_default="at least one")
    ] = None,
    category: Annotated[str, option("--category", "A sensitivity category.")] = "general",
    purpose: Annotated[
        str | None, option("--purpose", "A purpose of use.", show_default="that of a login to the portal")
    ] = None,
) -> Answer:
    """Explain why a staff member's roles and licence allow an action, or why they do not.

    The patient's consents and denials, and the token's scopes, can still forbid what the roles allow.
    """
    from consilium.gateway.protocols.applications.roles import StaffRoles
    from consilium.gateway.protocols.smart.store import Store
    from consilium.gateway.shared.core.requester import TREATMENT, FhirRequester
    from consilium.gateway.shared.gate.role_limits import limited_to

    rule = Rule((action,), (resource_type or ANY,), (category,))
    try:
        require_known_names(RoleDefinition(subject, (purpose or ANY,), (rule,)), ())
        if action == ANY:
            raise ValueError("name one action")
    except ValueError as error:
        raise Refused("cli.bad_value", str(error)) from None
    config = config_of(chosen)

    def load_roles() -> tuple[bytes, Assignment]:
        with database_of(config.folder, session.wallet) as database:
            if (person := Store(database, wall_ms).person(subject)) is None:
                raise Refused("smart.unknown_person", f"the gateway has no login named {subject}")
            return person.practitioner, StaffRoles(database).assignment(person.practitioner)

    (practitioner, assignment), settings = await asyncio.to_thread(load_roles), config.gateway
    licence = await licence_of(session, practitioner)
    access = access_of(
        assignment,
        licence,
        denies_unassigned=settings.deny_unassigned,
        listed_roles=configured_roles(settings.reviewers, settings.privacy_officers).get(practitioner, ()),
    )
    access = limited_to(
        FhirRequester(session, purpose or TREATMENT), access, () if purpose else (ANY,)
    ).access
    categories = [code for code, name in classes.NAMES.items() if category in (ANY, name)]
    is_allowed = access.allows(action, resource_type, categories)
    reason = access.explain(action, resource_type, categories)
    result = {
        "subject": subject,
        "allowed": is_allowed,
        "reason": reason,
        "roles": [name for name, _ in access.roles],
        "licence": licence.value,
        "purpose": access.purpose,
    }
    return Answer(result, f"{'Allowed' if is_allowed else 'Denied'}: {reason}. {access.reason}")
