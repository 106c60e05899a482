"""The drill's final audit: every node must have every acknowledged transaction and prove it with a receipt."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from consilium.ledger.errors import Refused
from consilium.ledger.receipt import verify_receipt
from consilium.testkit.local_cluster import LocalCluster

CONCURRENT_REQUESTS: Final = 8
FINAL_TIMEOUT_S: Final = 60.0


async def missing(cluster: LocalCluster, acknowledged_ids: Sequence[bytes]) -> list[str]:
    """Describe the transactions that a node lacks or cannot prove, one per line."""
    # A block is proved by the next block's header, so commit twice more.
    last_commit = await cluster.commit(0, FINAL_TIMEOUT_S)
    last_commit = await cluster.commit(0, FINAL_TIMEOUT_S)
    await cluster.wait_height(last_commit.height, range(cluster.size), timeout_s=FINAL_TIMEOUT_S)
    problems_by_node = await asyncio.gather(
        *(_missing(cluster, index, acknowledged_ids) for index in range(cluster.size))
    )
    return [problem for node_problems in problems_by_node for problem in node_problems]


async def _missing(cluster: LocalCluster, node_index: int, acknowledged_ids: Sequence[bytes]) -> list[str]:
    client, unchecked_ids, problems = cluster.clients[node_index], list(acknowledged_ids), list[str]()

    async def check_receipts() -> None:
        while unchecked_ids:
            transaction_id = unchecked_ids.pop()
            try:
                verify_receipt(await client.transaction_receipt(transaction_id), cluster.genesis)
            except Refused as refusal:
                problems.append(f"node-{node_index} has no receipt of {transaction_id.hex()}: {refusal}")

    await asyncio.gather(*(check_receipts() for _ in range(CONCURRENT_REQUESTS)))
    return problems
