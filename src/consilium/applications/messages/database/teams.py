"""The teams that an institution's patients can write to."""

from __future__ import annotations

from consilium.applications.messages.database.schema import TEAMS
from consilium.applications.messages.errors import UNKNOWN_TEAM
from consilium.applications.messages.model import Team
from consilium.client import new_id
from consilium.database import DatabaseTransaction


def by_id(transaction: DatabaseTransaction) -> dict[str, Team]:
    """Return all teams, including the closed ones, in the order of their names."""
    found = (transaction.unpack(row.team, Team) for row in transaction.execute(TEAMS.select()).all())
    return {one.id: one for one in sorted(found, key=lambda one: one.name.casefold())}


def put(
    transaction: DatabaseTransaction, name: str, members: str | None = None, *, is_open: bool = True
) -> Team:
    """Create the team with this name, or change it. If `members` is None, an existing team keeps its members."""
    known = (one for one in by_id(transaction).values() if one.name.casefold() == name.casefold())
    before = next(known, None)
    if before is None and not is_open:
        raise UNKNOWN_TEAM(name)
    before = before or Team(new_id().hex(), name)
    team = Team(before.id, name, before.members if members is None else members, is_open)
    transaction.upsert(TEAMS, {"id": team.id, "team": transaction.pack(None, team)})
    return team


def require_open(transaction: DatabaseTransaction, team: str) -> None:
    """Check that a team takes new threads. Raises Refused `messages.unknown_team`."""
    found = by_id(transaction).get(team)
    if found is None or not found.is_open:
        raise UNKNOWN_TEAM(team)
