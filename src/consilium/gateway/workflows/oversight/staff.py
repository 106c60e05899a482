"""Let an administrator add members of staff, change their roles, and deactivate or reactivate them.

Only the command line appoints an administrator or changes an administrator's roles, so administrators cannot widen
their own access or each other's.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextvars import copy_context
from typing import Annotated, Final, cast

import msgspec
import structlog

from consilium.appkit.policy.access import DENIED
from consilium.appkit.policy.roles import RoleDefinition, shipped_roles
from consilium.appkit.route_context import Context
from consilium.appkit.routes import Request, RouteError
from consilium.database import Database
from consilium.database.journal import wait_until_shipped
from consilium.gateway.protocols.applications.context import RouteContext
from consilium.gateway.protocols.applications.roles import StaffRoles, administers
from consilium.gateway.protocols.smart.staff import NAME_CHARS_MAX, SUBJECT_CHARS_MAX, Staff
from consilium.gateway.shared.core import request_facts
from consilium.ledger.errors import Refused

ROLES_MAX: Final = 100
_VISIBLE_TEXT: Final = r"\A[^\s\x00-\x1f\x7f]([^\x00-\x1f\x7f]*[^\s\x00-\x1f\x7f])?\Z"

_log: Final = structlog.get_logger("gateway")

RoleNames = Annotated[list[str], msgspec.Meta(max_length=ROLES_MAX)]


class Member(msgspec.Struct, frozen=True):
    """A member of staff. `id` is their practitioner id, and `login` is their name at the identity provider."""

    id: str
    login: str
    name: str
    roles: list[str]
    is_editable: bool
    is_active: bool
    directory_roles: list[str]


class StaffList(msgspec.Struct, frozen=True):
    """The staff, the title of each role, the roles that an administrator may assign, and whether groups give others."""

    members: list[Member]
    titles: dict[str, str]
    assignable: list[str]
    has_directory: bool


class NewMember(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A person to add. They need a role or a group, because a person without either may get a clinician's access."""

    login: Annotated[str, msgspec.Meta(max_length=SUBJECT_CHARS_MAX, pattern=_VISIBLE_TEXT)]
    name: Annotated[str, msgspec.Meta(max_length=NAME_CHARS_MAX, pattern=_VISIBLE_TEXT)]
    roles: RoleNames


class RoleChange(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A person's new roles, and the roles that the administrator saw when they made the change."""

    roles: RoleNames
    previous: RoleNames


class StatusChange(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Whether a person may log in and act for the institution."""

    is_active: bool


class Status(msgspec.Struct, frozen=True, omit_defaults=True):
    """A person's new status. A suspension `is_pending` if it applies here, and the ledger does not have it yet."""

    is_active: bool
    is_pending: bool = False


async def list_staff(context: Context, request: Request) -> StaffList:
    """List the staff with their roles."""
    staff = _staff_of(context)
    people = await context.database.query(staff.people)
    suspended = await staff.suspended([person.practitioner for person in people])

    def load() -> StaffList:
        store = StaffRoles(context.database)
        definitions, members = store.definitions(), []
        for person in people:
            roles = store.of(person.practitioner)
            is_editable = person.practitioner != context.caller.person and not administers(roles, definitions)
            name = person.name or person.subject
            is_active = person.practitioner not in suspended
            directory_roles = store.from_directory(person.practitioner)
            members.append(
                Member(
                    person.practitioner.hex(),
                    person.subject,
                    name,
                    roles,
                    is_editable,
                    is_active,
                    directory_roles,
                )
            )
        titles = {name: definition.title for name, definition in {**definitions, **shipped_roles()}.items()}
        assignable = [role for role in _assignable(definitions) if role not in store.directory_roles]
        return StaffList(members, titles, assignable, store.has_directory)

    return await context.database.run(load)


async def add_member(context: Context, request: Request) -> dict[str, str]:
    """Enrol a practitioner for a new login, and return their id."""
    member: NewMember = request.value
    database = context.database
    store = await database.run(StaffRoles, database)
    if not member.roles and not store.has_directory:
        raise RouteError(
            Refused("gateway.bad_request", "a new member of staff needs a role"), 400, field="roles"
        )
    _require_assignable(store, member.roles, await database.query(store.definitions))
    request_variables = copy_context()

    def assign_roles(practitioner: bytes) -> None:
        store.assign(practitioner, member.roles)
        # The log must have the change before the login exists, because a later step can fail.
        request_variables.run(_log_change, "gateway.staff_added", context, practitioner, member.roles)

    person = await _staff_of(context).add(member.login, member.name, assign_roles)
    if person is None:
        error = Refused("smart.login_taken", f"a member of staff already has the login {member.login}")
        raise RouteError(error, 409, field="login")
    return {"id": person.practitioner.hex()}


async def change_roles(context: Context, request: Request) -> dict[str, list[str]]:
    """Replace a person's roles, and wait until a restore can no longer undo the change."""
    change: RoleChange = request.value
    database, practitioner = context.database, await _find_colleague(context, request.path["id"])
    await database.run(_replace_roles, database, practitioner, change)
    _log_change("gateway.roles_changed", context, practitioner, change.roles)
    if not await wait_until_shipped(database):
        error = Refused("backup.not_shipped", "the roles have changed, but the backup does not have them yet")
        raise RouteError(error, 503)
    return {"roles": sorted(set(change.roles))}


async def change_status(context: Context, request: Request) -> Status:
    """Suspend a person on the ledger and end their logins, or reinstate them. Their roles stay as they are."""
    change: StatusChange = request.value
    database, practitioner = context.database, await _find_colleague(context, request.path["id"])
    store = await database.run(StaffRoles, database)
    roles = await database.query(store.of, practitioner)
    if administers(roles, await database.query(store.definitions)):
        raise RouteError(
            Refused(DENIED, "only the command line suspends or reinstates an administrator"), 403
        )
    is_on_ledger = await _staff_of(context).set_active(practitioner, change.is_active, may_stay_pending=True)
    event = "gateway.staff_reactivated" if change.is_active else "gateway.staff_deactivated"
    _log_change(event, context, practitioner, roles if change.is_active else ())
    return Status(change.is_active, not is_on_ledger)


async def _find_colleague(context: Context, wanted_id: str) -> bytes:
    people = await context.database.query(_staff_of(context).people)
    practitioner = next(
        (person.practitioner for person in people if person.practitioner.hex() == wanted_id), None
    )
    if practitioner is None:
        raise RouteError(Refused("smart.unknown_person", "no member of staff has this id"), 404)
    if practitioner == context.caller.person:
        raise RouteError(Refused(DENIED, "you cannot change your own access"), 403)
    return practitioner


def _replace_roles(database: Database, practitioner: bytes, change: RoleChange) -> None:
    store = StaffRoles(database)
    with database.write():
        held_roles, definitions = set(store.of(practitioner)), store.definitions()
        if administers(held_roles, definitions):
            raise RouteError(Refused(DENIED, "only the command line changes an administrator's roles"), 403)
        # A retry finds the new roles already in place.
        if held_roles not in (set(change.previous), set(change.roles)):
            raise RouteError(
                Refused("smart.roles_changed", "someone else has changed these roles; reload the page"), 409
            )
        _require_assignable(store, set(change.roles) - held_roles, definitions)
        store.assign(practitioner, change.roles)


def _assignable(definitions: Mapping[str, RoleDefinition]) -> list[str]:
    return [role for role in {**shipped_roles(), **definitions} if not administers([role], definitions)]


def _require_assignable(
    store: StaffRoles, roles: Collection[str], definitions: Mapping[str, RoleDefinition]
) -> None:
    try:
        store.require_local(roles)
    except Refused as refusal:
        raise RouteError(refusal, 403, field="roles") from None
    if refused_roles := sorted(set(roles).difference(_assignable(definitions))):
        error = Refused(DENIED, f"an administrator cannot assign the role {refused_roles[0]}")
        raise RouteError(error, 403, field="roles")


def _staff_of(context: Context) -> Staff:
    if (staff := cast(RouteContext, context).services.staff) is None:
        raise Refused("smart.no_login")
    return staff


def _log_change(event: str, context: Context, practitioner: bytes, roles: Collection[str]) -> None:
    """Add a change to the request's audit event, and log it at a level that a production system keeps."""
    request_facts.report_roles(practitioner, roles)
    administrator = context.caller.person.hex()
    _log.warning(event, practitioner=practitioner.hex(), roles=sorted(roles), administrator=administrator)
