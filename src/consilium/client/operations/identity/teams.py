"""Create teams of practitioners and manage their members."""

from __future__ import annotations

from consilium.client.rpc import Committed
from consilium.client.session import Session, new_id
from consilium.contracts.people import teams


async def form(session: Session, kind: teams.TeamKind) -> tuple[bytes, Committed]:
    """Create a team for the session's institution.

    Args:
        kind: `role` for the institution's own staff, or `care-team`.

    Returns:
        The team's id and the committed transaction.

    Raises:
        Refused: `identity.not_an_institution`, `teams.id_taken`, and as `Session.submit`.
    """
    team_id = new_id()
    return team_id, await session.act("teams.form", teams.FormTeam(team_id, kind))


async def admit(session: Session, team: bytes, member: bytes) -> Committed:
    """Admit a practitioner to a team.

    Own staff become members immediately; other institutions' staff must then `join`.

    Args:
        team: The team's id.
        member: The practitioner's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `teams.unknown`, `teams.not_yours`, `teams.not_a_practitioner`, `teams.member_already`,
            `teams.too_many`, `teams.not_employed`, and as `Session.submit`.
    """
    return await session.act("teams.admit", teams.AdmitMember(team, member))


async def join(session: Session, team: bytes) -> Committed:
    """Join a team that has admitted the session's practitioner.

    Args:
        team: The team's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `teams.too_many`, `teams.not_invited`, and as `Session.submit`.
    """
    return await session.act("teams.join", teams.JoinTeam(team))


async def remove(session: Session, team: bytes, member: bytes) -> Committed:
    """Remove a member from a team, or leave it. From that block on, consents to the team no longer cover them.

    Args:
        team: The team's id.
        member: The practitioner's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `teams.unknown`, `teams.not_yours`, `teams.no_member`, and as `Session.submit`.
    """
    return await session.act("teams.remove", teams.RemoveMember(team, member))


async def members_teams(session: Session, practitioner: bytes) -> list[bytes]:
    """Return the ids of the teams that a practitioner belongs to.

    Args:
        practitioner: The practitioner's id.

    Returns:
        The ids, or an empty list if there are none.
    """
    memberships = await session.state(teams.MEMBERSHIPS, practitioner)
    return list(memberships.teams) if memberships is not None else []
