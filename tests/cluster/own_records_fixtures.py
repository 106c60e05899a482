"""Fixtures and sample data that `test_own_records.py` shares with other test modules."""

from __future__ import annotations

import asyncio

from consilium.testkit.local_cluster import LocalCluster

PASSPHRASE = "a sentence of several words"


async def committed(cluster: LocalCluster, count: int) -> None:
    """Until the hospital's node owes the ledger so many readings."""
    async with asyncio.timeout(60):
        while (await cluster.clients[0].status())["own_readings"].get("uncommitted") != count:  # noqa: ASYNC110
            await asyncio.sleep(0.2)
