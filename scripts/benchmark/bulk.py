"""`scripts/bench bulk`: load many generated patients into four validators with `consilium records import`.

The time runs from the start of the command until it ends. The rate of each tenth comes from the block times of the
records, so the first tenth does not include the validation that precedes it. Afterwards the benchmark waits until the
custodians have their copies, checks that every bundle is complete on the ledger, and opens a sample of the records at
another institution.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import resource
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, NamedTuple

import aiohttp
import msgspec
import psutil  # type: ignore[import-untyped]

from consilium.client.operations.charts import charts
from consilium.client.operations.consent import consent
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.records import records
from consilium.database import open_database
from consilium.database.managed_wallets import ManagedWallets
from consilium.runtime.clock import wall_ms
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.patients import generate_bundle
from scripts.benchmark import ceiling, waits
from scripts.benchmark.probe import glance, usage
from scripts.benchmark.report import given

NODES: Final = [0, 1, 2, 3]
TARGET_PER_S: Final = 1_000
SAMPLE_EVERY_S: Final = 2.0
OPENED_PATIENTS: Final = 3
REPLICATED: Final = Retry(first_s=0.2, max_s=1.0, within_s=1_800.0)
MIB: Final = 1024**2


class _Imported(msgspec.Struct):
    """The part of a patient's result that the checks need."""

    file: str
    bundle: str = ""
    patient: str = ""
    records: list[str] = []
    known: int = 0


class _Memory(NamedTuple):
    """The private memory of the command's processes and of the nodes at one time, in bytes."""

    at_ms: int
    importer: int
    nodes: int


def options(parser: argparse.ArgumentParser) -> None:
    """Add the command's options."""
    add = parser.add_argument
    add("--patients", type=int, default=10_000, help="patients to load (default 10,000)")
    add("--resources", type=int, default=100, help="resources for each patient, at least 4 (default 100)")
    add("--ndjson", action="store_true", help="load a Bulk Data export instead of a bundle for each patient")
    add("--folder", type=Path, help="a folder with room for 15 kB per resource (default: TMPDIR)")


async def run(chosen: argparse.Namespace, progress: Callable[[str], None]) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    with TemporaryDirectory(prefix="consilium-bulk-", dir=chosen.folder) as made:
        folder = Path(made)
        progress(f"generating {chosen.patients} patients")
        await asyncio.to_thread(_generate, folder / "export", chosen)
        async with LocalCluster(len(NODES), folder / "cluster") as cluster, aiohttp.ClientSession() as http:
            return {"options": given(chosen), **await _measure(cluster, http, folder, chosen, progress)}


async def _measure(
    cluster: LocalCluster,
    http: aiohttp.ClientSession,
    folder: Path,
    chosen: argparse.Namespace,
    progress: Callable[[str], None],
) -> dict[str, Any]:
    total = chosen.patients * chosen.resources
    before, cpu_before_s, begun_ms = await glance(cluster, http, NODES), _children_cpu_s(), wall_ms()
    with ceiling.SpeedProbe() as machine:
        memory = await _import(cluster, folder)
    took_s, importer_cpu_s = (wall_ms() - begun_ms) / 1e3, _children_cpu_s() - cpu_before_s
    progress("waiting for the custodians' copies")
    await _replicated(cluster, http, total)
    replicated_s, after = (wall_ms() - begun_ms) / 1e3, await glance(cluster, http, NODES)
    progress("checking the ledger")
    imported = msgspec.json.decode((folder / "result.json").read_bytes(), type=list[_Imported])
    imported = [one for one in imported if one.bundle]
    times_ms = await _anchored_ms(
        cluster.session(waits.READER), cluster.institution(waits.HOME).identity, imported
    )
    if sum(len(one.records) for one in imported) != total or len(imported) != chosen.patients:
        raise RuntimeError(f"the command did not import {total} resources of {chosen.patients} patients")
    for one in imported[:: max(len(imported) // OPENED_PATIENTS, 1)]:
        await _open(cluster, one)
    return {
        "seconds": took_s,
        "resources_per_s": total / took_s,
        "target_per_s": TARGET_PER_S * ceiling.REFERENCE_US / machine.verify_cpu_us,
        "verify_cpu_us": machine.verify_cpu_us,
        "first_record_s": (times_ms[0] - begun_ms) / 1e3,
        "replicated_s": replicated_s,
        "importer_cpu_us_per_resource": importer_cpu_s / total * 1e6,
        "node_cpu_us_per_resource": [(after.cpu_s[one] - before.cpu_s[one]) / total * 1e6 for one in NODES],
        "blocks": after.grown(before, "consilium_height")[waits.HOME],
        "importer_peak_mib": max(one.importer for one in memory) / MIB,
        **tenths(times_ms, chosen.resources, memory),
    }


def tenths(times_ms: Sequence[int], resources: int, memory: Sequence[_Memory]) -> dict[str, list[int]]:
    """Return the rate and the peak memory of each tenth, given the sorted times at which patients were recorded."""
    edges = [round(tenth * (len(times_ms) - 1) / 10) for tenth in range(11)]
    found: dict[str, list[int]] = {"tenths_per_s": [], "tenths_importer_mib": [], "tenths_nodes_mib": []}
    for first, last in pairwise(edges):
        start_ms, end_ms = times_ms[first], times_ms[last]
        during = [one for one in memory if start_ms <= one.at_ms <= end_ms]
        during = during or [min(memory, key=lambda one: abs(one.at_ms - end_ms))]
        found["tenths_per_s"].append((last - first) * resources * 1_000 // max(end_ms - start_ms, 1))
        found["tenths_importer_mib"].append(max(one.importer for one in during) // MIB)
        found["tenths_nodes_mib"].append(max(one.nodes for one in during) // MIB)
    return found


def _generate(folder: Path, chosen: argparse.Namespace) -> None:
    """Write a bundle for each patient, or an NDJSON file for each resource type."""
    folder.mkdir()
    with ExitStack() as stack:
        files: dict[str, Any] = {}
        for seed in range(chosen.patients):
            raw = generate_bundle(seed, chosen.resources)
            if not chosen.ndjson:
                (folder / f"patient-{seed:07}.json").write_bytes(raw)
                continue
            resources = [entry["resource"] for entry in json.loads(raw)["entry"]]
            for one in resources:
                kind, line = one["resourceType"], json.dumps(one)
                for target in resources:
                    line = line.replace(
                        f"urn:uuid:{target['id']}", f"{target['resourceType']}/{target['id']}"
                    )
                if kind not in files:
                    files[kind] = stack.enter_context((folder / f"{kind}.ndjson").open("w", encoding="utf-8"))
                files[kind].write(f"{line}\n")


async def _import(cluster: LocalCluster, folder: Path) -> list[_Memory]:
    """Run the command, which writes `result.json`, and return samples of the memory in use."""
    node = cluster.nodes[waits.HOME].path
    arguments = ["records", "import", folder / "export", "--node", node, "--patients", node / "patients"]
    memory: list[_Memory] = []
    with (folder / "result.json").open("wb") as result:
        process = await asyncio.create_subprocess_exec(
            waits.PROGRAM, *map(str, arguments), "--json", stdin=asyncio.subprocess.DEVNULL, stdout=result
        )
        try:
            while process.returncode is None:
                with contextlib.suppress(psutil.NoSuchProcess):
                    nodes = sum(usage(pid).private_bytes for one in NODES if (pid := cluster.pid(one)))
                    memory.append(_Memory(wall_ms(), usage(process.pid).private_bytes, nodes))
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(process.wait(), SAMPLE_EVERY_S)
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
    if process.returncode:
        raise RuntimeError(f"records import failed with exit status {process.returncode}")
    return memory


async def _replicated(cluster: LocalCluster, http: aiohttp.ClientSession, total: int) -> None:
    """Wait until each record has at least two copies besides its author's."""

    async def is_done() -> bool:
        series = (await glance(cluster, http, NODES)).series.values()
        fetched = sum(one["consilium_envelopes_fetched_total"] for one in series)
        return fetched >= 2 * total and not any(one["consilium_envelopes_missing"] for one in series)

    if not await REPLICATED.poll(is_done, bool):
        raise RuntimeError("the custodians did not fetch all records")


async def _anchored_ms(session: Session, author: bytes, imported: Sequence[_Imported]) -> list[int]:
    """Check that every bundle is complete on the ledger, and return the sorted times of their last records."""
    keys = [records.BUNDLES.key(author, bytes.fromhex(one.bundle)) for one in imported]
    for one, raw in zip(imported, await session.rpc.states(keys), strict=True):
        bundle = None if raw is None else records.BUNDLES.decode(raw)
        if bundle is None or not bundle.complete or bundle.count != len(one.records) or one.known:
            raise RuntimeError(f"the ledger lacks records of {one.file}")
    last = await session.states(records.RECORDS, [bytes.fromhex(one.records[-1]) for one in imported])
    return sorted(one.anchored_ms for one in last if one is not None)


async def _open(cluster: LocalCluster, imported: _Imported) -> None:
    """Read a patient's chart at another institution, and check that it has exactly the imported records."""
    wallet = await asyncio.to_thread(_managed_wallet, cluster, bytes.fromhex(imported.patient))
    owner, reader = cluster.session(waits.HOME, wallet), cluster.session(waits.READER)
    until_ms = owner.clock_ms + waits.DAY_MS
    _, granted = await consent.grant(
        owner, reader.identity, [waits.PURPOSE], not_after_ms=until_ms, compartments=consent.EVERYTHING
    )
    await reader.rpc.wait(granted.id, certified=True)
    chart = await charts.read_chart(reader, cluster.clients, waits.PURPOSE, owner.identity)
    if Counter(one.record.hex() for one in chart) != Counter(imported.records):
        raise RuntimeError(f"the chart of {imported.file} does not have the imported records")


def _managed_wallet(cluster: LocalCluster, patient: bytes) -> Wallet:
    with open_database(cluster.nodes[waits.HOME].config(), cluster.institution(waits.HOME)) as database:
        stored = ManagedWallets(database).of_account(patient)
    if stored is None:
        raise RuntimeError(f"the database lacks the wallet of {patient.hex()}")
    return Wallet.decoded(stored.contents)


def _children_cpu_s() -> float:
    """Return the CPU time of the processes that have ended, which excludes the running nodes."""
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    return ended.ru_utime + ended.ru_stime
