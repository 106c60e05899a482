"""`scripts/bench steady`: one load for an hour, without a pause in which LevelDB could catch up.

The peak is measured first, on a new cluster. Then half of it is offered to another, scaled by how fast the machine is
at that moment (`speedometer`). Calls leave at their times whatever became of the earlier ones, and are signed just
before. Every window says what was offered and committed, how long it took, what it cost, and how large state and nodes
are by then.
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final

import aiohttp

from consilium.testkit.local_cluster import LocalCluster
from scripts.benchmark import grown, probe, rounds
from scripts.benchmark.load import Client, Tally
from scripts.benchmark.report import given
from scripts.benchmark.rounds import Progress, at
from scripts.benchmark.speedometer import Speedometer
from scripts.benchmark.workload import Request, Signer, settle_in

NODES: Final = 4
CLIENTS: Final = 32
PEAK_SHARE: Final = 0.5
PEAK_WARM_UP_S: Final = 3.0
PEAK_S: Final = 20.0
WARM_POLL_S: Final = 1.0
WARM_MAX_S: Final = 3_600.0
KEYS_PER_TRANSACTION: Final = 3
"""A record, its bundle, and why it was written."""


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    machine = Speedometer()
    measuring = asyncio.create_task(machine.run())
    try:
        if options.rate:
            return await _steady(options, progress, machine, lambda: options.rate)
        peak = await _peak(options.batch, machine)
        progress(f"peak: {peak}")
        share = PEAK_SHARE * peak["committed_tps"] * peak["check_us"]
        return {"peak": peak} | await _steady(options, progress, machine, lambda: share / machine.check_us)
    finally:
        measuring.cancel()


async def _peak(batch: int, machine: Speedometer) -> dict[str, Any]:
    async with LocalCluster(NODES) as cluster, _loaded(cluster, batch, machine, None) as load:
        await load.window(PEAK_WARM_UP_S)
        return await load.window(PEAK_S)


async def _steady(
    options: argparse.Namespace, progress: Progress, machine: Speedometer, rate: Callable[[], float]
) -> dict[str, Any]:
    prefill = partial(grown.grow, keys=options.prefilled, progress=progress)
    windows: list[dict[str, Any]] = []
    settings = {"storage": {"trie_cache_bytes": options.trie_cache * 2**20}} if options.trie_cache else {}
    prepare = prefill if options.prefilled else lambda cluster: None
    async with LocalCluster(NODES, settings=settings, prepare=prepare) as cluster:
        warm_s = await _until_warm(cluster)
        async with _loaded(cluster, options.batch, machine, rate) as load:
            load.keys = options.prefilled
            for number in range(1, options.rounds + 1):
                windows.append(await load.window(options.seconds))
                progress(f"window {number} of {options.rounds}: {windows[-1]}")
    return {
        "options": given(options),
        "warm_after_s": warm_s,
        "clients_lost": load.lost,
        "rounds": windows,
        "median": rounds.median(windows),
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
        self.lost: list[str] = []

    def requests(self, signer: Signer, node: int, batch: int) -> Iterator[Request]:
        """Yield calls indefinitely, signing each one after the previous one is sent."""
        while True:
            signer.begin(time.time_ns() // 1_000_000)
            yield from signer.requests(node, batch, batch)
            self.offered += batch

    async def window(self, seconds: float) -> dict[str, Any]:
        """Measure the load for the next `seconds`, and return the figures."""
        nodes, samples = list(range(NODES)), len(self._machine.samples_us)
        begun = self._begun or await probe.glance(self._cluster, self._session, nodes)
        await asyncio.sleep(seconds)
        ended = self._begun = await probe.glance(self._cluster, self._session, nodes)
        found = figures(begun, ended, self.tally, self.keys)
        found["offered_tps"] = self.offered / (ended.at_s - begun.at_s)
        found["check_us"] = statistics.fmean(self._machine.samples_us[samples - 1 :])
        self.tally.answers.clear()
        self.keys, self.offered, self.tally.failed = found["keys"], 0, 0
        heights = await asyncio.gather(*map(self._cluster.height, nodes))
        return {**found, "heights_apart": max(heights) - min(heights)}


@asynccontextmanager
async def _loaded(
    cluster: LocalCluster, batch: int, machine: Speedometer, rate: Callable[[], float] | None
) -> AsyncIterator[_Load]:
    """Offer so many transactions a second; without a `rate`, each client a call as soon as its last is answered."""
    signer, stop = Signer(cluster.session(0), await settle_in(cluster), 1), asyncio.Event()
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as session:
        load, first_s = _Load(cluster, session, machine), time.perf_counter()
        offering = []
        for place in range(CLIENTS):
            url = f"{cluster.nodes[place % NODES].url()}/rpc"
            client = Client(session, url, load.requests(signer, place % NODES, batch), load.tally)
            offer = (
                client.closed(stop)
                if rate is None
                else client.paced(stop, lambda: batch * CLIENTS / rate(), first_s + place * batch / rate())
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
