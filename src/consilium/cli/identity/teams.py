"""`consilium teams`: teams of practitioners that a consent can name as its grantee."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated

from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identifier, identity_id
from consilium.appkit.cli.nodes import require_known
from consilium.appkit.cli.output import Answer, example, table
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.signing import anybody, committed, institution, signed
from consilium.client.operations.identity import teams
from consilium.client.session import Session

app = group()

TeamArgument = Annotated[bytes, argument("TEAM", "The team's id.", parser=identifier("a team's id"))]
MemberOption = Annotated[bytes, option("--member ID", "A practitioner.", parser=identity_id)]


class TeamKind(StrEnum):
    """The kinds of team."""

    role = "role"
    care_team = "care-team"


@app.command("form", epilog=example("consilium teams form --node demo/node-1 --kind role"))
@signed(by=institution)
async def form(
    session: Session,
    kind: Annotated[
        TeamKind,
        option("--kind", "A role (own staff only), or a care team (may include other institutions' staff)."),
    ],
) -> Answer:
    """Create a team at the node's institution. Its purpose is not recorded on the chain."""
    team_id, commit_result = await teams.form(session, kind.value)
    return Answer(
        {"team": team_id.hex(), "kind": kind.value, **committed(commit_result)},
        f"{kind.value} {team_id.hex()}",
    )


@app.command("admit", epilog=example("consilium teams admit 5b0c… --node demo/node-1 --member 9f3e…"))
@signed(by=institution)
async def admit(session: Session, team: TeamArgument, member: MemberOption) -> Answer:
    """Admit a practitioner to a team of the node's institution. Staff of other institutions must then run `join`."""
    commit_result = await teams.admit(session, team, member)
    return Answer(
        {"team": team.hex(), "member": member.hex(), **committed(commit_result)},
        f"{member.hex()} is admitted to {team.hex()}",
    )


@app.command("join", epilog=example("consilium teams join 5b0c… --node demo/node-0 --wallet lee.wallet"))
@signed(by=anybody)
async def join(session: Session, team: TeamArgument) -> Answer:
    """Join another institution's team that has admitted you."""
    commit_result = await teams.join(session, team)
    member_hex = session.identity.hex()
    return Answer(
        {"team": team.hex(), "member": member_hex, **committed(commit_result)},
        f"{member_hex} is in {team.hex()}",
    )


@app.command("remove", epilog=example("consilium teams remove 5b0c… --node demo/node-1 --member 9f3e…"))
@signed(by=anybody)
async def remove(session: Session, team: TeamArgument, member: MemberOption) -> Answer:
    """Remove a member as the team's institution, or leave a team. Consents to the team no longer cover that member."""
    commit_result = await teams.remove(session, team, member)
    return Answer(
        {"team": team.hex(), "member": member.hex(), **committed(commit_result)},
        f"{member.hex()} is no longer in {team.hex()}",
    )


@app.command("list", epilog=example("consilium teams list --node demo/node-0 --member 9f3e…"))
@signed(by=institution)
async def list_(session: Session, member: MemberOption) -> Answer:
    """List the teams that a practitioner belongs to. --node must be a node's folder."""
    await require_known(session.rpc, member)
    team_ids = [team_id.hex() for team_id in await teams.members_teams(session, member)]
    return Answer(team_ids, table(f"{len(team_ids)} teams", ("team",), [(team_id,) for team_id in team_ids]))
