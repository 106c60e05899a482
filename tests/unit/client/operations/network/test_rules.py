"""A network's rules as an institution sees and switches them."""

from __future__ import annotations

import asyncio

from consilium.client.operations.network import rules
from consilium.contracts.network.rules import SHARED, Rules
from consilium.testkit.memory.network import code_of, later, network


async def test_a_first_release_network_must_enable_upgrades_before_switching() -> None:
    async with network(by_first_release=True) as care:
        before = await rules.overview(care.north.rpc)
        assert before.in_force == (Rules("recovery", 1), Rules(SHARED, 1))
        assert not before.can_switch
        assert (
            await code_of(rules.switch(care.north, "notes", 1, later(care)))
            == "transaction.unknown_operation"
        )
        counted = await rules.agree(care.north)
        assert counted.outcome == "accepted"
        await care.tick()
        after = await rules.overview(care.north.rpc)
        assert after.can_switch
        assert after.vote is not None
        assert await code_of(rules.agree(care.north)) == "rules.in_force_already"


async def test_a_late_proposal_to_enable_upgrades_reports_that_they_are_in_force() -> None:
    async with network(by_first_release=True) as care:
        counted, late = await asyncio.gather(rules.agree(care.north), code_of(rules.agree(care.north)))
        assert (counted.outcome, late) == ("accepted", "rules.in_force_already")


async def test_an_upgrade_activates_at_its_scheduled_time() -> None:
    async with network() as care:
        until = later(care)
        told = await rules.switch(care.north, "notes", 1, until)
        assert (told.approving, told.equipped) == (told.needed, 0)
        await care.tick()
        seen = await rules.overview(care.north.rpc)
        assert [(one.name, one.version, one.from_ms) for one in seen.waiting] == [("notes", 1, until)]
        assert seen.lapsed == []
