"""`scripts/bench steady`: show whether a node's memory reaches a plateau while its state keeps growing.

The load never pauses, so LevelDB cannot catch up in between. Two measures make a short run behave like a long one. The
state is prefilled, so that the caches fill early. And the network's clock runs fast enough to fill the ten-minute
window of replay protection within the first third of the run.

Memory rises and falls with LevelDB's write buffer, so the rule compares peaks. Memory has reached a plateau if its
peak in the last third of the run is at most GROWTH_MAX above its peak in the middle third, while the state grew by at
least KEYS_GROWTH_MIN. The rule uses private memory. The resident size also counts the mapped tables of LevelDB, which
are page cache that the kernel reclaims.
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final

import aiohttp

from consilium.ledger.transaction import VALIDITY_MAX_MS
from consilium.runtime.clock import wall_ms
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.benchmark import grown, probe, rounds
from scripts.tooling.benchmark.load import Client, Tally
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import Progress, percentile
from scripts.tooling.benchmark.speedometer import Speedometer
from scripts.tooling.benchmark.workload import Request, Signer, set_up_institutions

CLIENTS: Final = 32
PREFILLED_KEYS: Final = 5_000_000
"""With this many keys, the trie cache and the key filter have their full size."""
GROWTH_MAX: Final = 0.03
KEYS_GROWTH_MIN: Final = 0.05
SAMPLE_S: Final = 0.25
CLOCK_STEP_S: Final = 5.0
CLOCK_SPEED_MAX: Final = 10.0
"""With a faster clock, transactions could expire while they wait."""
WARM_POLL_S: Final = 1.0
WARM_MAX_S: Final = 3_600.0
KEYS_PER_TRANSACTION: Final = 3
"""Each transaction adds a key for the record, one for its bundle, and one for the reason it was written."""


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    speedometer = Speedometer()
    sampling_task = asyncio.create_task(speedometer.run())
    try:
        return await _steady(options, progress, speedometer)
    finally:
        sampling_task.cancel()


async def _steady(
    options: argparse.Namespace, progress: Progress, speedometer: Speedometer
) -> dict[str, Any]:
    prefill = partial(grown.grow, key_count=options.prefilled, progress=progress)
    windows: list[dict[str, Any]] = []
    settings = {"storage": {"trie_cache_bytes": options.trie_cache * 2**20}} if options.trie_cache else {}
    prepare = prefill if options.prefilled else lambda cluster: None
    third_s = options.rounds * options.seconds / 3
    clock_speed = min(CLOCK_SPEED_MAX, max(1.0, VALIDITY_MAX_MS / 1_000 / third_s))
    async with LocalCluster(options.nodes, settings=settings, prepare=prepare) as cluster:
        warm_s = await _until_warm(cluster)
        async with _running_load(cluster, options.batch, speedometer, options.rate, clock_speed) as load:
            load.keys = options.prefilled
            for number in range(1, options.rounds + 1):
                windows.append(await load.window(options.seconds))
                progress(f"window {number} of {options.rounds}: {windows[-1]}")
    return {
        "options": option_values(options),
        "warm_after_s": warm_s,
        "clock_speed": clock_speed,
        "clients_lost": load.lost,
        "rounds": windows,
        "median": rounds.median(windows),
    } | plateau(windows)


def plateau(windows: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Decide whether memory reached a plateau, as the module docstring defines it.

    The result's `plateau` is None if the run was too short to tell.
    """
    third_length = len(windows) // 3
    if not third_length:
        return {"plateau": None, "summary": "No verdict: the rule needs at least three windows."}
    middle_windows, last_windows = windows[-2 * third_length : -third_length], windows[-third_length:]
    before_mib, after_mib = (
        max(window["peak_private_mib"] for window in period) for period in (middle_windows, last_windows)
    )
    if not before_mib:
        return {"plateau": None, "summary": "No verdict: this system does not report private memory."}
    growth, keys_growth = (
        after_mib / before_mib - 1,
        last_windows[-1]["keys"] / max(1, middle_windows[-1]["keys"]) - 1,
    )
    has_plateau = None if keys_growth < KEYS_GROWTH_MIN else growth <= GROWTH_MAX
    conclusion = {True: "Memory reached a plateau", False: "Memory is still growing", None: "No verdict"}[
        has_plateau
    ]
    return {
        "plateau": has_plateau,
        "summary": f"{conclusion}: a node's peak was {before_mib:,.0f} MiB in the middle third "
        f"and {after_mib:,.0f} MiB "
        f"in the last ({growth:+.1%}; at most {GROWTH_MAX:+.0%}), "
        f"while the state grew to {last_windows[-1]['keys']:,} keys "
        f"({keys_growth:+.1%}; at least {KEYS_GROWTH_MIN:+.0%}).",
    }


async def _until_warm(cluster: LocalCluster) -> float:
    """Wait until every node has loaded its initial state, and return the seconds that this took."""
    started_s = time.perf_counter()
    async with asyncio.timeout(WARM_MAX_S):
        for client in cluster.clients:
            while not (await client.status())["storage"].get("warm"):  # noqa: ASYNC110 - this needs polling
                await asyncio.sleep(WARM_POLL_S)
    return time.perf_counter() - started_s


class _Load:
    """Generates a continuous load on a cluster, and measures it in consecutive time windows."""

    def __init__(
        self, cluster: LocalCluster, session: aiohttp.ClientSession, speedometer: Speedometer
    ) -> None:
        self._cluster = cluster
        self._session = session
        self._speedometer = speedometer
        self._last_sample: probe.ClusterSample | None = None
        self.tally = Tally()
        self.keys = self.offered = 0
        self._ahead_ms = 0
        self.lost: list[str] = []

    def requests(self, signer: Signer, node_index: int, batch_size: int) -> Iterator[Request]:
        """Yield submission calls without end. Each call is signed only after the previous call was sent."""
        while True:
            signer.begin(wall_ms() + self._ahead_ms)
            yield from signer.requests(node_index, batch_size, batch_size)
            self.offered += batch_size

    async def speed_up_clock(self, speed: float) -> None:
        """Make the network's time pass `speed` times as fast, until cancelled."""
        while speed > 1:
            await asyncio.sleep(CLOCK_STEP_S / speed)
            step_s = CLOCK_STEP_S * (1 - 1 / speed)
            self._ahead_ms = await self._cluster.pass_time(seconds=step_s, nodes=[]) - wall_ms()

    async def window(self, seconds: float) -> dict[str, Any]:
        """Measure the load for the next `seconds`, and return the figures."""
        nodes, sample_count = list(range(self._cluster.size)), len(self._speedometer.samples_us)
        start_sample = self._last_sample or await probe.sample_cluster(self._cluster, self._session, nodes)
        pids, peak_bytes = [pid for pid in map(self._cluster.pid, nodes) if pid is not None], 0
        while time.perf_counter() < start_sample.at_s + seconds:
            await asyncio.sleep(SAMPLE_S)
            peak_bytes = max(peak_bytes, *(probe.usage(pid).private_bytes for pid in pids))
        end_sample = self._last_sample = await probe.sample_cluster(self._cluster, self._session, nodes)
        window_figures = figures(start_sample, end_sample, self.tally, self.keys)
        window_figures["peak_private_mib"] = max(window_figures["private_mib"], peak_bytes / 2**20)
        window_figures["resident_mib"] = max(end_sample.rss_bytes.values()) / 2**20
        window_figures["offered_tps"] = self.offered / (end_sample.at_s - start_sample.at_s)
        window_figures["check_us"] = statistics.fmean(self._speedometer.samples_us[sample_count - 1 :])
        self.tally.answers.clear()
        self.keys, self.offered, self.tally.failed = window_figures["keys"], 0, 0
        heights = await asyncio.gather(*map(self._cluster.height, nodes))
        return {**window_figures, "heights_apart": max(heights) - min(heights)}


@asynccontextmanager
async def _running_load(
    cluster: LocalCluster, batch_size: int, speedometer: Speedometer, rate: float, clock_speed: float
) -> AsyncIterator[_Load]:
    """Offer `rate` transactions a second. If it is 0, each client sends a call as soon as its last is answered."""
    signer, stop = Signer(cluster.session(0), await set_up_institutions(cluster), 1), asyncio.Event()
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as session:
        load, first_s = _Load(cluster, session, speedometer), time.perf_counter()
        tasks = [asyncio.create_task(load.speed_up_clock(clock_speed))]
        for client_index in range(CLIENTS):
            node = client_index % cluster.size
            url = f"{cluster.nodes[node].url()}/rpc"
            client = Client(session, url, load.requests(signer, node, batch_size), load.tally)
            client_loop = (
                client.paced(
                    stop, lambda: batch_size * CLIENTS / rate, first_s + client_index * batch_size / rate
                )
                if rate
                else client.closed(stop)
            )
            tasks.append(asyncio.create_task(client_loop))
        try:
            yield load
        finally:
            for task in tasks:
                task.cancel()
            task_outcomes = await asyncio.gather(*tasks, return_exceptions=True)
            load.lost = [repr(outcome) for outcome in task_outcomes if isinstance(outcome, Exception)]


def figures(
    start_sample: probe.ClusterSample, end_sample: probe.ClusterSample, tally: Tally, keys_before: int
) -> dict[str, Any]:
    """Compute the figures of one time window. A transaction counts if it succeeded and the receiving node stored it
    durably.
    """
    committed = sum(call.committed for call in tally.answers) - tally.failed
    latencies = sorted((call.done_s - call.due_s) * 1e3 for call in tally.answers if call.committed)
    cpu_s = statistics.fmean(end_sample.cpu_s[node] - start_sample.cpu_s[node] for node in end_sample.cpu_s)
    return {
        "keys": keys_before + KEYS_PER_TRANSACTION * committed,
        "committed_tps": committed / (end_sample.at_s - start_sample.at_s),
        "not_committed": sum(call.refused for call in tally.answers) + tally.failed,
        "latency_ms": {"p50": percentile(latencies, 0.5), "p99": percentile(latencies, 0.99)},
        "node_cpu_us": cpu_s / committed * 1e6 if committed else None,
        "private_mib": max(end_sample.private_bytes.values()) / 2**20,
    }
