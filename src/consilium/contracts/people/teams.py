"""Teams: groups of practitioners under one random id, either a role within an institution or a care team.

A consent to a team covers its members at the time of each request. The institution that created a team admits and
removes members. Its own staff become members immediately, but another institution's employee must accept an
invitation. A team's purpose is known only off the chain.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Rank,
    Slot,
)
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

TEAMS_PER_MEMBER_MAX: Final = 16
"""The maximum number of teams per practitioner. An access request checks the consents to all of them."""

TeamKind = Literal["care-team", "role"]


class FormTeam(codec.Wire, frozen=True):
    """`teams.form`: an institution creates a team, either a `role` for its own staff or a `care-team`."""

    team: fields.Team
    kind: Annotated[TeamKind, fields.CLOSED]


class AdmitMember(codec.Wire, frozen=True):
    """`teams.admit`: the team's institution adds its own employee immediately, or invites another institution's
    employee to a care team.
    """

    team: fields.Team
    member: fields.Who


class JoinTeam(codec.Wire, frozen=True):
    """`teams.join`: a practitioner accepts an invitation to a team."""

    team: fields.Team


class RemoveMember(codec.Wire, frozen=True):
    """`teams.remove`: the team's institution removes a member, or the member leaves."""

    team: fields.Team
    member: fields.Who


class Team(codec.Wire, frozen=True):
    """A team in state: its owning institution, kind and creation time."""

    owner: fields.Who
    kind: Annotated[TeamKind, fields.CLOSED]
    formed_ms: fields.Time


class Invitation(codec.Wire, frozen=True):
    """A pending invitation for another institution's employee to join a team."""

    since_ms: fields.Time


class Memberships(codec.Wire, frozen=True):
    """The teams that a practitioner is a member of."""

    teams: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=TEAMS_PER_MEMBER_MAX), fields.TEAM]


class MemberChanged(codec.Wire, frozen=True):
    """The data of team membership events."""

    team: fields.Team
    member: fields.Who


TEAMS: Final = Slot(keys.TEAM, (ID_BYTES,), Team, 64)
INVITATIONS: Final = Slot(keys.INVITATION, (ID_BYTES, ID_BYTES), Invitation, 16)
MEMBERSHIPS: Final = Slot(keys.MEMBERSHIPS, (ID_BYTES,), Memberships, 512)

FORMED: Final = EventKind("teams.formed", FormTeam)
INVITED: Final = EventKind("teams.invited", MemberChanged)
JOINED: Final = EventKind("teams.joined", MemberChanged)
LEFT: Final = EventKind("teams.left", MemberChanged)


def teams_of(state: StateReader, practitioner: bytes) -> list[bytes]:
    """Return the ids of the teams that a practitioner currently belongs to."""
    memberships = MEMBERSHIPS.get(state, practitioner)
    return list(memberships.teams) if memberships is not None else []


def _form(body: FormTeam, context: OperationContext) -> None:
    if identity.require(context.state, context.sender).kind != identity.INSTITUTION:
        raise Refused("identity.not_an_institution", context.sender.hex())
    id_owner = TEAMS.get(context.state, body.team) or identity.IDENTITIES.get(context.state, body.team)
    if id_owner is not None or body.team == bytes(ID_BYTES):
        raise Refused("teams.id_taken", body.team.hex())
    TEAMS.put(context.state, Team(context.sender, body.kind, context.time_ms), body.team)
    FORMED.emit(context, [context.sender], body)


def _admit(body: AdmitMember, context: OperationContext) -> None:
    state = context.state
    team = _require_owned_team(body.team, context)
    member = identity.require(state, body.member)
    if member.kind != identity.PRACTITIONER:
        raise Refused("teams.not_a_practitioner", body.member.hex())
    if body.team in teams_of(state, body.member):
        raise Refused("teams.member_already", body.member.hex())
    if member.sponsor == context.sender:
        _add_member(body.team, body.member, context)
        return
    if team.kind == "role":
        raise Refused("teams.not_employed", body.member.hex())
    INVITATIONS.put(state, Invitation(context.time_ms), body.team, body.member)
    INVITED.emit(context, [body.member, context.sender], MemberChanged(body.team, body.member))


def _join(body: JoinTeam, context: OperationContext) -> None:
    if INVITATIONS.get(context.state, body.team, context.sender) is None:
        raise Refused("teams.not_invited", body.team.hex())
    context.state.delete(INVITATIONS.key(body.team, context.sender))
    _add_member(body.team, context.sender, context)


def _add_member(team_id: bytes, member_id: bytes, context: OperationContext) -> None:
    team_ids = teams_of(context.state, member_id)
    if len(team_ids) >= TEAMS_PER_MEMBER_MAX:
        raise Refused("teams.too_many", f"the limit is {TEAMS_PER_MEMBER_MAX} teams per practitioner")
    MEMBERSHIPS.put(context.state, Memberships([*team_ids, team_id]), member_id)
    JOINED.emit(context, [member_id, context.sender], MemberChanged(team_id, member_id))


def _remove(body: RemoveMember, context: OperationContext) -> None:
    state = context.state
    if context.sender != body.member:
        _require_owned_team(body.team, context)
    team_ids = teams_of(state, body.member)
    is_invited = INVITATIONS.get(state, body.team, body.member) is not None
    if body.team not in team_ids and not is_invited:
        raise Refused("teams.no_member", body.member.hex())
    if is_invited:
        state.delete(INVITATIONS.key(body.team, body.member))
    remaining_memberships = Memberships([team_id for team_id in team_ids if team_id != body.team])
    MEMBERSHIPS.put(state, remaining_memberships, body.member)
    LEFT.emit(context, [body.member, context.sender], MemberChanged(body.team, body.member))


def _require_owned_team(team_id: bytes, context: OperationContext) -> Team:
    team = TEAMS.get(context.state, team_id)
    if team is None:
        raise Refused("teams.unknown", team_id.hex())
    if team.owner != context.sender:
        raise Refused("teams.not_yours", team_id.hex())
    return team


CONTRACT: Final = Contract(
    name="teams",
    operations=(
        OperationSpec("teams.form", FormTeam, _form),
        OperationSpec("teams.admit", AdmitMember, _admit),
        OperationSpec("teams.join", JoinTeam, _join),
        OperationSpec(
            "teams.remove", RemoveMember, _remove, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED
        ),
    ),
    slots=(TEAMS, INVITATIONS, MEMBERSHIPS),
    events=(FORMED, INVITED, JOINED, LEFT),
)
