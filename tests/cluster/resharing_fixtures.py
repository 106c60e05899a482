"""Fixtures and sample data that `test_resharing.py` shares with other test modules."""

from __future__ import annotations

from consilium.cli.node.repair import outstanding
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster

PASSPHRASE = "a sentence of several words"
PATIENT = Retry(first_s=0.25, within_s=120)


async def wait_repaired(cluster: LocalCluster) -> None:
    await cluster.wait_level()
    height, attempts = await cluster.height(0), PATIENT.schedule()
    while any(left := [outstanding(await node.status(), height) for node in cluster.clients]):
        assert await attempts.pause(), (left, [cluster.log(index) for index in range(4)])
