"""A running validator is copied, loses its disk, is restored from the copy, and takes part again; resync likewise."""

from __future__ import annotations

import shutil
from pathlib import Path

import aiohttp
import pytest

from consilium.node.stores.disk import CHAIN_FOLDER
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.backup_fixtures import COMMAND_TIMEOUT_S, consilium
from tests.cluster.chains import common_chain
from tests.cluster.module_cluster import MODULE_LOOP, cluster as cluster, module_cluster as module_cluster

pytestmark = [pytest.mark.cluster, MODULE_LOOP]


async def test_a_running_node_is_backed_up_and_restored(cluster: LocalCluster, tmp_path: Path) -> None:
    archive = tmp_path / "node-2.backup"
    folder = cluster.nodes[2].path
    early = await cluster.commit(2)
    status, value = await consilium("node", "backup", str(folder), "--to", str(archive))
    assert (status, value["bytes"]) == (0, archive.stat().st_size)
    assert archive.stat().st_mode & 0o777 == 0o600
    damaged = tmp_path / "damaged.backup"
    damaged.write_bytes(archive.read_bytes()[:-8] + bytes(8))
    assert [(await consilium("inspect", str(file)))[0] for file in (archive, damaged)] == [0, 1]
    late = await cluster.commit(0)
    await cluster.kill(2)
    shutil.rmtree(cluster.nodes[2].config().data_dir)
    status, value = await consilium("node", "restore", str(folder), str(archive))
    assert status == 0, value
    assert early.height <= value["height"] < late.height
    status, value = await consilium("node", "check", str(folder))
    assert status == 0, value
    await cluster.restart(2)
    await cluster.wait_height(late.height, [2])
    await cluster.kill(3)  # so that the quorum needs the restored one
    again = await cluster.commit(2, timeout_s=COMMAND_TIMEOUT_S)
    await cluster.wait_height(again.height, [0, 1, 2])
    await cluster.restart(3)
    await common_chain(cluster)
    assert (await cluster.clients[2].transaction(early.id)).height == early.height


async def test_the_backup_endpoint_requires_the_token(cluster: LocalCluster) -> None:
    async with aiohttp.ClientSession() as http:
        url = cluster.nodes[0].url().removesuffix("/rpc") + "/backup"
        for headers in ({}, {"Authorization": "Bearer wrong"}):
            async with http.get(url, headers=headers) as response:
                assert response.status == 401


async def test_a_corrupt_chain_store_is_reported_and_can_be_resynced(cluster: LocalCluster) -> None:
    last = await cluster.commit(1)
    await cluster.kill(1)
    chain = cluster.nodes[1].config().data_dir / CHAIN_FOLDER
    log = max(chain.glob("*.log"), key=lambda path: path.stat().st_size)
    raw = bytearray(log.read_bytes())
    raw[len(raw) // 3] ^= 1
    log.write_bytes(raw)
    folder = str(cluster.nodes[1].path)
    status, value = await consilium("node", "start", folder)
    assert (status, value["error"]["code"]) == (1, "store.corrupt")
    status, value = await consilium("node", "resync", folder)
    assert status == 0, value
    assert [Path(path).name for path in value["set_aside"]] == ["chain.damaged-1"]
    await cluster.restart(1)
    await cluster.wait_height(last.height, [1])
    await common_chain(cluster)
