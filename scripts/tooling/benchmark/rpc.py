"""`scripts/bench rpc`: measure query throughput and latency at one node of an idle cluster, and offline receipt
checks.

Each kind of query runs over a few WebSockets with one request outstanding each, and reads recently committed data.
The node responds on one core, and shares the machine with three other nodes and the clients.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import json
import os
import time
from collections.abc import Callable, Sequence
from typing import Any, Final

import aiohttp

from consilium.client.session import Session
from consilium.contracts.records import records
from consilium.ledger.receipt import verify_receipt
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.benchmark import ceiling
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import percentile
from scripts.tooling.benchmark.workload import ID_BYTES, bundle_of, set_up_institutions

RECORDS: Final = 256
TRANSACTIONS: Final = 16
RECEIPTS_CHECKED: Final = 500


async def run(options: argparse.Namespace, progress: Callable[[str], None]) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    async with LocalCluster(4) as cluster:
        progress("committing the data to query")
        query_set = await _prepare_queries(cluster)
        await cluster.wait_height(await cluster.height(0))
        figures: dict[str, Any] = {"verifies_per_s": ceiling.measure().verifies_per_s}
        connector = aiohttp.TCPConnector(limit=0)
        async with aiohttp.ClientSession(connector=connector) as session:
            for name, calls in query_set.queries.items():
                progress(name)
                figures[name] = await _measure_queries(
                    session, f"{cluster.nodes[0].url()}/rpc", calls, options
                )
        progress("receipts offline")
        rpc = cluster.clients[0]
        receipts = {
            "receipt_of_a_decision": await rpc.verdict_receipt(query_set.transactions[0]),
            "receipt_of_state": await rpc.state_receipt(records.RECORDS.key(query_set.records[0])),
        }
        for name, raw in receipts.items():
            figures[f"{name}_checked_offline"] = _measure_receipt_checks(raw, cluster)
        return {
            "options": option_values(options),
            "median": figures,
        }


class _QuerySet:
    """The queries to measure. Each kind has a list of calls (method and parameters) that the clients cycle through."""

    def __init__(self, transaction_ids: Sequence[bytes], record_ids: Sequence[bytes]) -> None:
        self.transactions = transaction_ids
        self.records = record_ids
        keys = [records.RECORDS.key(record_id).hex() for record_id in record_ids]
        self.queries: dict[str, list[tuple[str, dict[str, Any]]]] = {
            "status": [("node.status", {})],
            "decision": [
                ("transaction.get", {"id": transaction_id.hex()}) for transaction_id in transaction_ids
            ],
            "state": [("state.get", {"key": key}) for key in keys],
            "state_with_proof": [("receipt.get", {"kind": "state", "key": key}) for key in keys],
            "receipt": [
                ("receipt.get", {"kind": "verdict", "transaction": transaction_id.hex()})
                for transaction_id in transaction_ids
            ],
        }


async def _prepare_queries(cluster: LocalCluster) -> _QuerySet:
    institutions = await set_up_institutions(cluster, patient_count=1)
    session: Session = cluster.session(0)
    transaction_ids: list[bytes] = []
    record_ids: list[bytes] = []
    records_per_transaction = RECORDS // TRANSACTIONS
    for _ in range(TRANSACTIONS):
        bundle_record_ids = [os.urandom(ID_BYTES) for _ in range(records_per_transaction)]
        operations = bundle_of(bundle_record_ids, institutions[0].compartments[0])
        transaction_ids.append((await session.submit(operations, certified=True)).id)
        record_ids += bundle_record_ids
    return _QuerySet(transaction_ids, record_ids)


async def _measure_queries(
    session: aiohttp.ClientSession,
    url: str,
    calls: Sequence[tuple[str, dict[str, Any]]],
    options: argparse.Namespace,
) -> dict[str, float | None]:
    """Send the calls from several clients, and return the queries per second and the latency in milliseconds."""
    frames = [
        json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
        for method, params in calls
    ]
    latencies_ms: list[float] = []
    deadline_s = time.perf_counter() + options.seconds

    async def run_client(first_index: int) -> None:
        async with session.ws_connect(url, compress=0, decode_text=False) as socket:
            for frame in itertools.islice(itertools.cycle(frames), first_index, None):
                started_s = time.perf_counter()
                await socket.send_str(frame)
                response = (await socket.receive()).data
                latencies_ms.append((time.perf_counter() - started_s) * 1e3)
                if b'"result"' not in response:
                    raise RuntimeError(f"refused: {response[:300]!r}")
                if time.perf_counter() >= deadline_s:
                    return

    started_s = time.perf_counter()
    await asyncio.gather(
        *(
            run_client(client_index * len(frames) // options.clients)
            for client_index in range(options.clients)
        )
    )
    seconds = time.perf_counter() - started_s
    latencies_ms.sort()
    return {
        "per_s": len(latencies_ms) / seconds,
        "p50_ms": percentile(latencies_ms, 0.5),
        "p99_ms": percentile(latencies_ms, 0.99),
    }


def _measure_receipt_checks(raw: bytes, cluster: LocalCluster) -> dict[str, float]:
    """Measure how many receipts one core verifies per second, using only the genesis document."""
    started_s = time.thread_time()
    for _ in range(RECEIPTS_CHECKED):
        verify_receipt(raw, cluster.genesis)
    spent_s = time.thread_time() - started_s
    return {"per_s_and_core": RECEIPTS_CHECKED / spent_s, "bytes": len(raw)}
