"""Fixtures and sample data that `test_snapshots.py` shares with other test modules."""

from __future__ import annotations

import asyncio
from typing import Any

from consilium.testkit.local_cluster import LocalCluster

SETTINGS: dict[str, dict[str, Any]] = {"storage": {"snapshot_every_s": 1}, "log": {"level": "info"}}
WAIT_S = 180.0
PAUSE_S = 0.5
"""A snapshot needs only one block in a new second."""


async def held(cluster: LocalCluster, above: int) -> None:
    """Wait until the founders offer a snapshot of a later height; blocks are made meanwhile."""
    async with asyncio.timeout(WAIT_S):
        while max((await cluster.clients[0].status())["sync"]["snapshots"], default=0) <= above:
            await asyncio.sleep(PAUSE_S)
            await cluster.commit(0, WAIT_S)
    # The one before is offered until the next header certifies this one.
    done = await cluster.commit(0, WAIT_S)
    await cluster.wait_height(done.height, range(4), WAIT_S)
