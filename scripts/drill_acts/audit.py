"""The drill's final audit: every node must have every acknowledged transaction and prove it with a receipt."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from consilium.ledger.errors import Refused
from consilium.ledger.receipt import verify_receipt
from consilium.testkit.local_cluster import LocalCluster

ASKED_AT_ONCE: Final = 8
FINAL_TIMEOUT_S: Final = 60.0


async def missing(cluster: LocalCluster, acknowledged: Sequence[bytes]) -> list[str]:
    """Describe the transactions that a node lacks or cannot prove, one per line."""
    # The header after a block proves it.
    last = await cluster.commit(0, FINAL_TIMEOUT_S)
    last = await cluster.commit(0, FINAL_TIMEOUT_S)
    await cluster.wait_height(last.height, range(cluster.size), timeout_s=FINAL_TIMEOUT_S)
    found = await asyncio.gather(*(_missing(cluster, index, acknowledged) for index in range(cluster.size)))
    return [line for lines in found for line in lines]


async def _missing(cluster: LocalCluster, index: int, acknowledged: Sequence[bytes]) -> list[str]:
    client, waiting, lines = cluster.clients[index], list(acknowledged), list[str]()

    async def ask() -> None:
        while waiting:
            identifier = waiting.pop()
            try:
                verify_receipt(await client.transaction_receipt(identifier), cluster.genesis)
            except Refused as refusal:
                lines.append(f"node-{index} has no receipt of {identifier.hex()}: {refusal}")

    await asyncio.gather(*(ask() for _ in range(ASKED_AT_ONCE)))
    return lines
