"""`scripts/bench sync`: measure how fast a real node catches up, by blocks and by snapshot.

Blocks: a cluster commits at peak load for a while. A new observer then executes the whole chain, verifying every
signature, first on an idle network and then under 500 transactions a second. The rate excludes connection time, and
every block is compared with a validator's afterwards.

Snapshot: a large state is written into the validators' stores. An observer joins by snapshot, is killed halfway and
restarts. Transactions are committed meanwhile to measure what serving the snapshot costs.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import statistics
import time
from collections.abc import Callable
from typing import Any, Final

import aiohttp

from consilium.client.rpc import RpcClient
from consilium.ledger.errors import Refused
from consilium.ledger.receipt import verify_receipt
from consilium.node.stores.disk import request_staging
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.benchmark import grown
from scripts.tooling.benchmark.load import Client, Tally
from scripts.tooling.benchmark.probe import cpu_s
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import percentile
from scripts.tooling.benchmark.workload import Signer, set_up_institutions

POLL_S: Final = 0.1
"""The polling interval. Each status request costs the polled node CPU time."""
WAIT_S: Final = 900.0
LAG_BLOCKS: Final = 16
"""A joining node counts as caught up within this many blocks of a growing chain's tip."""
SAMPLES: Final = 200
BATCH: Final = 64
LIVE_BATCH: Final = 10
LIVE_CLIENTS: Final = 8
HELD_SHARE: Final = 0.95
"""The minimum fraction of the offered transaction rate that must be committed. Below it, the machine was saturated and
the result is unreliable.
"""

Progress = Callable[[str], None]


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    results: dict[str, Any] = {"options": option_values(options)}
    if options.seconds:
        results["blocks"] = await _blocks(options, progress)
    if options.keys:
        results["snapshot"] = await _snapshot(options, progress)
    return results


# ---- by blocks


async def _blocks(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    sync_settings = {"sync": {"mode": "blocks"}}
    async with LocalCluster(4, observers=2, observer_settings=sync_settings) as cluster:
        signer = Signer(cluster.session(0), await set_up_institutions(cluster), 1)
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as session:
            peak_figures = await _peak(cluster, session, signer, options, progress)
            progress(f"peak: {peak_figures['tps']:,.0f} tx/s; catching up with an idle cluster")
            idle_figures = await _measure_catch_up(cluster, 0)
            progress(f"by blocks, others idle: {idle_figures['tps']:,.0f} tx/s; at {options.rate:,.0f} tx/s:")
            stop = asyncio.Event()
            load_tasks, tally = _start_live_load(cluster, session, signer, options, stop)
            await asyncio.sleep(options.warm_up)
            started_s, committed_before = time.perf_counter(), sum(call.committed for call in tally.answers)
            live_figures = await _measure_catch_up(cluster, LAG_BLOCKS)
            sustained_tps = (sum(call.committed for call in tally.answers) - committed_before) / (
                time.perf_counter() - started_s
            )
            stop.set()
            await asyncio.gather(*load_tasks)
    live_figures["held_tps"], live_figures["held"] = sustained_tps, sustained_tps >= HELD_SHARE * options.rate
    progress(
        f"by blocks, live: {live_figures['tps']:,.0f} tx/s while {sustained_tps:,.0f} tx/s were committed"
    )
    return {
        "peak": peak_figures,
        "idle": idle_figures,
        "live": live_figures,
        "ratio_to_peak": idle_figures["tps"] / peak_figures["tps"],
        "ratio_by_cpu": 4 * peak_figures["cpu_us"] / idle_figures["cpu_us"]
        if idle_figures["cpu_us"]
        else None,
        "ratio_to_live": live_figures["tps"] / max(sustained_tps, 1.0),
    }


async def _peak(
    cluster: LocalCluster,
    session: aiohttp.ClientSession,
    signer: Signer,
    options: argparse.Namespace,
    progress: Progress,
) -> dict[str, Any]:
    tally, stop = Tally(), asyncio.Event()
    per_client_count = (
        int(options.expected * (options.seconds + options.warm_up) / options.clients / BATCH + 1) * BATCH
    )
    progress(f"signing {per_client_count * options.clients:,} transactions")
    signer.begin(int((await cluster.clients[0].status())["tip_time_ms"]))
    clients = []
    for number in range(options.clients):
        node = number % cluster.size
        requests = await asyncio.to_thread(signer.requests, node, per_client_count, BATCH)
        clients.append(Client(session, f"{cluster.nodes[node].url()}/rpc", requests, tally))
    progress("peak")
    tasks = [asyncio.create_task(client.closed(stop)) for client in clients]
    await asyncio.sleep(options.warm_up)
    started_s = time.perf_counter()
    committed_before = sum(call.committed for call in tally.answers)
    used_cpu_s = -cpu_s(cluster, range(4))
    await asyncio.sleep(options.seconds)
    elapsed_s = time.perf_counter() - started_s
    committed_count = sum(call.committed for call in tally.answers) - committed_before
    used_cpu_s += cpu_s(cluster, range(4))
    stop.set()
    await asyncio.gather(*tasks)
    is_exhausted = any(client.exhausted for client in clients)
    if is_exhausted:
        progress("the prepared transactions ran out: the peak may be higher; give more with --expected")
    return {
        "tps": committed_count / elapsed_s,
        "cpu_us": used_cpu_s / 4 / max(committed_count, 1) * 1e6,
        "exhausted": is_exhausted,
    }


def _start_live_load(
    cluster: LocalCluster,
    session: aiohttp.ClientSession,
    signer: Signer,
    options: argparse.Namespace,
    stop: asyncio.Event,
) -> tuple[list[asyncio.Task[None]], Tally]:
    tally = Tally()
    per_client_count = int(options.rate * options.live_seconds / LIVE_CLIENTS / LIVE_BATCH + 1) * LIVE_BATCH
    every_s = LIVE_BATCH * LIVE_CLIENTS / options.rate
    first_s = time.perf_counter() + 0.5
    tasks = []
    for number in range(LIVE_CLIENTS):
        node = number % 4
        requests = signer.requests(node, per_client_count, LIVE_BATCH)
        client = Client(session, f"{cluster.nodes[node].url()}/rpc", requests, tally)
        begin_s = max(first_s, time.perf_counter()) + every_s * number / LIVE_CLIENTS
        tasks.append(asyncio.create_task(client.open(stop, every_s, begin_s)))
    return tasks, tally


async def _measure_catch_up(cluster: LocalCluster, lag_blocks: int) -> dict[str, Any]:
    """Start the next observer, and measure its sync rate until it is within `lag_blocks` of node 0."""
    node = cluster.observers.pop(0)
    cluster.nodes.append(node)
    index = node.index
    cluster._start(node)
    founder = cluster.clients[0]
    samples: list[tuple[float, int, float]] = []
    async with asyncio.timeout(WAIT_S):
        while not node.config().ports_path.exists():  # noqa: ASYNC110 - another process writes it
            await asyncio.sleep(POLL_S)
        # The node is listening, but has requested no blocks yet.
        samples.append((time.perf_counter(), 0, cpu_s(cluster, [index])))
        async with RpcClient(node.url(), node.token()) as client:
            while True:
                try:
                    height = int((await client.status())["height"])
                except Refused:  # the node is too busy to answer, so ask again
                    continue
                if not height:
                    samples.clear()
                samples.append((time.perf_counter(), height, cpu_s(cluster, [index])))
                if height and height >= int((await founder.status())["height"]) - lag_blocks:
                    break
                await asyncio.sleep(POLL_S)
            transaction_count = await _compare_blocks(
                founder, client, start_height=samples[0][1], end_height=height
            )
    (first_s, first_height, cpu_before_s), (last_s, last_height, cpu_after_s) = samples[0], samples[-1]
    await cluster.stop_node(index)
    seconds = max(last_s - first_s, 1e-6)
    return {
        "tps": transaction_count / seconds,
        "transactions": transaction_count,
        "blocks": last_height - first_height,
        "seconds": seconds,
        "cpu_us": (cpu_after_s - cpu_before_s) / max(transaction_count, 1) * 1e6,
    }


async def _compare_blocks(
    founder: RpcClient, joining_node: RpcClient, *, start_height: int, end_height: int
) -> int:
    """Count the transactions in a joining node's blocks above `start_height`.

    Raises RuntimeError if a validator's blocks differ.
    """
    transaction_count = 0
    for height in range(start_height + 1, end_height + 1):
        blocks = [await client.block(height) for client in (founder, joining_node)]
        if blocks[0].block != blocks[1].block or blocks[0].transactions != blocks[1].transactions:
            raise RuntimeError(f"the joining node has a different block at height {height}")
        transaction_count += len(blocks[0].transactions)
    return transaction_count


# ---- by a snapshot


async def _snapshot(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    def prepare(cluster: LocalCluster) -> None:
        grown.grow(cluster, options.keys, lambda text: None)
        request_staging(cluster.observers[0].config())

    progress(f"writing a state of {options.keys:,} keys")
    async with LocalCluster(4, observers=1, prepare=prepare) as cluster:
        for _ in range(3):
            await cluster.commit(0)
        baseline_latencies_ms = await _latencies(cluster, asyncio.sleep(options.quiet))
        progress("joining by a snapshot")
        cpu_before_s = cpu_s(cluster, range(4))
        figures: dict[str, Any] = {}
        serving_latencies_ms = await _latencies(cluster, _join(cluster, options, figures, progress))
        figures["serving_cpu_s"] = (cpu_s(cluster, range(4)) - cpu_before_s) / 4
        figures["commit_ms_alone"], figures["commit_ms_serving"] = (
            _summary(baseline_latencies_ms),
            _summary(serving_latencies_ms),
        )
        figures["same"] = await _compare_state(cluster, options.keys)
    return figures


async def _join(
    cluster: LocalCluster, options: argparse.Namespace, figures: dict[str, Any], progress: Progress
) -> None:
    node = cluster.observers.pop(0)
    cluster.nodes.append(node)
    started_s = time.perf_counter()
    cluster._start(node)
    keys_at_kill = 0
    phases: dict[str, float] = {}
    async with asyncio.timeout(WAIT_S):
        while True:
            status = await _status(cluster, node.index)
            fetch_status = None if status is None else status["sync"]["fetching"]
            if fetch_status is not None:
                phases.setdefault(fetch_status["phase"], time.perf_counter() - started_s)
                figures["sources"] = max(figures.get("sources", 0), fetch_status["sources"])
                if not keys_at_kill and fetch_status["keys"] > options.keys // 2:
                    keys_at_kill = fetch_status["keys"]
                    await cluster.kill(node.index)
                    cluster._start(node)
                    progress(f"killed with {keys_at_kill:,} keys, and started again")
                elif keys_at_kill and "kept_keys" not in figures and fetch_status["phase"] != "asking":
                    figures["kept_keys"] = fetch_status["keys"]
            if status is not None and status["sync"]["base_height"]:
                phases.setdefault("serving again", time.perf_counter() - started_s)
                if status["healthy"]:
                    break
            await asyncio.sleep(POLL_S)
    figures |= {
        "seconds": time.perf_counter() - started_s,
        "killed_at_keys": keys_at_kill,
        "phases_s": phases,
        "newcomer_cpu_s": cpu_s(cluster, [node.index]),
    }
    client = RpcClient(node.url(), node.token())
    cluster.clients.append(await client.__aenter__())
    progress(f"joined in {figures['seconds']:.1f} s")
    if not keys_at_kill:
        progress("the node finished before it could be killed: increase --keys")


async def _status(cluster: LocalCluster, index: int) -> dict[str, Any] | None:
    node = cluster.nodes[index]
    if not node.config().ports_path.exists():
        return None
    try:
        async with RpcClient(node.url(), node.token(), timeout_s=5) as client:
            return dict(await client.status())
    except Refused, OSError:
        return None


async def _latencies(cluster: LocalCluster, background_work: Any) -> list[float]:
    """Commit transactions one at a time while other work runs, and return their latencies in milliseconds."""
    work = asyncio.ensure_future(background_work)
    latencies_ms: list[float] = []
    while not work.done():
        started_s = time.perf_counter()
        await cluster.commit(len(latencies_ms) % 4)
        latencies_ms.append((time.perf_counter() - started_s) * 1e3)
        await asyncio.sleep(0.05)
    await work
    return latencies_ms


def _summary(latencies: list[float]) -> dict[str, float | None]:
    sorted_ms = sorted(latencies)
    return {
        "count": len(sorted_ms),
        "median": statistics.median(sorted_ms),
        "p90": percentile(sorted_ms, 0.9),
        "max": sorted_ms[-1],
    }


async def _compare_state(cluster: LocalCluster, key_count: int) -> dict[str, Any]:
    """Compare the joining node with a validator: the state root, and proofs of random present and absent keys."""
    founder, joining_node = cluster.clients[0], cluster.clients[-1]
    await cluster.commit(0)
    height = await cluster.height(0)
    await cluster.wait_height(height, [cluster.nodes[-1].index])
    headers = [(await client.block(height)).block.header for client in (founder, joining_node)]
    if headers[0] != headers[1]:
        raise RuntimeError("the joining node has a different header")
    rng = random.Random(1)
    for _ in range(SAMPLES):
        key_number = rng.randrange(2 * key_count)
        verified_receipts = [
            verify_receipt(await client.state_receipt(grown.key_of(key_number), height - 1), cluster.genesis)
            for client in (founder, joining_node)
        ]
        expected_value = grown.value_of(key_number) if key_number < key_count else None
        if not verified_receipts[0].value == verified_receipts[1].value == expected_value:
            raise RuntimeError(f"the joining node has a different value for key {key_number}")
    return {"height": height, "state_root": headers[1].state_root.hex(), "keys_proved": SAMPLES}
