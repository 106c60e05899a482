"""`scripts/bench cluster`: measure a real cluster under load, in rounds.

Each round measures the ceiling, signs transactions, warms up, runs a timed window, and measures the ceiling again.
A transaction counts if its block became durable on all live nodes during the window. The count is read back from
the chain, so it does not rely on the responses to clients.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import os
import statistics
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any, Final

import aiohttp

from consilium.ledger.crypto import SigningKey
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.benchmark import ceiling, delays, grown, probe
from scripts.tooling.benchmark.load import Client, Tally
from scripts.tooling.benchmark.relay import Relay
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.workload import Request, Signer, set_up_institutions

POOL_SPARE: Final = 1.5
"""The factor by which more transactions are signed than a round is expected to use."""
FIRST_GUESS: Final = 0.6
"""The fraction of the machine's theoretical maximum throughput that the first round is expected to reach."""
DRAIN_S: Final = 30.0
SAMPLE_S: Final = 0.25

Progress = Callable[[str], None]


@dataclass(slots=True)
class Window:
    """The measurements of one time window. `heights` has the lowest height of the live nodes at its start and end."""

    start_sample: probe.ClusterSample
    end_sample: probe.ClusterSample
    heights: tuple[int, int]
    tally: Tally
    samples: list[tuple[float, int]] = field(default_factory=list)
    """Periodic samples of (seconds since the window began, transactions committed since the warm-up began)."""
    killed_s: float | None = None
    """The monotonic time at which a node was killed, in seconds."""


class Bench:
    """Runs benchmark rounds on one cluster."""

    def __init__(
        self, cluster: LocalCluster, options: argparse.Namespace, progress: Progress, relay: Relay
    ) -> None:
        self._cluster = cluster
        self._relay = relay
        self._options = options
        self._progress = progress
        self._live_nodes = list(range(cluster.size))
        self._expected_tps = 0.0

    async def run(self) -> dict[str, Any]:
        """Warm up, run the rounds, and return all figures with their medians."""
        options, cluster = self._options, self._cluster
        self._progress("enrolling patients")
        self._signer = Signer(cluster.session(0), await set_up_institutions(cluster), options.operations)
        for _ in range(options.dead):
            await self._kill(self._live_nodes[-1])
        rounds = []
        connector = aiohttp.TCPConnector(limit=0)
        async with aiohttp.ClientSession(connector=connector) as session:
            self._session = session
            for round_index in range(options.rounds):
                if options.loads:
                    self._options = _override(options, options.loads[round_index])
                self._signer.fresh_keys = [iter(keys) for keys in fresh_keys(self._options)]
                is_delayed = options.delay_ms > 0 and round_index % 2 == 1
                if options.delay_ms:
                    await asyncio.to_thread(self._delay, options.delay_ms if is_delayed else 0.0)
                rounds.append(await self._round(round_index, is_delayed))
        return summary(options, rounds, self._signer.transaction_bytes)

    def _delay(self, one_way_ms: float) -> None:
        if self._options.relay:
            self._relay.set_delay(one_way_ms)
        else:
            delays.set_delay(self._cluster, one_way_ms)

    async def _round(self, round_index: int, delayed: bool) -> dict[str, Any]:
        options = self._options
        ceiling_before = await asyncio.to_thread(ceiling.measure, options.ceiling_s)
        expected_tps = self._expected_tps or FIRST_GUESS * ceiling_before.tps(self._cluster.size)
        pools = await self._prepare(round_index, expected_tps)
        gc.collect()
        gc.freeze()
        self._progress(f"round {round_index + 1} of {options.rounds}: load")
        window = await self._measure(pools, round_index)
        gc.unfreeze()
        ceiling_after = await asyncio.to_thread(ceiling.measure, options.ceiling_s)
        block_counts = await self._count(window)
        round_figures = figures(options.operations, window, block_counts, ceiling_before, ceiling_after)
        round_figures["delayed"] = delayed
        self._expected_tps = max(expected_tps / 2, round_figures["committed_tps"])
        self._progress(
            f"round {round_index + 1}: {round_figures['committed_tps']:,.0f} tx/s, "
            f"{round_figures['ratio_to_ceiling']:.3f} of the ceiling"
        )
        return round_figures

    async def _prepare(self, round_index: int, expected_tps: float) -> list[tuple[int, list[Request]]]:
        """Sign the transactions for one round. Return each client's target node and its prepared calls."""
        options = self._options
        tip_ms = int((await self._cluster.clients[self._live_nodes[0]].status())["tip_time_ms"])
        self._signer.begin(tip_ms)
        client_count = options.clients
        seconds = options.warm_up + options.seconds
        if options.rate:
            per_client_count = options.rate * seconds / client_count * 1.05
        elif options.pool:
            per_client_count = options.pool / client_count
        else:
            per_client_count = expected_tps * POOL_SPARE * seconds / client_count
        per_client_count = max(options.batch, int(per_client_count / options.batch + 1) * options.batch)
        self._progress(
            f"round {round_index + 1} of {options.rounds}: signing {per_client_count * client_count:,} transactions"
        )
        nodes = [options.submit_to] if options.submit_to is not None else self._live_nodes
        pools = []
        for client_index in range(client_count):
            node = nodes[client_index % len(nodes)]
            pools.append(
                (node, await asyncio.to_thread(self._signer.requests, node, per_client_count, options.batch))
            )
        return pools

    async def _measure(self, pools: list[tuple[int, list[Request]]], round_index: int) -> Window:
        options, tally, stop = self._options, Tally(), asyncio.Event()
        clients = [
            Client(self._session, f"{self._cluster.nodes[node].url()}/rpc", requests, tally)
            for node, requests in pools
        ]
        first_s = time.perf_counter() + 0.1
        if options.rate:
            every_s = options.batch * len(clients) / options.rate
            loops = [
                client.open(stop, every_s, first_s + every_s * client_index / len(clients))
                for client_index, client in enumerate(clients)
            ]
        else:
            loops = [client.closed(stop) for client in clients]
        tasks = [asyncio.create_task(loop) for loop in loops]
        try:
            return await self._watch(clients, tally, round_index, stop, tasks)
        finally:  # cancel the clients even on Ctrl-C, because the session closes next
            for task in tasks:
                task.cancel()
            for task_outcome in await asyncio.gather(*tasks, return_exceptions=True):
                if isinstance(task_outcome, Exception):
                    self._progress(f"a client ended early: {task_outcome!r}")

    async def _watch(
        self,
        clients: list[Client],
        tally: Tally,
        round_index: int,
        stop: asyncio.Event,
        tasks: list[asyncio.Task[None]],
    ) -> Window:
        """Run the warm-up and the measured window. Then set `stop`, and wait for the outstanding responses."""
        options = self._options
        await asyncio.sleep(options.warm_up)
        start_sample, start_height = await self._take_sample()
        killed_s, victim = None, None
        samples: list[tuple[float, int]] = []
        while (elapsed_s := time.perf_counter() - start_sample.at_s) < options.seconds:
            if options.kill != "none" and killed_s is None and elapsed_s > options.seconds / 2:
                killed_s, victim = await self._kill_midway()
            await asyncio.sleep(min(SAMPLE_S, max(0.0, options.seconds - elapsed_s)))
            samples.append(
                (time.perf_counter() - start_sample.at_s, sum(call.committed for call in tally.answers))
            )
            if all(client.exhausted for client in clients):
                self._progress("the prepared transactions ran out: give more with --pool")
                break
        end_sample, end_height = await self._take_sample()
        stop.set()
        await asyncio.wait(tasks, timeout=DRAIN_S)
        if victim is not None and round_index + 1 < options.rounds:
            await self._cluster.restart(victim)
            self._live_nodes = sorted([*self._live_nodes, victim])
        return Window(start_sample, end_sample, (start_height, end_height), tally, samples, killed_s)

    async def _take_sample(self) -> tuple[probe.ClusterSample, int]:
        heights = await asyncio.gather(*(self._cluster.height(node) for node in self._live_nodes))
        return await probe.sample_cluster(self._cluster, self._session, self._live_nodes), min(heights)

    async def _kill_midway(self) -> tuple[float, int]:
        """Kill the primary or another node, as the options say. Return the monotonic time in seconds and the node."""
        status = await self._cluster.clients[self._live_nodes[0]].status()
        statuses = [await self._cluster.clients[node].status() for node in self._live_nodes]
        primary = next(
            node
            for node, node_status in zip(self._live_nodes, statuses, strict=True)
            if node_status["node_id"] == status["primary"]
        )
        victim = (
            primary
            if self._options.kill == "primary"
            else next(node for node in self._live_nodes if node != primary)
        )
        killed_s = time.perf_counter()
        await self._kill(victim)
        return killed_s, victim

    async def _kill(self, node_index: int) -> None:
        self._live_nodes.remove(node_index)
        await self._cluster.kill(node_index)

    async def _count(self, window: Window) -> list[int]:
        """Return the transaction count of each block in the window, and check that all nodes have the same blocks."""
        start_height, end_height = window.heights
        await self._cluster.wait_height(end_height, self._live_nodes)
        counts = []
        for height in range(start_height + 1, end_height + 1):
            block = await self._cluster.clients[self._live_nodes[0]].block(height)
            counts.append(len(block.transactions))
        hashes = {
            (await self._cluster.clients[node].block(end_height)).block.hash for node in self._live_nodes
        }
        if len(hashes) != 1:
            raise RuntimeError(f"nodes have different blocks at height {end_height}")
        return counts


def figures(
    operations_per_transaction: int,
    window: Window,
    counts_per_block: list[int],
    ceiling_before: ceiling.Ceiling,
    ceiling_after: ceiling.Ceiling,
) -> dict[str, Any]:
    """Compute one round's figures from the transaction counts of its blocks.

    Times are in milliseconds and CPU time is in microseconds per transaction, unless a name says otherwise. The
    ceiling counts only the nodes that are alive at the end of the window.
    """
    start_sample, end_sample = window.start_sample, window.end_sample
    node_count = len(end_sample.cpu_s)
    seconds = end_sample.at_s - start_sample.at_s
    committed_count = sum(counts_per_block)
    ceiling_tps = (ceiling_before.tps(node_count) + ceiling_after.tps(node_count)) / 2
    answered_calls = [
        call for call in window.tally.answers if start_sample.at_s <= call.done_s <= end_sample.at_s
    ]
    latencies = sorted(
        (call.done_s - call.due_s) * 1e3 for call in answered_calls for _ in range(call.committed)
    )
    us_per_tx_factor = 1e6 / committed_count if committed_count else 0.0
    verify_us = (ceiling_before.verify_cpu_us + ceiling_after.verify_cpu_us) / 2
    cpu_us_by_node = {
        node: (end_sample.cpu_s[node] - start_sample.cpu_s.get(node, 0.0)) * us_per_tx_factor
        for node in end_sample.cpu_s
    }
    lag_histogram = end_sample.histogram(start_sample, "consilium_event_loop_lag_seconds")
    fsync_histogram = end_sample.histogram(start_sample, "consilium_fsync_seconds", 'store="chain"')
    execute_histogram = end_sample.histogram(start_sample, "consilium_block_execute_seconds")
    wire_bytes = {
        f"{lane}_{direction}": sum(
            end_sample.increase(
                start_sample, f'consilium_peer_bytes_total{{direction="{direction}",lane="{lane}"}}'
            ).values()
        )
        for lane in ("votes", "bulk")
        for direction in ("in", "out")
    }
    round_figures: dict[str, Any] = {
        "seconds": seconds,
        "committed_tps": committed_count / seconds,
        "answered_tps": sum(call.committed + call.refused for call in answered_calls) / seconds,
        "committed_ops": committed_count * operations_per_transaction / seconds,
        "latency_ms": {
            name: percentile(latencies, share) for name, share in (("p50", 0.5), ("p95", 0.95), ("p99", 0.99))
        },
        "verify_ceiling_tps": ceiling_tps,
        "verify_ceiling_before_after": [ceiling_before.tps(node_count), ceiling_after.tps(node_count)],
        "ratio_to_ceiling": committed_count / seconds / ceiling_tps,
        "ratio_by_cpu": by_cpu(
            node_count * verify_us,
            [*cpu_us_by_node.values(), (end_sample.own_cpu_s - start_sample.own_cpu_s) * us_per_tx_factor],
        ),
        "verify_cpu_us": verify_us,
        "cpu_us_per_transaction": {
            "nodes": {f"node-{node}": value for node, value in cpu_us_by_node.items()},
            "node_mean": statistics.fmean(cpu_us_by_node.values()) if cpu_us_by_node else None,
            "load_generator": (end_sample.own_cpu_s - start_sample.own_cpu_s) * us_per_tx_factor,
        },
        "checks_per_transaction": {
            group: (spent_s - start_sample.thread_cpu_s.get(group, 0.0))
            * us_per_tx_factor
            / node_count
            / verify_us
            for group, spent_s in sorted(end_sample.thread_cpu_s.items())
        },
        "rss_mib": {f"node-{node}": value / 2**20 for node, value in end_sample.rss_bytes.items()},
        "private_mib": {f"node-{node}": value / 2**20 for node, value in end_sample.private_bytes.items()},
        "event_loop_lag_ms_p99": to_ms(probe.quantile(lag_histogram, 0.99)),
        "chain_write_ms": {
            "p50": to_ms(probe.quantile(fsync_histogram, 0.5)),
            "p99": to_ms(probe.quantile(fsync_histogram, 0.99)),
        },
        "execute_ms": {
            "p50": to_ms(probe.quantile(execute_histogram, 0.5)),
            "p99": to_ms(probe.quantile(execute_histogram, 0.99)),
        },
        "views_demanded": max(end_sample.increase(start_sample, "consilium_view_changes_total").values()),
        "blocks_per_s": len(counts_per_block) / seconds,
        "transactions_per_block": committed_count / len(counts_per_block) if counts_per_block else 0.0,
        "wire_bytes_per_transaction": {
            name: value / committed_count if committed_count else 0.0 for name, value in wire_bytes.items()
        },
        "refused": dict(sorted(window.tally.codes.items())),
        "failed": window.tally.failed,
        "calls_lost": window.tally.lost,
        "sampled": window.samples,
    }
    if window.killed_s is not None:
        round_figures |= failover(window)
    return round_figures


def by_cpu(checks_us: float, spent_us: list[float]) -> float | None:
    """Return the fraction of a transaction's CPU time that signature verification needs.

    On an otherwise idle machine, this equals the ratio of the measured throughput to the theoretical maximum. Other
    load hardly affects it.
    """
    return checks_us / sum(spent_us) if sum(spent_us) else None


def failover(window: Window) -> dict[str, Any]:
    """Return the time from the kill to the next response, and to the first commit of a call that was sent after it."""
    killed_s = window.killed_s or 0.0
    later_responses_s = [call.done_s for call in window.tally.answers if call.done_s > killed_s]
    # Calls that were in flight at the kill are ignored. Only calls sent after the kill count.
    new_commits_s = [call.done_s for call in window.tally.answers if call.due_s > killed_s and call.committed]
    return {
        "next_answer_ms": (min(later_responses_s) - killed_s) * 1e3 if later_responses_s else None,
        "next_commit_ms": (min(new_commits_s) - killed_s) * 1e3 if new_commits_s else None,
    }


def percentile(sorted_values: list[float], fraction: float) -> float | None:
    """Return a quantile of sorted values (nearest rank, rounded up), or None if there are no values."""
    return (
        sorted_values[min(len(sorted_values) - 1, int(fraction * len(sorted_values)))]
        if sorted_values
        else None
    )


def to_ms(seconds: float | None) -> float | None:
    """Convert seconds to milliseconds."""
    return None if seconds is None else seconds * 1e3


def summary(
    options: argparse.Namespace, rounds: list[dict[str, Any]], transaction_bytes: int
) -> dict[str, Any]:
    """Return the results of all rounds with the median of every figure."""
    results: dict[str, Any] = {
        "options": option_values(options),
        "transaction_bytes": transaction_bytes,
        "rounds": rounds,
        "median": median(rounds),
    }
    if options.delay_ms:
        undelayed_median = median([round_figures for round_figures in rounds if not round_figures["delayed"]])
        delayed_median = median([round_figures for round_figures in rounds if round_figures["delayed"]])
        results["median_without_delay"], results["median_with_delay"] = undelayed_median, delayed_median
        if delayed_median and undelayed_median:
            results["delayed_to_plain"] = (
                delayed_median["ratio_to_ceiling"] / undelayed_median["ratio_to_ceiling"]
            )
    return results


def median(rounds: list[dict[str, Any]]) -> dict[str, Any]:
    """Return the median of each figure of the first round, over all rounds that have that figure."""
    medians: dict[str, Any] = {}
    for name in rounds[0] if rounds else {}:
        values = [round_figures[name] for round_figures in rounds if round_figures.get(name) is not None]
        if values and all(isinstance(value, dict) for value in values):
            medians[name] = median(values)
        elif values and all(
            isinstance(value, int | float) and not isinstance(value, bool) for value in values
        ):
            medians[name] = statistics.median(values)
    return medians


def _override(options: argparse.Namespace, overrides: Mapping[str, float]) -> argparse.Namespace:
    return argparse.Namespace(**{**vars(options), **overrides})


def fresh_keys(options: argparse.Namespace) -> list[list[SigningKey]]:
    """Return, for each node, enough keys to give every transaction of a round its own key.

    Return an empty list if the option `fresh_keys` is off.
    """
    if not options.fresh_keys:
        return []
    keys_per_node = -(-options.clients // options.nodes) * (options.pool // options.clients + options.batch)
    return [[_key(node, number) for number in range(keys_per_node)] for node in range(options.nodes)]


@cache
def _key(node_index: int, key_number: int) -> SigningKey:
    """Return a random signing key. It is cached, so every cluster in this process gets the same key."""
    return SigningKey(os.urandom(32))


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    settings = (
        {"consensus": {"view_timeout_ms": options.view_timeout_ms}} if options.view_timeout_ms else None
    )
    relay = Relay()

    def prepare(cluster: LocalCluster) -> None:
        if options.relay:
            relay.prepare(cluster)
        for load in options.loads:
            if keys := fresh_keys(_override(options, load)):
                grown.authorise_keys(cluster, keys)

    try:
        async with LocalCluster(options.nodes, settings=settings, prepare=prepare) as cluster:
            return await Bench(cluster, options, progress, relay).run()
    finally:
        await asyncio.to_thread(relay.close)


async def one_round(progress: Progress, **overrides: float) -> dict[str, Any]:
    """Run one round on a new cluster with these options, and return its figures. Raises like `run_loads`."""
    return (await run_loads(progress, [{}], **overrides))[0]


async def run_loads(
    progress: Progress, loads: Sequence[Mapping[str, float]], **overrides: float
) -> list[dict[str, Any]]:
    """Run one round for each load on a new cluster, and return their figures. Each load overrides some options.

    Raises RuntimeError if nothing was committed, or if the ledger rejected transactions, because rejections are
    cheaper.
    """
    parser = argparse.ArgumentParser()
    add_options(parser)
    parser.set_defaults(rounds=len(loads), loads=loads, **overrides)
    measured_rounds: list[dict[str, Any]] = (await run(parser.parse_args([]), progress))["rounds"]
    for round_figures in measured_rounds:
        if (
            round_figures["failed"]
            or not round_figures["committed_tps"]
            or round_figures["latency_ms"]["p50"] is None
        ):
            raise RuntimeError(
                f"{round_figures['committed_tps']:.0f} tx/s were committed, and {round_figures['failed']} failed"
            )
    return measured_rounds


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the command's options."""
    add = parser.add_argument
    add("--nodes", type=int, default=4, help="validators (default 4)")
    add("--rounds", type=int, default=5, help="rounds that are measured (default 5)")
    add("--seconds", type=float, default=10.0, help="each round's window (default 10)")
    add("--warm-up", type=float, default=3.0, help="load before each window, in seconds (default 3)")
    add("--clients", type=int, default=32, help="WebSocket clients, over all live nodes (default 32)")
    add("--batch", type=int, default=64, help="transactions in one call (default 64)")
    add("--rate", type=float, default=0.0, help="open loop: transactions per second offered; 0: closed loop")
    add("--operations", type=int, default=1, help="operations in a transaction (default 1)")
    add("--submit-to", type=int, help="submit everything to this node (default: all, in turn)")
    add("--pool", type=int, default=0, help="transactions signed for a round (default: what it should need)")
    add("--dead", type=int, default=0, help="nodes that are killed before the first round")
    add(
        "--kill",
        choices=("none", "node", "primary"),
        default="none",
        help="kill a node in the middle of each round",
    )
    add("--delay-ms", type=float, default=0.0, help="every second round: delay between validators, each way")
    add("--view-timeout-ms", type=int, default=0, help="override the view timeout")
    add("--plot", type=Path, metavar="FILE.png", help="draw throughput and latency (needs matplotlib)")
    # `main` decides whether a delay needs a relay here, and `peers` sets the others.
    parser.set_defaults(relay=False, loads=(), fresh_keys=False, ceiling_s=ceiling.MEASURED_S)
