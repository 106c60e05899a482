"""Measure how fast a custodian refills a wiped vault, and how long a verification pass takes."""

from __future__ import annotations

import argparse
import asyncio
import os
import shutil
import statistics
import time
from collections.abc import Callable
from typing import Any, Final

from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.records import durability, records
from consilium.client.wallet import Wallet
from consilium.node.stores.disk import VAULT_FOLDER, replace_lost_stores
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.benchmark.report import option_values

AUTHOR: Final = 0
CHART_RECORDS: Final = 1_000
HEADER: Final = HeaderFields("Binary", "", "application/octet-stream")
TIMEOUT_S: Final = 3_600.0
POLL: Final = Retry(first_s=0.05, within_s=TIMEOUT_S)
PROJECTED_ANCHORS: Final = 100_000_000

Progress = Callable[[str], None]
Status = dict[str, Any]


def options(parser: argparse.ArgumentParser) -> None:
    """Add the benchmark's options."""
    add = parser.add_argument
    add("--records", type=int, default=20_000, help="records in the vault (default 20,000)")
    add("--bytes", type=int, default=1_000, help="payload of each record (default 1,000)")
    add("--rounds", type=int, default=3, help="how often the vault is wiped (default 3)")


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    async with LocalCluster(4) as cluster:
        progress(f"writing {options.records} records")
        record_ids = await _write(cluster, options.records, options.bytes)
        rpc = cluster.clients[AUTHOR]
        await durability.wait_until_durable(rpc, record_ids, TIMEOUT_S)
        started_s = time.monotonic()
        await durability.durability_of(rpc, record_ids)
        confirmed_per_s = len(record_ids) / (time.monotonic() - started_s)
        rounds = []
        for number in range(1, options.rounds + 1):
            progress(f"round {number}: wiping the vault")
            rounds.append(await _refill(cluster, len(record_ids)))
        progress("waiting for a pass that checks presence, and for one that reads")
        pass_figures = await _passes(cluster, len(record_ids))
        await durability.wait_until_durable(rpc, record_ids, TIMEOUT_S)
    median = {name: statistics.median(round_figures[name] for round_figures in rounds) for name in rounds[0]}
    figures = {**median, "confirmed_durable_per_s": confirmed_per_s, **pass_figures}
    return {"options": option_values(options), "rounds": rounds, "median": figures}


async def _write(cluster: LocalCluster, record_count: int, payload_bytes: int) -> list[bytes]:
    home = cluster.session(AUTHOR)
    record_ids: list[bytes] = []
    for start in range(0, record_count, CHART_RECORDS):
        patient = Wallet.create("patient", "patient")
        await records.enrol(home, "patient", patient)
        await records.open_compartments(
            cluster.session(AUTHOR, patient), patient, home.identity, lambda _: None
        )
        payloads = [
            records.Payload(os.urandom(payload_bytes), HEADER)
            for _ in range(min(CHART_RECORDS, record_count - start))
        ]
        record_ids += (await records.import_records(home, patient.identity, payloads)).records
    return record_ids


async def _refill(cluster: LocalCluster, record_count: int) -> dict[str, float]:
    """Time the repair from the start of the node's process, which includes rebuilding its index of anchors."""
    await cluster.stop_node(AUTHOR)
    await asyncio.to_thread(shutil.rmtree, cluster.nodes[AUTHOR].config().data_dir / VAULT_FOLDER)
    await asyncio.to_thread(replace_lost_stores, cluster.nodes[AUTHOR].config())
    started_s = time.monotonic()
    await cluster.restart(AUTHOR)
    await _until(cluster, lambda status: status["vault"]["envelopes"] >= record_count)
    seconds = time.monotonic() - started_s
    return {"repair_s": seconds, "envelopes_per_s": record_count / seconds}


async def _passes(cluster: LocalCluster, record_count: int) -> dict[str, float]:
    """Time the first two verification passes after a restart, including their pauses.

    Return their rates, and their projected durations on a large network.
    """
    await cluster.stop_node(AUTHOR)
    await cluster.restart(AUTHOR)
    figures, ended_ms = {}, None
    for name in ("presence", "reading"):
        status = await _until(
            cluster,
            lambda node_status, previous_ms=ended_ms: (
                node_status["replication"]["verified_ms"] != previous_ms
            ),
        )
        ended_ms, seconds = status["replication"]["verified_ms"], status["replication"]["verification_s"]
        figures[f"{name}_anchors_per_s"] = record_count / seconds
        figures[f"{name}_hours_for_100_million"] = PROJECTED_ANCHORS / record_count * seconds / 3_600
    return figures


async def _until(cluster: LocalCluster, is_reached: Callable[..., bool]) -> Status:
    status = await POLL.poll(cluster.clients[AUTHOR].status, is_reached)
    if not is_reached(status):
        raise TimeoutError(f"after {TIMEOUT_S:g} s: {status['replication']}")
    return status
