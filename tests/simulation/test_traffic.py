"""An idle network is quiet, and the simulators notice if it is not."""

import asyncio
import json
import subprocess
import sys

import pytest

from consilium.node.consensus.freshness import Freshness
from consilium.node.peers.messages import Kind
from consilium.testkit.simulation.declarations import QUIET
from consilium.testkit.virtual_time import virtual_time
from tests.simulation.host import Host
from tests.simulation.schedule import Schedule
from tests.simulation.traffic import UnboundedFreshness, require_quiet, run_freshness_schedule
from tests.support.suites import PROJECT

pytestmark = pytest.mark.integration


def busy_links_of(seed, node_types):
    with virtual_time():
        return asyncio.run(run_freshness_schedule(seed, node_types))


@pytest.mark.parametrize("old_count", [0, 1])
@pytest.mark.parametrize("node_count", [4, 5, 7])
def test_freshness_messages_end_after_every_start_and_fault(node_count, old_count):
    node_types = [UnboundedFreshness] * old_count + [Freshness] * (node_count - old_count)
    assert [link for seed in range(3) for link in busy_links_of(seed, node_types)] == []


@pytest.mark.parametrize("node_count", [4, 7])
def test_random_schedules_find_a_response_that_circles(node_count):
    assert any(busy_links_of(seed, [UnboundedFreshness] * node_count) for seed in range(10))


class QuietSchedule(Schedule):
    def _run(self):
        super()._run()
        require_quiet(self.cluster)


class EchoingHost(Host):
    """Answers a tip with a tip, and so starts one endless exchange."""

    def deliver(self, source, from_life, life, packet):
        if self.cluster.is_healed and packet.kind == Kind.TIP:
            self.cluster.echo = getattr(self.cluster, "echo", packet)
            if packet is self.cluster.echo:
                self.cluster.network.send(self.index, source, packet)
        super().deliver(source, from_life, life, packet)


@pytest.mark.extended
def test_a_consensus_schedule_fails_only_if_hosts_keep_answering_each_other():
    assert QuietSchedule(1, 4).run().violation is None
    assert "TIP messages" in QuietSchedule(1, 4, EchoingHost).run().violation


@pytest.mark.extended
@pytest.mark.timeout(900)
def test_the_network_simulator_finds_a_response_that_circles():
    command = [sys.executable, "-m", "tests.simulation.traffic_faults"]
    invariant, detail = json.loads(
        subprocess.run(command, cwd=PROJECT, stdout=subprocess.PIPE, check=True).stdout
    )
    assert invariant == QUIET
    assert "NEWEST messages" in detail
