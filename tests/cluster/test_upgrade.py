"""A network of the first release learns an application, under load.

Its nodes are upgraded one after the other, and its institutions switch it on by vote. One node is left behind, says so,
stops voting in time, and comes back; two others join, by a snapshot and by all blocks.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import pairwise
from pathlib import Path

import pytest

from consilium.applications.recovery.contract import VetoRecovery
from consilium.client.operations.network import rules
from consilium.contracts.network.rules import SHARED, Rules
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Operation
from consilium.node.consensus.rule_watch import SILENT_BEFORE_MS
from consilium.node.membership.genesis import ceremony
from consilium.node.stores.disk import request_staging
from consilium.testkit.cluster.folder import NodeFolder
from consilium.testkit.cluster.processes import LOG_FILE, PROGRAM
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.load import Load, until
from tests.cluster.newcomers import until_base
from tests.cluster.upgrade_fixtures import forget_later_sections, node_of
from tests.support.copying import program_with, released

NAME = "remedy"
"""What the new application is called: recovery, copied."""
LEFT_BEHIND = 3
NOTICE_MS = SILENT_BEFORE_MS
"""The node that is left behind stops voting as soon as the others are ready. The test then advances the clock."""
WAIT_S = 120.0
PAUSE_S = 3.0
"""Between two transactions at a node: the load lasts for minutes, and leaves the cores to nodes that start."""

pytestmark = [pytest.mark.timeout(600), pytest.mark.extended]


async def outcome(cluster: LocalCluster, index: int) -> str:
    """What the network says of an operation of the new application."""
    veto = Operation(f"{NAME}.veto", codec.encode(VetoRecovery(bytes(32))))
    try:
        await cluster.session(index).submit([veto])
    except Refused as refusal:
        return refusal.code
    return "ok"


async def test_a_first_release_network_can_be_upgraded_to_run_a_new_application(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, measured: Callable[[str, object], None]
) -> None:
    monkeypatch.setattr(ceremony, "first_rules", list)  # founded as the first release founded
    old = node_of(released())
    new = node_of(program_with(tmp_path / "new", NAME))
    programs: dict[int, Sequence[str]] = dict.fromkeys(range(4), old)

    def program(node: NodeFolder) -> Sequence[str]:
        if programs.get(node.index) is old:
            forget_later_sections(node)
        return programs.get(node.index, new)

    settings = {"sync": {"snapshot_gap": 5}}
    async with LocalCluster(4, program=program, observers=2, observer_settings=settings) as cluster:
        async with Load(cluster, range(3), PAUSE_S) as load:
            await load.more(6, WAIT_S)
            for index in range(4):
                programs[index] = PROGRAM if index == LEFT_BEHIND else new
                await cluster.restart(index, WAIT_S)
                await load.more(3, WAIT_S)
            assert await in_force(cluster) == (Rules("recovery", 1), Rules(SHARED, 1))
            assert await outcome(cluster, 0) == "transaction.unknown_operation"

            await switch_on(cluster, load)
            assert await in_force(cluster) == (Rules("recovery", 1), Rules(NAME, 1), Rules(SHARED, 2))
            assert await outcome(cluster, 1) == f"{NAME}.unknown"

            behind = await cluster.clients[LEFT_BEHIND].status()
            assert not behind["healthy"]
            assert NAME in behind["reason"]
            assert behind["height"] < await cluster.height(0)
            said = (cluster.nodes[LEFT_BEHIND].path / LOG_FILE).read_text(encoding="utf-8")
            assert (
                said.index("rules.missing")
                < said.index("rules.stops_voting")
                < said.index("rules.stands_still")
            )
            programs[LEFT_BEHIND] = new
            await cluster.restart(LEFT_BEHIND, WAIT_S)

            by_snapshot(cluster.observers[0])
            never_by_snapshot(cluster.observers[1])
            joined = [await cluster.join_observer(WAIT_S) for _ in range(2)]
            await until_base(cluster.clients[joined[0]])
            bases = [(await cluster.clients[index].status())["sync"]["base_height"] for index in joined]
            assert bases[0] > 0 == bases[1]
            await load.more(3, WAIT_S)
        times = [at for at, _ in load.acknowledged]
        measured("longest pause between commits, s", round(max(b - a for a, b in pairwise(times)), 2))
        await load.nothing_lost([0, 1, 2, LEFT_BEHIND, joined[1]])
        top = min([await cluster.height(index) for index in (0, joined[0])])
        blocks = [await cluster.clients[index].block(top) for index in (0, joined[0])]
        assert blocks[0].block.hash == blocks[1].block.hash


async def in_force(cluster: LocalCluster) -> tuple[Rules, ...]:
    return (await rules.overview(cluster.clients[0])).in_force


async def switch_on(cluster: LocalCluster, load: Load) -> None:
    """Three institutions agree that rules can be switched, and switch the application on; its time comes."""
    for index in range(3):
        await rules.agree(cluster.session(index))
    from_ms = await cluster.session(0).tip_ms() + NOTICE_MS
    for index in range(3):
        await rules.switch(cluster.session(index), NAME, 1, from_ms)
    while not (await cluster.clients[LEFT_BEHIND].status())["rules"]["missing"]:
        await load.more(1, WAIT_S)
    log = cluster.nodes[LEFT_BEHIND].path / LOG_FILE
    await until(lambda: "rules.stops_voting" in log.read_text(encoding="utf-8"), WAIT_S)
    await cluster.pass_time(seconds=NOTICE_MS / 1000, nodes=range(3), timeout_s=WAIT_S)
    await load.more(3, WAIT_S)


def by_snapshot(node: NodeFolder) -> None:
    """By itself it takes one only where it hears how long the chain is before it has most of the blocks."""
    data = node.config().data_dir
    data.mkdir(parents=True, exist_ok=True)
    request_staging(node.config())


def never_by_snapshot(node: NodeFolder) -> None:
    path = node.path / "consilium.toml"
    text = path.read_text(encoding="utf-8")
    assert "snapshot_gap = 5" in text
    path.write_text(text.replace("snapshot_gap = 5", 'mode = "blocks"'), encoding="utf-8")
