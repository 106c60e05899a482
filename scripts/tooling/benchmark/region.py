"""`scripts/bench region`: compare a hospital's daily work in a region of 50,000 patients and in one of 500.

A cost is the CPU time of the hospital's node and gateway. `region_network` and `region_ledger` describe the shortcuts
that fill a region in minutes.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import secrets
import statistics
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

from consilium.appkit.demo_network import DemoSite
from consilium.cli.demo import doctor
from consilium.cli.demo.roles.institutions import Institution
from consilium.database import layout
from consilium.node.stores.disk import CHAIN_FOLDER, VAULT_FOLDER
from consilium.node.stores.housekeeping import folder_bytes
from consilium.runtime.garbage_collection import tune_garbage_collector
from consilium.testkit.cluster.folder import stop_cluster
from scripts.tooling.benchmark import gateways, probe, region_network
from scripts.tooling.benchmark.fhir_load import new_patient, observation
from scripts.tooling.benchmark.growth import take_backup
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import Progress

FACTOR: Final = 100
RATIO_MAX: Final = 3
FULL_BACKUP: Final = "backup.full"
"""The only row to which RATIO_MAX does not apply, because a first backup must copy everything."""
ROUNDS: Final = 3
IDLE_MS_MAX: Final = 150
"""The CPU time in one second below which the hospital counts as idle."""
PAGES: Final = {
    "search.name": "doctor GET /fhir/Patient?family=Alvarez&birthdate=1968-04-12",
    "search.number": "doctor GET /fhir/Patient?identifier={identifier}",
    "search.results": "doctor GET /fhir/Observation?patient={patient}",
    "worklist.alerts": "doctor GET /apps/devices/alerts",
    "worklist.appointments": "doctor GET /apps/visit/appointments",
    "worklist.care_plans": "doctor GET /cds-services/care-plans/worklist",
    "worklist.claims": "doctor GET /apps/claims/desk/claims",
    "worklist.claim_reviews": "claims-reviewer GET /apps/claims/desk/claims?view=undecided",
    "worklist.deliveries": "pharmacist GET /apps/supply/deliveries",
    "worklist.devices": "doctor GET /apps/devices/devices",
    "worklist.emergencies": "doctor GET /apps/audit/emergencies",
    "worklist.imports": "doctor GET /staff/review",
    "worklist.inbox": "doctor GET /staff/inbox",
    "worklist.messages": "doctor GET /apps/messages/threads",
    "worklist.payments": "doctor GET /apps/claims/desk/payments",
    "worklist.pharmacy": "pharmacist POST /apps/prescription/worklist",
    "worklist.referrals": "doctor GET /staff/referrals?role=sender",
    "worklist.trials": "doctor GET /apps/trials/participants",
    "worklist.vaccinations": "doctor GET /apps/vaccination/doses",
    "audit.week": "doctor GET /apps/audit/accesses",
    "audit.patient": "doctor GET /apps/audit/accesses?patient={patient}",
}
"""The caller's role in the demo, the method and the path of each page."""
MEASUREMENTS: Final = ("pages", "charts", "backups", "restart")

Costs = AsyncIterator[tuple[str, float]]
"""The name of each row, and its CPU time in milliseconds."""


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add this benchmark's options."""
    add = parser.add_argument
    add("--patients", type=int, default=50_000, help="patients in the large region (default 50,000)")
    add("--folder", type=Path, help="keep both regions in this folder, and reuse those that it has")
    add("--only", nargs="+", choices=MEASUREMENTS, help="the measurements to run (default: all)")
    add("--repeats", type=int, default=5, help="requests in each of a row's three rounds (default 5)")


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    tune_garbage_collector()
    with tempfile.TemporaryDirectory(prefix="consilium-region-") as temporary_folder:
        (small_ms, small_mib), (large_ms, large_mib) = [
            await measure(Path(options.folder or temporary_folder, str(count)), count, options, progress)
            for count in (max(1, options.patients // FACTOR), options.patients)
        ]
    ratios = {name: large_ms[name] / cost_ms for name, cost_ms in small_ms.items() if cost_ms}
    rows = {
        name: {"small_ms": small_ms[name], "large_ms": large_ms[name], "ratio": ratios.get(name)}
        for name in small_ms
    }
    misses = ", ".join(name for name, ratio in ratios.items() if ratio > RATIO_MAX and name != FULL_BACKUP)
    return {
        "options": option_values(options),
        "median": {**rows, "small_mib": small_mib, "large_mib": large_mib},
        "summary": f"These cost more than {RATIO_MAX} times as much: {misses or 'none'}.",
    }


async def measure(
    folder: Path, patient_count: int, options: argparse.Namespace, progress: Progress
) -> tuple[dict[str, float], dict[str, float]]:
    """Return one region's costs in milliseconds, and the hospital's use of disk and memory in MiB."""
    people = await region_network.prepare(folder, patient_count, progress)
    costs_ms: dict[str, float] = {}
    sizes_mib: dict[str, float] = {}
    async with region_network.running(folder) as hospitals:
        region = _Region(folder, hospitals, people, options.repeats)
        costs_ms["restart.warm_caches"] = await region.warm_up()
        for measurement in (name for name in MEASUREMENTS if name in (options.only or MEASUREMENTS)):
            async for name, cost_ms in getattr(region, measurement)():
                progress(f"{patient_count:,} patients, {name}: {cost_ms:,.1f} ms")
                costs_ms[name] = cost_ms
            sizes_mib = {
                name: max(size / 2**20, sizes_mib.get(name, 0)) for name, size in region.sizes_bytes().items()
            }
    return costs_ms, sizes_mib


class _Region:
    """A running region. It has one method for each of MEASUREMENTS."""

    def __init__(
        self, folder: Path, hospitals: Sequence[Institution], people: region_network.People, repeats: int
    ) -> None:
        self._folder, self._hospitals, self._people, self._repeats = folder, hospitals, people, repeats
        self._hospital = hospitals[DemoSite.HOSPITAL]

    async def warm_up(self) -> float:
        """Start the gateway, wait until the nodes have filled their caches, and return the node's CPU milliseconds."""
        await self._hospital.start_gateway()
        await region_network.wait_until_warm(self._hospitals)
        node_ms = probe.tree_cpu_s(_pids(self._hospital)["node"]) * 1e3
        # The gateway's jobs first work through the generated history, which would count towards every request.
        second = partial(_cpu_ms, [self._hospital], partial(asyncio.sleep, 1), self._repeats)
        if await region_network.WARMING.poll(second, lambda cost_ms: cost_ms < IDLE_MS_MAX) >= IDLE_MS_MAX:
            raise RuntimeError("the hospital's background work does not end")
        return node_ms

    async def pages(self) -> Costs:
        """Measure an idle second, and then each page after one request that loads its code and fills its caches."""
        yield (
            "idle_second",
            statistics.median(
                [
                    await _cpu_ms([self._hospital], partial(asyncio.sleep, 1), self._repeats)
                    for _ in range(ROUNDS)
                ]
            ),
        )
        for name, page in PAGES.items():
            role, method, path = page.format(
                patient=self._people.patient, identifier=self._people.identifier
            ).split()
            site, person = self._people.staff[role]
            hospital = self._hospitals[site]
            await hospital.start_gateway()
            request = partial(
                hospital.client(person).request, method, path, None if method == "GET" else {}, reason="Visit"
            )
            response = await request()
            if name.startswith("search.") and not response.get("entry"):
                raise RuntimeError(f"{path} found nothing")
            if name.startswith("audit.") and (response["gaps"] or not response["accesses"]):
                raise RuntimeError(f"{path} is empty or has gaps: {response['gaps']}")
            yield (
                name,
                statistics.median([await _cpu_ms([hospital], request, self._repeats) for _ in range(ROUNDS)]),
            )

    async def charts(self) -> Costs:
        """Measure a write, and the first opening of another hospital's chart. The opening includes all hospitals."""
        openings_ms = [
            await _cpu_ms(self._hospitals, partial(self._open, visitor)) for visitor in self._people.visitors
        ]
        yield "opening", statistics.median(openings_ms[1:])
        yield (
            "write",
            statistics.median(
                [await _cpu_ms([self._hospital], self._write, self._repeats) for _ in range(ROUNDS)]
            ),
        )

    async def backups(self) -> Costs:
        """Measure the first backup after a start, which reads everything, and later ones that each follow a change."""
        node = self._hospital.node
        await region_network.stop_gateways(
            [hospital.node for hospital in self._hospitals if hospital.node != node]
        )
        backup = partial(take_backup, node.url(), node.token())
        yield FULL_BACKUP, await _cpu_ms([self._hospital], backup)
        for name, change in (
            ("backup.after_write", self._write),
            ("backup.after_new_patient", self._register),
        ):
            costs_ms = []
            for _ in range(ROUNDS):
                await change()
                costs_ms.append(await _cpu_ms([self._hospital], backup))
            yield name, statistics.median(costs_ms)

    async def restart(self) -> Costs:
        """Measure the ordinary node until it is healthy, and the gateway until it listens."""
        node = self._hospital.node
        await region_network.stop_gateways([node])
        await stop_cluster(self._folder, only=[node.index])
        yield "restart.node", probe.tree_cpu_s(await region_network.start_node(node)) * 1e3
        await asyncio.to_thread(doctor.open_endpoint, node)
        yield "restart.gateway", probe.tree_cpu_s(_pids(self._hospital)["gateway"]) * 1e3

    def sizes_bytes(self) -> dict[str, int]:
        """Return the size of each of the hospital's stores, and the private memory of each of its processes."""
        config = self._hospital.node.config()
        folders = {
            "chain": config.data_dir / CHAIN_FOLDER,
            "vault": config.data_dir / VAULT_FOLDER,
            "database": config.folder / layout.FOLDER,
            "backups": self._folder / "backups",
            "data": config.data_dir,
        }
        return {
            name: sum(folder_bytes(Path(subfolder)) for subfolder, _, _ in os.walk(folder))
            for name, folder in folders.items()
        } | {f"{name}_memory": probe.usage(pid).private_bytes for name, pid in _pids(self._hospital).items()}

    async def _open(self, patient: str) -> None:
        client = self._hospital.client(doctor.NAME)
        chart = await client.request(
            "GET", f"/fhir/Patient/{patient}/$everything?_count=1000", reason="Visit"
        )
        if (
            len(chart["entry"]) < region_network.VISITOR_RECORDS // 2
        ):  # The consent excludes sensitive records.
            raise RuntimeError(f"only {len(chart['entry'])} records of a chart were opened")

    async def _register(self) -> None:
        await self._hospital.client(doctor.NAME).request("POST", "/fhir/Patient", new_patient())
        await gateways.wait_until_drained(self._hospital.node)

    async def _write(self) -> None:
        resource = observation(self._people.patient, secrets.randbelow(500_000))
        await self._hospital.client(doctor.NAME).request(
            "POST", "/fhir/Observation", resource, reason="Visit"
        )
        await gateways.wait_until_drained(self._hospital.node)


def _pids(hospital: Institution) -> dict[str, int]:
    processes = {"node": hospital.node.running(), "gateway": doctor.endpoint(hospital.node.path)}
    return {name: process.pid for name, process in processes.items() if process is not None}


async def _cpu_ms(
    hospitals: Sequence[Institution], request: Callable[[], Awaitable[object]], count: int = 1
) -> float:
    """Repeat a request, and return the mean CPU time that these hospitals' processes spent on it."""
    pids = [pid for hospital in hospitals for pid in _pids(hospital).values()]
    before_s = sum(map(probe.tree_cpu_s, pids))
    for _ in range(count):
        await request()
    return (sum(map(probe.tree_cpu_s, pids)) - before_s) * 1e3 / count
