"""The teams that an institution's patients can write to."""

from __future__ import annotations

from consilium.applications.messages.database.schema import TEAMS
from consilium.applications.messages.errors import UNKNOWN_TEAM
from consilium.applications.messages.model import Team
from consilium.client import new_id
from consilium.database import DatabaseTransaction


def by_id(transaction: DatabaseTransaction) -> dict[str, Team]:
    """Return all teams, including the closed ones, in the order of their names."""
    teams = (transaction.unpack(row.team, Team) for row in transaction.execute(TEAMS.select()).all())
    return {team.id: team for team in sorted(teams, key=lambda team: team.name.casefold())}


def put(
    transaction: DatabaseTransaction, name: str, ledger_team_id: str | None = None, *, is_open: bool = True
) -> Team:
    """Create the team with this name, or change it. If `ledger_team_id` is None, an existing team keeps its members."""
    matching_teams = (
        stored_team
        for stored_team in by_id(transaction).values()
        if stored_team.name.casefold() == name.casefold()
    )
    existing_team = next(matching_teams, None)
    if existing_team is None and not is_open:
        raise UNKNOWN_TEAM(name)
    existing_team = existing_team or Team(new_id().hex(), name)
    team = Team(
        existing_team.id, name, existing_team.members if ledger_team_id is None else ledger_team_id, is_open
    )
    transaction.upsert(TEAMS, {"id": team.id, "team": transaction.pack(None, team)})
    return team


def require_open(transaction: DatabaseTransaction, team_id: str) -> None:
    """Check that a team exists and accepts new threads. Raises Refused `messages.unknown_team`."""
    stored_team = by_id(transaction).get(team_id)
    if stored_team is None or not stored_team.is_open:
        raise UNKNOWN_TEAM(team_id)
