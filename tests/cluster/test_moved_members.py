"""Two of four members move at once, and the network still survives the loss of a third."""

import asyncio

import pytest
from typer.testing import CliRunner

from consilium.cli import main
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]


async def test_two_members_that_move_at_once_find_each_other(reserved_port):
    async with LocalCluster(4) as cluster:
        ports = {index: reserved_port() for index in (1, 2)}
        for index, port in ports.items():
            await cluster.stop_node(index)
            arguments = ["node", "set", str(cluster.nodes[index].path), f"p2p.port={port}"]
            assert CliRunner().invoke(main.app, arguments).exit_code == 0
        await asyncio.gather(*map(cluster.restart, ports))

        async def knows_the_other():
            return ports[2] in [peer.port for peer in cluster.nodes[1].config().p2p.peers]

        assert await Retry(first_s=0.1, max_s=1.0, within_s=120.0).poll(knows_the_other)
        await cluster.stop_node(0)
        await cluster.commit(1)
        await cluster.wait_level()
