"""Which nodes may follow the clock of a test network: those on this machine alone."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from consilium.config.loader import Config
from consilium.config.sections.node import Peer
from consilium.config.simulated_clock import CLOCK_FILE, clock_environment, node_clock
from consilium.ledger.errors import Refused
from consilium.runtime.clock import CLOCK_VARIABLE
from consilium.testkit.cluster import folder as cluster

pytestmark = pytest.mark.integration

DAY_MS = 86_400_000


def listening(config: Config, host: str) -> Config:
    replace = msgspec.structs.replace
    return replace(config, p2p=replace(config.p2p, host=host))


def knowing(config: Config, address: str) -> Config:
    replace = msgspec.structs.replace
    return replace(config, p2p=replace(config.p2p, peers=[Peer(key=bytes(32), address=address)]))


def test_nodes_on_loopback_follow_their_clusters_clock(tmp_path: Path) -> None:
    folder = tmp_path / "demo"
    config = cluster.create_cluster(folder, 2)[0].config()
    chain = cluster.cluster_genesis(folder).chain_id
    environment = clock_environment(folder, config, {"PATH": "/bin", CLOCK_VARIABLE: "/another"})
    assert environment == {"PATH": "/bin", CLOCK_VARIABLE: str(folder / CLOCK_FILE)}
    cluster.cluster_clock(folder).forward(DAY_MS)
    clock = node_clock(config, chain, environment)
    assert clock is not None
    assert clock.ahead_ms == DAY_MS
    assert node_clock(config, chain, {}) is None


@pytest.mark.parametrize("beyond", ["192.0.2.7", "0.0.0.0", "2001:db8::1", "node.example"])
def test_a_node_that_is_not_on_loopback_rejects_a_test_clock(tmp_path: Path, beyond: str) -> None:
    config = cluster.create_cluster(tmp_path / "demo", 1)[0].config()
    address = f"[{beyond}]:7100" if ":" in beyond else f"{beyond}:7100"
    for real in (listening(config, beyond), knowing(config, address)):
        told = {CLOCK_VARIABLE: str(tmp_path / "absent")}
        assert clock_environment(tmp_path, real, told) == {}
        with pytest.raises(Refused) as refused:
            node_clock(real, bytes(32), told)
        assert refused.value.code == "clock.real_network"


def test_a_cluster_can_start_at_a_time_in_the_past(tmp_path: Path) -> None:
    cluster.create_cluster(tmp_path / "demo", 1, begins_ms=50 * DAY_MS)
    assert cluster.cluster_genesis(tmp_path / "demo").time_ms == 50 * DAY_MS
    assert 50 * DAY_MS <= cluster.cluster_clock(tmp_path / "demo")() < 51 * DAY_MS


def test_a_cluster_for_containers_has_no_test_clock(tmp_path: Path) -> None:
    with pytest.raises(Refused) as refused:
        cluster.create_cluster(tmp_path / "past", 2, hosts="node-{}", begins_ms=50 * DAY_MS)
    assert refused.value.code == "clock.real_network"
    assert not (tmp_path / "past" / "genesis.json").exists()
    cluster.create_cluster(tmp_path / "demo", 2, hosts="node-{}")
    with pytest.raises(Refused) as refused:
        cluster.cluster_clock(tmp_path / "demo")
    assert refused.value.code == "clock.real_network"
