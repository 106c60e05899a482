"""Sample the nodes' CPU time, memory, block heights and metrics from outside their processes."""

from __future__ import annotations

import asyncio
import re
import time
from collections import defaultdict
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import aiohttp
import psutil  # type: ignore[import-untyped]

from consilium.testkit.local_cluster import LocalCluster

_LINE = re.compile(r"^([a-z_]+)(?:\{([^}]*)\})? ([-+0-9.eEinfNa]+)$", re.MULTILINE)
_PRIVATE = re.compile(r"^RssAnon:\s+(\d+) kB$", re.MULTILINE)
_BOUND = re.compile(r'le="([^"]+)"')
_THREAD_GROUPS = {"durable": "commit", "checking": "signatures", "agreement": "event_loop"}
"""Maps a thread pool's name to its group in the CPU profile. Pools that are not listed do background work on committed
blocks.
"""

Series = dict[str, float]


@dataclass(frozen=True, slots=True)
class Usage:
    """The resource use of a process and its children: CPU seconds, resident bytes and anonymous resident bytes.

    Shared pages count once for each process. The anonymous size is zero if the system does not report it.
    """

    cpu_s: float
    rss_bytes: int
    private_bytes: int


@dataclass(frozen=True, slots=True)
class ClusterSample:
    """A snapshot of every node's resource use and metrics. `own_cpu_s` is this program's CPU time."""

    at_s: float
    cpu_s: Mapping[int, float]
    rss_bytes: Mapping[int, int]
    private_bytes: Mapping[int, int]
    series: Mapping[int, Series]
    own_cpu_s: float
    thread_cpu_s: Mapping[str, float] = field(default_factory=dict)
    """The CPU time of all nodes together, by group of threads."""

    def increase(self, earlier_sample: ClusterSample, metric_name: str) -> dict[int, float]:
        """Return each node's increase in a counter since an earlier sample. Name the counter with its labels, as in
        /metrics.
        """
        return {
            node: node_series.get(metric_name, 0.0)
            - earlier_sample.series.get(node, {}).get(metric_name, 0.0)
            for node, node_series in self.series.items()
        }

    def histogram(
        self, earlier_sample: ClusterSample, metric_name: str, label: str = ""
    ) -> list[tuple[float, float]]:
        """Return a cumulative histogram of all nodes' observations since `earlier_sample`, as (upper bound in seconds,
        count).
        """
        counts_by_bound: dict[float, float] = {}
        for node, node_series in self.series.items():
            for key, value in node_series.items():
                bound_match = _BOUND.search(key)
                if key.startswith(f"{metric_name}_bucket{{") and label in key and bound_match is not None:
                    earlier_count = earlier_sample.series.get(node, {}).get(key, 0.0)
                    counts_by_bound[float(bound_match[1])] = (
                        counts_by_bound.get(float(bound_match[1]), 0.0) + value - earlier_count
                    )
        return sorted(counts_by_bound.items())


async def sample_cluster(
    cluster: LocalCluster, session: aiohttp.ClientSession, nodes: list[int]
) -> ClusterSample:
    """Take a snapshot of these nodes' resource use and metrics."""
    texts = await asyncio.gather(*(_metrics(cluster, session, node) for node in nodes))
    usage_by_node = {node: usage(pid) for node in nodes if (pid := cluster.pid(node)) is not None}
    own_times = psutil.Process().cpu_times()
    series = {node: _parse_metrics(text) for node, text in zip(nodes, texts, strict=True)}
    return ClusterSample(
        time.perf_counter(),
        {node: node_usage.cpu_s for node, node_usage in usage_by_node.items()},
        {node: node_usage.rss_bytes for node, node_usage in usage_by_node.items()},
        {node: node_usage.private_bytes for node, node_usage in usage_by_node.items()},
        series,
        own_times.user + own_times.system,
        thread_cpu_s([pid for node in nodes if (pid := cluster.pid(node)) is not None]),
    )


def process_tree(pid: int) -> list[psutil.Process]:
    """Return a process and its descendants, such as a node's signature verifiers. Raises psutil.NoSuchProcess."""
    process = psutil.Process(pid)
    return [process, *process.children(recursive=True)]


def usage(pid: int) -> Usage:
    """Return the resource use of a process and its descendants. Raises psutil.NoSuchProcess."""
    cpu_s, rss_bytes, private_bytes = 0.0, 0, 0
    for process in process_tree(pid):
        with process.oneshot():
            times = process.cpu_times()
            cpu_s += times.user + times.system
            rss_bytes += process.memory_info().rss
            private_bytes += _private_bytes(process.pid)
    return Usage(cpu_s, rss_bytes, private_bytes)


def tree_cpu_s(pid: int) -> float:
    """Return the CPU seconds of a process and its descendants, including those that have ended."""
    total_s = 0.0
    for process in process_tree(pid):
        with suppress(psutil.NoSuchProcess):
            times = process.cpu_times()
            total_s += times.user + times.system + times.children_user + times.children_system
    return total_s


def thread_cpu_s(pids: Iterable[int]) -> dict[str, float]:
    """Return the CPU seconds of these nodes by group of threads, or nothing if the system does not name threads.

    LevelDB's compaction thread has the name of the thread that started it, which is usually the commit thread.
    """
    cpu_s_by_group: defaultdict[str, float] = defaultdict(float)
    for pid in pids:
        for process in process_tree(pid):
            for thread in process.threads():
                with suppress(OSError):
                    name = Path(f"/proc/{process.pid}/task/{thread.id}/comm").read_text(encoding="utf-8")
                    group = (
                        "event_loop" if thread.id == pid else _THREAD_GROUPS.get(name.strip(), "background")
                    )
                    cpu_s_by_group[group if process.pid == pid else "signatures"] += (
                        thread.user_time + thread.system_time
                    )
    return dict(cpu_s_by_group)


def cpu_s(cluster: LocalCluster, nodes: Iterable[int]) -> float:
    """Return the total CPU seconds that the nodes have used. Raises RuntimeError if one of them is not running."""
    total_s = 0.0
    for node in nodes:
        pid = cluster.pid(node)
        if pid is None:
            raise RuntimeError(f"node {node} is not running")
        total_s += usage(pid).cpu_s
    return total_s


def _private_bytes(pid: int) -> int:
    try:
        status = Path(f"/proc/{pid}/status").read_text(encoding="ascii", errors="replace")
    except OSError:
        return 0
    match = _PRIVATE.search(status)
    return int(match[1]) * 1024 if match else 0


async def _metrics(cluster: LocalCluster, session: aiohttp.ClientSession, node_index: int) -> str:
    async with session.get(f"{cluster.nodes[node_index].url()}/metrics") as response:
        return await response.text()


def _parse_metrics(text: str) -> Series:
    return {
        name if not labels else f"{name}{{{labels}}}": float(value)
        for name, labels, value in _LINE.findall(text)
    }


def quantile(histogram: list[tuple[float, float]], fraction: float) -> float | None:
    """Return a quantile of a cumulative histogram, interpolated within its bucket, or None if the histogram is
    empty.
    """
    total = histogram[-1][1] if histogram else 0.0
    if total <= 0:
        return None
    target_rank = fraction * total
    lower_bound, count_below = 0.0, 0.0
    for bound, cumulative_count in histogram:
        if cumulative_count >= target_rank:
            if bound == float("inf"):
                return lower_bound
            return lower_bound + (bound - lower_bound) * (target_rank - count_below) / (
                cumulative_count - count_below if cumulative_count > count_below else 1.0
            )
        lower_bound, count_below = bound, cumulative_count
    return lower_bound
