"""`scripts/bench observers`: measure the load that observers add to the validators that they follow.

The same open-loop load runs first without observers and then with them. The main figure is the validators' CPU time per
transaction, because on one machine the observers also compete for the cores. After joining, observers run at the lowest
priority, so that the latency also reflects the validators.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import statistics
import time
from collections.abc import Callable
from typing import Any, Final

import aiohttp
import psutil  # type: ignore[import-untyped]

from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.benchmark.load import Client, Tally
from scripts.tooling.benchmark.probe import cpu_s, process_tree
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import percentile
from scripts.tooling.benchmark.workload import Signer, set_up_institutions

CLIENTS: Final = 8
LOWEST_PRIORITY: Final = 19

Progress = Callable[[str], None]


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    async with LocalCluster(4, observers=options.observers) as cluster:
        signer = Signer(cluster.session(0), await set_up_institutions(cluster), 1)
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as session:
            without_observers = await _measure_window(cluster, session, signer, options)
            progress(f"alone: {without_observers['cpu_us']:.0f} µs of CPU a transaction and validator")
            for _ in range(options.observers):
                index = await cluster.join_observer(timeout_s=300)
                _lower_priority(cluster.pid(index))
            with_observers = await _measure_window(cluster, session, signer, options)
            progress(f"{options.observers} observers: {with_observers['cpu_us']:.0f} µs")
        height = min([await cluster.height(index) for index in range(4)])
        await cluster.wait_height(height, timeout_s=300)
    return {
        "options": option_values(options),
        "alone": without_observers,
        "followed": with_observers,
        "cpu_ratio": with_observers["cpu_us"] / without_observers["cpu_us"],
    }


def _lower_priority(pid: int | None) -> None:
    """Lower the priority of a process and its descendants. On Linux, each thread has its own priority."""
    if pid is None:
        raise RuntimeError("an observer that has just joined is not running")
    for process in process_tree(pid):
        for thread_id in [thread.id for thread in process.threads()] if psutil.LINUX else [process.pid]:
            os.setpriority(os.PRIO_PROCESS, thread_id, LOWEST_PRIORITY)


async def _measure_window(
    cluster: LocalCluster, session: aiohttp.ClientSession, signer: Signer, options: argparse.Namespace
) -> dict[str, Any]:
    """Run the load for one time window, and return its throughput, CPU time and latency."""
    tally, stop = Tally(), asyncio.Event()
    signer.begin(int((await cluster.clients[0].status())["tip_time_ms"]))
    per_client_count = int(options.rate * (options.seconds + 5) / CLIENTS / options.batch + 1) * options.batch
    every_s = options.batch * CLIENTS / options.rate
    clients = [
        Client(
            session,
            f"{cluster.nodes[number % 4].url()}/rpc",
            await asyncio.to_thread(signer.requests, number % 4, per_client_count, options.batch),
            tally,
        )
        for number in range(CLIENTS)
    ]
    first_s = time.perf_counter() + 0.2
    cpu_before_s = cpu_s(cluster, range(4))
    tasks = [
        asyncio.create_task(client.open(stop, every_s, first_s + every_s * client_index / CLIENTS))
        for client_index, client in enumerate(clients)
    ]
    started_s = time.perf_counter()
    await asyncio.sleep(options.seconds)
    stop.set()
    await asyncio.gather(*tasks)
    elapsed_s = time.perf_counter() - started_s
    committed_count = sum(call.committed for call in tally.answers)
    latencies_ms = sorted((call.done_s - call.due_s) * 1e3 for call in tally.answers)
    return {
        "tps": committed_count / elapsed_s,
        "cpu_us": (cpu_s(cluster, range(4)) - cpu_before_s) / 4 / max(committed_count, 1) * 1e6,
        "median_ms": statistics.median(latencies_ms),
        "p90_ms": percentile(latencies_ms, 0.9),
    }
