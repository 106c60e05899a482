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
from scripts.benchmark import grown, probe, rounds
from scripts.benchmark.load import Client, Tally
from scripts.benchmark.report import given
from scripts.benchmark.rounds import Progress, at
from scripts.benchmark.speedometer import Speedometer
from scripts.benchmark.workload import Request, Signer, settle_in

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
"""A record, its bundle, and why it was written."""


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    machine = Speedometer()
    measuring = asyncio.create_task(machine.run())
    try:
        return await _steady(options, progress, machine)
    finally:
        measuring.cancel()


async def _steady(options: argparse.Namespace, progress: Progress, machine: Speedometer) -> dict[str, Any]:
    prefill = partial(grown.grow, keys=options.prefilled, progress=progress)
    windows: list[dict[str, Any]] = []
    settings = {"storage": {"trie_cache_bytes": options.trie_cache * 2**20}} if options.trie_cache else {}
    prepare = prefill if options.prefilled else lambda cluster: None
    third_s = options.rounds * options.seconds / 3
    clock_speed = min(CLOCK_SPEED_MAX, max(1.0, VALIDITY_MAX_MS / 1_000 / third_s))
    async with LocalCluster(options.nodes, settings=settings, prepare=prepare) as cluster:
        warm_s = await _until_warm(cluster)
        async with _loaded(cluster, options.batch, machine, options.rate, clock_speed) as load:
            load.keys = options.prefilled
            for number in range(1, options.rounds + 1):
                windows.append(await load.window(options.seconds))
                progress(f"window {number} of {options.rounds}: {windows[-1]}")
    return {
        "options": given(options),
        "warm_after_s": warm_s,
        "clock_speed": clock_speed,
        "clients_lost": load.lost,
        "rounds": windows,
        "median": rounds.median(windows),
    } | plateau(windows)


def plateau(windows: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Apply the module's rule. `plateau` is None if the run was too short to tell."""
    third = len(windows) // 3
    if not third:
        return {"plateau": None, "summary": "No verdict: the rule needs at least three windows."}
    middle, last = windows[-2 * third : -third], windows[-third:]
    before_mib, after_mib = (max(one["peak_private_mib"] for one in part) for part in (middle, last))
    if not before_mib:
        return {"plateau": None, "summary": "No verdict: this system does not report private memory."}
    growth, keys_growth = after_mib / before_mib - 1, last[-1]["keys"] / max(1, middle[-1]["keys"]) - 1
    reached = None if keys_growth < KEYS_GROWTH_MIN else growth <= GROWTH_MAX
    verdict = {True: "Memory reached a plateau", False: "Memory is still growing", None: "No verdict"}[
        reached
    ]
    return {
        "plateau": reached,
        "summary": f"{verdict}: a node's peak was {before_mib:,.0f} MiB in the middle third and {after_mib:,.0f} MiB "
        f"in the last ({growth:+.1%}; at most {GROWTH_MAX:+.0%}), while the state grew to {last[-1]['keys']:,} keys "
        f"({keys_growth:+.1%}; at least {KEYS_GROWTH_MIN:+.0%}).",
    }


async def _until_warm(cluster: LocalCluster) -> float:
    """Wait until every node has read the state that it began with. Returns how long that took."""
    began_s = time.perf_counter()
    async with asyncio.timeout(WARM_MAX_S):
        for client in cluster.clients:
            while not (await client.status())["storage"].get("warm"):  # noqa: ASYNC110 - nobody is told
                await asyncio.sleep(WARM_POLL_S)
    return time.perf_counter() - began_s


class _Load:
    """What clients see of a cluster, one window after the other."""

    def __init__(self, cluster: LocalCluster, session: aiohttp.ClientSession, machine: Speedometer) -> None:
        self._cluster = cluster
        self._session = session
        self._machine = machine
        self._begun: probe.ClusterSample | None = None
        self.tally = Tally()
        self.keys = self.offered = 0
        self._ahead_ms = 0
        self.lost: list[str] = []

    def requests(self, signer: Signer, node: int, batch: int) -> Iterator[Request]:
        """Yield calls indefinitely, signing each one after the previous one is sent."""
        while True:
            signer.begin(wall_ms() + self._ahead_ms)
            yield from signer.requests(node, batch, batch)
            self.offered += batch

    async def speed_up_clock(self, speed: float) -> None:
        """Make the network's time pass `speed` times as fast, until cancelled."""
        while speed > 1:
            await asyncio.sleep(CLOCK_STEP_S / speed)
            step_s = CLOCK_STEP_S * (1 - 1 / speed)
            self._ahead_ms = await self._cluster.pass_time(seconds=step_s, nodes=[]) - wall_ms()

    async def window(self, seconds: float) -> dict[str, Any]:
        """Measure the load for the next `seconds`, and return the figures."""
        nodes, samples = list(range(self._cluster.size)), len(self._machine.samples_us)
        begun = self._begun or await probe.glance(self._cluster, self._session, nodes)
        pids, peak_bytes = [pid for pid in map(self._cluster.pid, nodes) if pid is not None], 0
        while time.perf_counter() < begun.at_s + seconds:
            await asyncio.sleep(SAMPLE_S)
            peak_bytes = max(peak_bytes, *(probe.usage(pid).private_bytes for pid in pids))
        ended = self._begun = await probe.glance(self._cluster, self._session, nodes)
        found = figures(begun, ended, self.tally, self.keys)
        found["peak_private_mib"] = max(found["private_mib"], peak_bytes / 2**20)
        found["resident_mib"] = max(ended.rss_bytes.values()) / 2**20
        found["offered_tps"] = self.offered / (ended.at_s - begun.at_s)
        found["check_us"] = statistics.fmean(self._machine.samples_us[samples - 1 :])
        self.tally.answers.clear()
        self.keys, self.offered, self.tally.failed = found["keys"], 0, 0
        heights = await asyncio.gather(*map(self._cluster.height, nodes))
        return {**found, "heights_apart": max(heights) - min(heights)}


@asynccontextmanager
async def _loaded(
    cluster: LocalCluster, batch: int, machine: Speedometer, rate: float, clock_speed: float
) -> AsyncIterator[_Load]:
    """Offer `rate` transactions a second. If it is 0, each client sends a call as soon as its last is answered."""
    signer, stop = Signer(cluster.session(0), await settle_in(cluster), 1), asyncio.Event()
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as session:
        load, first_s = _Load(cluster, session, machine), time.perf_counter()
        offering = [asyncio.create_task(load.speed_up_clock(clock_speed))]
        for place in range(CLIENTS):
            node = place % cluster.size
            url = f"{cluster.nodes[node].url()}/rpc"
            client = Client(session, url, load.requests(signer, node, batch), load.tally)
            offer = (
                client.paced(stop, lambda: batch * CLIENTS / rate, first_s + place * batch / rate)
                if rate
                else client.closed(stop)
            )
            offering.append(asyncio.create_task(offer))
        try:
            yield load
        finally:
            for task in offering:
                task.cancel()
            ended = await asyncio.gather(*offering, return_exceptions=True)
            load.lost = [repr(one) for one in ended if isinstance(one, Exception)]


def figures(
    begun: probe.ClusterSample, ended: probe.ClusterSample, tally: Tally, keys_before: int
) -> dict[str, Any]:
    """Compute the figures of one time window. A transaction counts if it succeeded and the receiving node stored it
    durably.
    """
    committed = sum(one.committed for one in tally.answers) - tally.failed
    latencies = sorted((one.done_s - one.due_s) * 1e3 for one in tally.answers if one.committed)
    cpu_s = statistics.fmean(ended.cpu_s[node] - begun.cpu_s[node] for node in ended.cpu_s)
    return {
        "keys": keys_before + KEYS_PER_TRANSACTION * committed,
        "committed_tps": committed / (ended.at_s - begun.at_s),
        "not_committed": sum(one.refused for one in tally.answers) + tally.failed,
        "latency_ms": {"p50": at(latencies, 0.5), "p99": at(latencies, 0.99)},
        "node_cpu_us": cpu_s / committed * 1e6 if committed else None,
        "private_mib": max(ended.private_bytes.values()) / 2**20,
    }
