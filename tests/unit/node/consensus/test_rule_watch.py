"""A node says what rules it has, warns of what it lacks, and stops voting in time."""

from __future__ import annotations

from typing import Any

import pytest

from consilium.appkit import plugins
from consilium.contracts.network import rules
from consilium.contracts.network.rules import Equipped, SwitchRules
from consilium.contracts.registry import Rulebook
from consilium.node.consensus.rule_watch import SILENT_BEFORE_MS, RuleWatch
from consilium.testkit.contracts import NORTH, ContractHarness
from tests.unit.contracts.network.rules_fixtures import KEYS, noting
from tests.unit.node.consensus.rule_watch_fixtures import Speaker

KEY = NORTH.key.public
WEEK_MS = 7 * 24 * 60 * 60 * 1000


def watch(world: ContractHarness, *known: Any) -> tuple[RuleWatch, Speaker, list[int]]:
    speaker, silent = Speaker(world), list[int]()
    made = RuleWatch(
        key=KEY,
        book=Rulebook([*plugins.in_every_version(), *known]),
        state=lambda: world.state,
        tip_ms=lambda: world.time_ms,
        validators=lambda: world.validators,
        submitter=speaker,  # type: ignore[arg-type]
        stop_voting=lambda: silent.append(world.time_ms),
    )
    return made, speaker, silent


@pytest.fixture
def world() -> ContractHarness:
    """North runs the only validator, and switches an application on in a week."""
    found = ContractHarness().populate()
    assert KEYS  # the same institutions as in the contract's own tests
    found.ok(NORTH, SwitchRules("notes", 1, found.time_ms + WEEK_MS))
    return found


async def test_a_validator_that_has_the_rules_says_so_once(world: ContractHarness) -> None:
    node, speaker, silent = watch(world, noting(1))
    for _ in range(3):
        await node.look()
    assert [one.name for one in speaker.said] == ["rules.equipped"]
    (switch,) = rules.waiting(world.state, world.time_ms)
    assert switch.is_due
    assert node.missing == []
    assert silent == []


async def test_a_validator_says_so_again_when_the_same_rules_are_proposed_again(
    world: ContractHarness,
) -> None:
    node, speaker, _ = watch(world, noting(1))
    await node.look()
    for _ in range(2):  # switched off, and on again in the same version
        world.time_ms += WEEK_MS
        assert rules.Rules("notes", 1) in rules.in_force(world.state, world.time_ms)
        world.ok(NORTH, SwitchRules("notes", 0, world.time_ms + WEEK_MS))
        world.time_ms += WEEK_MS
        world.ok(NORTH, SwitchRules("notes", 1, world.time_ms + WEEK_MS))
        await node.look()
    assert len(speaker.said) == 3
    (switch,) = rules.waiting(world.state, world.time_ms)
    assert switch.is_due


async def test_a_node_that_lacks_them_says_so_at_once_and_stops_voting_in_time(
    world: ContractHarness, capsys: pytest.CaptureFixture[str]
) -> None:
    node, speaker, silent = watch(world)
    node._looks = 7  # it has been running for a while
    await node.look()
    await node.look()
    assert capsys.readouterr().out.count("rules.missing") == 1
    assert speaker.said == []
    assert node.status()["missing"] == [{"name": "notes", "version": 1, "from_ms": node.missing[0].from_ms}]
    world.ok(NORTH, Equipped("notes", 1, KEY))  # as it said with the program that it had before
    await node.look()
    assert silent == []
    world.time_ms = node.missing[0].from_ms - SILENT_BEFORE_MS
    await node.look()
    assert silent == [world.time_ms]
    world.time_ms = node.missing[0].from_ms
    await node.look()
    assert [one["name"] for one in node.status()["missing"]] == ["notes"]  # for as long as it stands still


async def test_nodes_vote_on_until_rules_that_nobody_has_lapse(world: ContractHarness) -> None:
    node, _, silent = watch(world)
    await node.look()
    (switch,) = node.missing
    assert switch.is_accepted
    for world.time_ms in (switch.from_ms - 1, switch.from_ms):
        await node.look()
    assert silent == []
    assert node.missing == []


async def test_another_version_of_the_same_application_does_not_do(world: ContractHarness) -> None:
    node, _, _ = watch(world, noting(2))
    await node.look()
    assert [one.name for one in node.missing] == ["notes"]
    assert "notes" not in node.status()["in_force"]
