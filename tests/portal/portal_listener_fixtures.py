"""A network whose first node serves the portal on a listener of its own."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.runtime.net.ports import reserve_port
from consilium.testkit.shared_cluster import SharedCluster


@contextmanager
def network_with_listener(
    size: int, parent: Path, is_private: bool = False
) -> Iterator[tuple[SharedCluster, str]]:
    """Start a network in a new folder below `parent`, and yield it with the listener's address."""
    with reserve_port("127.0.0.1", 0) as port:

        def configure(cluster):
            settings = {"rpc.portal_port": str(port)} | ({"rpc.require_token": "true"} if is_private else {})
            change_config(cluster.nodes[0].path / CONFIG_FILE, settings, {})

        with SharedCluster(size, parent / "cluster", prepare=configure) as cluster:
            yield cluster, f"http://localhost:{port}"
