"""What a pharmacy holds, as its program and its people see it."""

from __future__ import annotations

import json

import pytest
from typer.testing import CliRunner

from consilium.appkit.active_items import standing
from consilium.appkit.cli.listing import plain
from consilium.testkit.contracts import NORTH, SOUTH, WEST, Actor, ContractHarness, some
from tests.unit.contracts.samples import commands, slips
from tests.unit.contracts.samples.nodes import WorldNode
from tests.unit.contracts.samples.samples_fixtures import REGISTRY, claiming, issuing

FIRST, SECOND = some("first slip"), some("second slip")


@pytest.fixture
def node() -> WorldNode:
    """South holds two slips, which North issued."""
    world = ContractHarness(registry=REGISTRY)
    for slip in (FIRST, SECOND):
        world.ok(NORTH, issuing(slip))
        world.ok(SOUTH, claiming(world, SOUTH, slip))
    return WorldNode(world)


async def held(node: WorldNode, who: Actor) -> list[bytes]:
    return [one.id for one in await standing(node.session(who), slips.HELD, slips.SLIPS)]


async def test_each_identity_lists_the_slips_that_it_currently_holds(node: WorldNode) -> None:
    assert await held(node, SOUTH) == [FIRST, SECOND]
    assert await held(node, WEST) == []
    (first, _) = await standing(node.session(WEST), slips.HELD, slips.SLIPS, SOUTH.id)
    assert (first.thing.state, first.thing.pharmacy) == ("claimed", SOUTH.id)
    assert first.until_ms == first.thing.held_until_ms


async def test_expired_or_deleted_entries_are_not_listed(node: WorldNode) -> None:
    node.world.ok(SOUTH, slips.Fill(FIRST))
    assert await held(node, SOUTH) == [SECOND]
    del node.world.state.values[slips.SLIPS.key(SECOND)]
    assert await held(node, SOUTH) == []
    node.world.ok(NORTH, issuing(some("third slip")))
    node.world.ok(SOUTH, claiming(node.world, SOUTH, some("third slip")))
    assert await held(node, SOUTH) == [some("third slip")]
    node.world.time_ms += slips.HOLD_MS
    assert await held(node, SOUTH) == []


def test_the_command_prints_a_table_or_json(node: WorldNode) -> None:
    asked = ["list", "--node", "here", "--as", SOUTH.id.hex()]
    people = CliRunner().invoke(commands.app, asked, obj=node.find)
    assert people.exit_code == 0
    assert people.stdout.startswith("2 slips")
    assert [word in people.stdout for word in (FIRST.hex(), "claimed", NORTH.id.hex(), "2023-12-14")] == [
        True
    ] * 4
    programs = CliRunner().invoke(commands.app, [*asked, "--json"], obj=node.find)
    first, second = json.loads(programs.stdout)
    assert (first["id"], second["id"]) == (FIRST.hex(), SECOND.hex())
    assert first["clinic"] == NORTH.id.hex()
    assert first["until_ms"] == first["held_until_ms"]


def test_a_stored_list_converts_to_json() -> None:
    world = ContractHarness(registry=REGISTRY)
    world.ok(NORTH, issuing(FIRST))
    world.ok(SOUTH, claiming(world, SOUTH, FIRST))
    kept = slips.HELD.slot.get(world.state, SOUTH.id)
    assert kept is not None
    assert plain(kept) == {"entries": [{"id": FIRST.hex(), "not_after": kept.entries[0].not_after}]}
