"""Fixtures and sample data that `test_portal_listener.py` shares with other test modules."""

import pytest

from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.runtime.net.ports import reserve_port
from consilium.testkit.shared_cluster import SharedCluster


@pytest.fixture(scope="module")
def network(tmp_path_factory):
    with reserve_port("127.0.0.1", 0) as port:

        def configure(cluster):
            change_config(cluster.nodes[0].path / CONFIG_FILE, {"rpc.portal_port": str(port)}, {})

        with SharedCluster(
            folder=tmp_path_factory.mktemp("listener") / "cluster", prepare=configure
        ) as cluster:
            yield cluster, f"http://localhost:{port}"


@pytest.fixture
def cluster(network):
    with network[0].for_one_test() as running:
        yield running
