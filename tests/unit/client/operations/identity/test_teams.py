"""Teams: own staff is a member at once, others' joins, and leaving ends it."""

from __future__ import annotations

from consilium.client.operations.identity import teams
from consilium.testkit.memory.network import code_of, network, staff


async def test_own_staff_are_admitted_directly_and_other_staff_join_and_leave() -> None:
    async with network() as care:
        nurse, guest = await staff(care.north, "nora"), await staff(care.south, "gus")
        team, _ = await teams.form(care.north, "care-team")
        for member in (nurse, guest):
            await teams.admit(care.north, team, member.identity)
        await care.tick()
        assert await teams.members_teams(care.south, nurse.identity) == [team]
        assert await teams.members_teams(care.south, guest.identity) == []
        await teams.join(care.session(guest), team)
        await care.tick()
        assert await teams.members_teams(care.south, guest.identity) == [team]
        await teams.remove(care.session(guest), team, guest.identity)
        await care.tick()
        assert await teams.members_teams(care.south, guest.identity) == []


async def test_joining_needs_an_admission_by_the_teams_institution() -> None:
    async with network() as care:
        guest = await staff(care.south, "gus")
        team, _ = await teams.form(care.north, "care-team")
        assert await code_of(teams.join(care.session(guest), team)) != "ok"
        assert await code_of(teams.admit(care.south, team, guest.identity)) != "ok"
