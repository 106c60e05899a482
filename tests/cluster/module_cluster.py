"""Four nodes that the tests of one module share. Import both fixtures, and give the module the mark `MODULE_LOOP`."""

import asyncio
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from consilium.testkit.local_cluster import LocalCluster

MODULE_LOOP = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def module_cluster() -> AsyncIterator[LocalCluster]:
    async with LocalCluster(4) as started_cluster:
        yield started_cluster


@pytest_asyncio.fixture(loop_scope="module")
async def cluster(module_cluster: LocalCluster) -> LocalCluster:
    """Provide the module's cluster once all nodes run and are in sync."""
    indexes = range(module_cluster.size)
    for index in indexes:
        await module_cluster.resume(index)
    await asyncio.gather(
        *(module_cluster.restart(index) for index in indexes if not module_cluster.pid(index))
    )
    await module_cluster.wait_level()
    return module_cluster
