"""A node that knows of a second chain tells its operator in its health report, its metrics and the doctor."""

from collections import defaultdict
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consilium.cli.doctor import continuity
from consilium.node.metrics.sections import SectionCollector
from consilium.node.rpc.status import NodeIdentity, NodeStatus
from tests.unit.node.consensus.fork_fixtures import RIVAL_BLOCK_MS, WatchedNode


async def show_unproven_rival(node):
    peer = WatchedNode(1, 1)
    peer.grow(1, RIVAL_BLOCK_MS)
    await node.receive(peer, replace(peer.tip_message(), certificate=None))


async def test_the_doctor_and_the_gauge_report_an_unproven_rival():
    node = WatchedNode(0, 2)
    sections = defaultdict(lambda: lambda: defaultdict(int, lapsed=()), forks=node.watch.status)

    def reports():
        findings = continuity.forks(SimpleNamespace(status={"forks": node.watch.status()}))
        gauges = {gauge.name: gauge.samples[0].value for gauge in SectionCollector(sections).collect()}
        return [finding.value["code"] for finding in findings], gauges["consilium_fork_warning"]

    assert reports() == ([], 0)
    await show_unproven_rival(node)
    assert reports() == (["chain.rival"], 1)


@pytest.mark.parametrize(
    ("section", "field"), [("storage", "warning"), ("standing", "reason"), ("backup", "warning")]
)
async def test_another_warning_does_not_hide_a_second_chain(section, field):
    node = WatchedNode(0, 2)
    await show_unproven_rival(node)
    sections = {name: lambda: defaultdict(str) for name in ("standing", "voting", "ending")}
    sections[section] = lambda: defaultdict(str, {field: "another warning"})
    status = NodeStatus(
        node=NodeIdentity("alder", "validator", node.key.public, node.harness.genesis),
        executor=node.executor,
        replica=node.replica,
        mempool=node.mempool,
        mesh=SimpleNamespace(connected=lambda: frozenset(node.harness.validators.keys)),
        synchroniser=node.synchroniser,
        custody=None,
        sections={**sections, "forks": node.watch.status, "clock": lambda: {"confirmed_age_ms": 0}},
        clock_ms=node.clock.now_ms,
    )
    assert status.healthy() == (True, f"{node.watch.status()['warning']}; another warning")
