"""`scripts/bench steady`: one load for an hour, without a pause in which LevelDB could catch up.

Calls leave at their times whatever became of the earlier ones, and are signed just before. Every window says what was
committed, how long it took, what it cost, and how large state and nodes are by then.
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import time
from collections.abc import Iterator
from functools import partial
from typing import Any, Final

import aiohttp

from consilium.node.testing import LocalCluster
from scripts.benchmark import grown, probe, rounds
from scripts.benchmark.load import Client, Tally
from scripts.benchmark.report import given
from scripts.benchmark.rounds import Progress, at
from scripts.benchmark.workload import Request, Signer, settle_in

NODES: Final = 4
CLIENTS: Final = 32
PEAK_SHARE: Final = 0.5
KEYS_PER_TRANSACTION: Final = 3
"""A record, its bundle, and why it was written."""


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """The whole command."""
    rate = options.rate or PEAK_SHARE * (await rounds.one_round(progress))["committed_tps"]
    prefill = partial(grown.grow, keys=options.prefilled, progress=progress)
    async with (
        LocalCluster(NODES, prepare=prefill if options.prefilled else lambda cluster: None) as cluster,
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as session,
    ):
        signer, tally, stop = (
            Signer(cluster.session(0), await settle_in(cluster), 1),
            Tally(),
            asyncio.Event(),
        )
        every_s, first_s = options.batch * CLIENTS / rate, time.perf_counter()
        offering = []
        for place in range(CLIENTS):
            url = f"{cluster.nodes[place % NODES].url()}/rpc"
            client = Client(session, url, _requests(signer, place % NODES, options.batch), tally)
            offering.append(
                asyncio.create_task(client.open(stop, every_s, first_s + every_s * place / CLIENTS))
            )
        try:
            windows = await _windows(cluster, session, tally, options, progress)
        finally:
            for task in offering:
                task.cancel()
            ended = await asyncio.gather(*offering, return_exceptions=True)
    return {
        "options": given(options),
        "offered_tps": rate,
        "clients_lost": [repr(one) for one in ended if isinstance(one, Exception)],
        "rounds": windows,
        "median": rounds.median(windows),
    }


def _requests(signer: Signer, node: int, batch: int) -> Iterator[Request]:
    while True:
        signer.begin(time.time_ns() // 1_000_000)
        yield from signer.requests(node, batch, batch)


async def _windows(
    cluster: LocalCluster,
    session: aiohttp.ClientSession,
    tally: Tally,
    options: argparse.Namespace,
    progress: Progress,
) -> list[dict[str, Any]]:
    windows: list[dict[str, Any]] = []
    keys, nodes = options.prefilled, list(range(NODES))
    begun = await probe.glance(cluster, session, nodes)
    for number in range(1, options.rounds + 1):
        await asyncio.sleep(options.seconds)
        ended = await probe.glance(cluster, session, nodes)
        found = figures(begun, ended, tally, keys)
        tally.answers.clear()
        tally.failed = 0
        heights = await asyncio.gather(*map(cluster.height, nodes))
        windows.append({**found, "heights_apart": max(heights) - min(heights)})
        progress(f"window {number} of {options.rounds}: {windows[-1]}")
        begun, keys = ended, found["keys"]
    return windows


def figures(begun: probe.Glance, ended: probe.Glance, tally: Tally, keys_before: int) -> dict[str, Any]:
    """One window in figures. A transaction counts when the node that was asked has it durably, and it took effect."""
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
