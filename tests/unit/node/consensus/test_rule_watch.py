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
from tests.support.lost_answers import LostResult, early_and_late
from tests.unit.contracts.network.rules_fixtures import KEYS, noting
from tests.unit.node.consensus.rule_watch_fixtures import Speaker

KEY = NORTH.key.public
WEEK_MS = 7 * 24 * 60 * 60 * 1000


def watch(world: ContractHarness, *known: Any) -> tuple[RuleWatch, Speaker, list[int]]:
    speaker, silent = Speaker(world), list[int]()
    made = RuleWatch(
        key=KEY,
        rulebook=Rulebook([*plugins.in_every_version(), *known]),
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


async def test_an_upgrade_ready_validator_announces_its_readiness_once(world: ContractHarness) -> None:
    node, speaker, silent = watch(world, noting(1))
    for _ in range(3):
        await node.check()
    assert [one.name for one in speaker.said] == ["rules.equipped"]
    (switch,) = rules.waiting(world.state, world.time_ms)
    assert switch.is_due
    assert node.missing == []
    assert silent == []


async def test_a_validator_announces_readiness_again_for_a_repeated_proposal(
    world: ContractHarness,
) -> None:
    node, speaker, _ = watch(world, noting(1))
    await node.check()
    for _ in range(2):  # switched off, and on again in the same version
        world.time_ms += WEEK_MS
        assert rules.Rules("notes", 1) in rules.in_force(world.state, world.time_ms)
        world.ok(NORTH, SwitchRules("notes", 0, world.time_ms + WEEK_MS))
        world.time_ms += WEEK_MS
        world.ok(NORTH, SwitchRules("notes", 1, world.time_ms + WEEK_MS))
        await node.check()
    assert len(speaker.said) == 3
    (switch,) = rules.waiting(world.state, world.time_ms)
    assert switch.is_due


async def test_a_node_without_the_upgrade_reports_it_at_once_and_stops_voting_in_time(
    world: ContractHarness, capsys: pytest.CaptureFixture[str]
) -> None:
    node, speaker, silent = watch(world)
    node._check_count = 7  # it has been running for a while
    await node.check()
    await node.check()
    assert capsys.readouterr().out.count("rules.missing") == 1
    assert speaker.said == []
    assert node.status()["missing"] == [{"name": "notes", "version": 1, "from_ms": node.missing[0].from_ms}]
    world.ok(NORTH, Equipped("notes", 1, KEY))  # as it said with the program that it had before
    await node.check()
    assert silent == []
    world.time_ms = node.missing[0].from_ms - SILENT_BEFORE_MS
    await node.check()
    assert silent == [world.time_ms]
    world.time_ms = node.missing[0].from_ms
    await node.check()
    assert [one["name"] for one in node.status()["missing"]] == ["notes"]  # for as long as it stands still


async def test_nodes_keep_voting_until_an_upgrade_that_none_supports_expires(world: ContractHarness) -> None:
    node, _, silent = watch(world)
    await node.check()
    (switch,) = node.missing
    assert switch.is_accepted
    for world.time_ms in (switch.from_ms - 1, switch.from_ms):
        await node.check()
    assert silent == []
    assert node.missing == []


async def test_another_version_of_the_same_application_does_not_satisfy_an_upgrade(
    world: ContractHarness,
) -> None:
    node, _, _ = watch(world, noting(2))
    await node.check()
    assert [one.name for one in node.missing] == ["notes"]
    assert "notes" not in node.status()["in_force"]


@early_and_late
async def test_rules_equipped_takes_effect_once_despite_a_timeout(world, is_late):
    node, _, _ = watch(world, noting(1))
    node._submitter = submitter = LostResult.on(world, NORTH, is_late)
    for _ in range(3):
        await node.check()
    assert submitter.codes == ["ok"] + ["rules.equipped_already"] * is_late
