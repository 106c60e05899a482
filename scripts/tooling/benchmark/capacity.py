"""`scripts/bench capacity`: measure how many HL7 v2 results a second one member sustains, and what limits it.

The members are those of `scripts/bench feed`. A rate counts until the ledger has every result, so a queue that only
grows does not raise it.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import psutil  # type: ignore[import-untyped]

from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.runtime.net.ports import LOOPBACK, reserve_port
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.benchmark import postgresql, probe
from scripts.tooling.benchmark.feed_program import CONNECTIONS, GATEWAY_SETTINGS, Feed, Meter, members
from scripts.tooling.benchmark.gateways import wait_until_drained
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import Progress, median
from tests.cluster.ordinary_care_fixtures import HOSPITAL, strict_gateway

GATEWAY_COUNTS: Final = {"sqlite": 1, "postgresql": 2}
SHARED_GROUPS: Final = ("other_nodes", "database")
"""The groups that have several processes, and therefore are not limited to one core."""


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add this benchmark's options."""
    add = parser.add_argument
    add("--rounds", type=int, default=3, help="rounds on each database (default 3)")
    add("--patients", type=int, default=300, help="patients, who each get one result in a load (default 300)")
    add(
        "--databases",
        nargs="+",
        choices=list(GATEWAY_COUNTS),
        default=list(GATEWAY_COUNTS),
        help="default: both",
    )


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures. CPU times are in milliseconds for one message."""
    rounds: list[dict[str, Any]] = [{} for _ in range(options.rounds)]
    for database in options.databases:
        async with _member(database) as member:
            progress(f"{database}: admitting {options.patients} patients")
            feed = member.feeds[0]
            patients = [feed.new_patient() for _ in range(options.patients)]
            await member.measure([partial(feed.admission, patient) for patient in patients], CONNECTIONS)
            results = [partial(feed.result, patient) for patient in patients]
            for figures, connection_count in itertools.product(rounds, (1, CONNECTIONS)):
                name = f"{database}_{connection_count}"
                figures[name] = await member.measure(results, connection_count)
                progress(_summary(name, figures[name]))
    medians = median(rounds)
    summary = "\n".join(_summary(name, figures) for name, figures in medians.items())
    return {"options": option_values(options), "rounds": rounds, "median": medians, "summary": summary}


def _summary(name: str, figures: dict[str, Any]) -> str:
    cpu_ms = {
        process: cost_ms for process, cost_ms in figures["cpu_ms"].items() if process not in SHARED_GROUPS
    }
    busiest = max(cpu_ms, key=cpu_ms.__getitem__)
    return (
        f"{name}: {figures['sustained_per_s']:.1f} messages a second on {figures['cores']:.1f} cores. "
        f"The busiest process is the {busiest}, which could take {1e3 / cpu_ms[busiest]:.0f} on a core of its own."
    )


@dataclass(frozen=True)
class _Member:
    """The hospital, with one feed for each of its gateways."""

    cluster: LocalCluster
    meter: Meter
    feeds: Sequence[Feed]
    gateway_pids: Sequence[int]
    database: postgresql.RunningDatabase | None

    async def measure(self, messages: Sequence[Callable[[], bytes]], connection_count: int) -> dict[str, Any]:
        """Send the messages as fast as they are acknowledged. The connections go to the gateways in turn."""
        await self.meter.settle()
        if self.database:
            await self.database.analyse()
        before_s, started_s = self._cpu_s(), time.monotonic()
        feeds = itertools.cycle(self.feeds)
        await asyncio.gather(
            *(next(feeds).send(messages[index::connection_count]) for index in range(connection_count))
        )
        acknowledged_s = time.monotonic()
        await wait_until_drained(self.cluster.nodes[HOSPITAL])
        duration_s, used_s = time.monotonic() - started_s, self._cpu_s() - before_s
        return {
            "acknowledged_per_s": len(messages) / (acknowledged_s - started_s),
            "sustained_per_s": len(messages) / duration_s,
            "cores": sum(used_s.values()) / duration_s,
            "cpu_ms": {process: cpu_s * 1e3 / len(messages) for process, cpu_s in used_s.items()},
        }

    def _cpu_s(self) -> Counter[str]:
        nodes_s = [
            probe.tree_cpu_s(pid) for node in self.cluster.nodes if (pid := self.cluster.pid(node.index))
        ]
        cpu_s = {"node": nodes_s.pop(HOSPITAL), "other_nodes": sum(nodes_s)}
        for number, pid in enumerate(self.gateway_pids, 1):
            cpu_s[f"listener_{number}"] = listener_s = sum(psutil.Process(pid).cpu_times()[:2])
            cpu_s[f"recorder_{number}"] = probe.tree_cpu_s(pid) - listener_s
        return Counter(cpu_s | ({"database": self.database.cpu_s()} if self.database else {}))


@asynccontextmanager
async def _member(database_name: str) -> AsyncIterator[_Member]:
    async with AsyncExitStack() as stack:
        database = (
            await stack.enter_async_context(postgresql.running()) if database_name == "postgresql" else None
        )

        def configure(cluster: LocalCluster) -> None:
            if database:
                change_config(cluster.nodes[HOSPITAL].path / CONFIG_FILE, {"database.url": database.url}, {})

        cluster, meter = await stack.enter_async_context(members(prepare=configure))
        feeds, pids, public_url = [], [], ""
        for _ in range(GATEWAY_COUNTS[database_name]):
            mllp_port, port = (stack.enter_context(reserve_port(LOOPBACK, 0)) for _ in range(2))
            public_url = public_url or f"http://localhost:{port}/fhir"
            addresses = {"mllp_port": str(mllp_port), "port": str(port), "host": LOOPBACK, "url": public_url}
            gateway = await stack.enter_async_context(
                strict_gateway(cluster, HOSPITAL, **addresses, **GATEWAY_SETTINGS)
            )
            feeds.append(Feed(mllp_port))
            pids.append(gateway.endpoint.process.pid)
        yield _Member(cluster, meter, feeds, pids, database)
