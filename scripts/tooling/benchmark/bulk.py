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
from scripts.tooling.benchmark import ceiling, waits
from scripts.tooling.benchmark.probe import sample_cluster, usage
from scripts.tooling.benchmark.report import option_values

NODES: Final = [0, 1, 2, 3]
TARGET_PER_S: Final = 1_000
SAMPLE_EVERY_S: Final = 2.0
OPENED_PATIENTS: Final = 3
REPLICATED: Final = Retry(first_s=0.2, max_s=1.0, within_s=1_800.0)
MIB: Final = 1024**2


class _Imported(msgspec.Struct):
    """The fields of the import command's result for one patient that the benchmark checks."""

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


async def run(arguments: argparse.Namespace, progress: Callable[[str], None]) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    with TemporaryDirectory(prefix="consilium-bulk-", dir=arguments.folder) as folder_name:
        folder = Path(folder_name)
        progress(f"generating {arguments.patients} patients")
        await asyncio.to_thread(_generate, folder / "export", arguments)
        async with LocalCluster(len(NODES), folder / "cluster") as cluster, aiohttp.ClientSession() as http:
            return {
                "options": option_values(arguments),
                **await _measure(cluster, http, folder, arguments, progress),
            }


async def _measure(
    cluster: LocalCluster,
    http: aiohttp.ClientSession,
    folder: Path,
    arguments: argparse.Namespace,
    progress: Callable[[str], None],
) -> dict[str, Any]:
    resource_count = arguments.patients * arguments.resources
    snapshot_before, cpu_before_s, started_ms = (
        await sample_cluster(cluster, http, NODES),
        _children_cpu_s(),
        wall_ms(),
    )
    with ceiling.SpeedProbe() as speed_probe:
        memory_samples = await _import(cluster, folder)
    took_s, importer_cpu_s = (wall_ms() - started_ms) / 1e3, _children_cpu_s() - cpu_before_s
    progress("waiting for the custodians' copies")
    await _wait_for_replication(cluster, http, resource_count)
    replicated_s, snapshot_after = (wall_ms() - started_ms) / 1e3, await sample_cluster(cluster, http, NODES)
    progress("checking the ledger")
    patient_results = msgspec.json.decode((folder / "result.json").read_bytes(), type=list[_Imported])
    patient_results = [patient_result for patient_result in patient_results if patient_result.bundle]
    times_ms = await _anchored_ms(
        cluster.session(waits.READER), cluster.institution(waits.HOME).identity, patient_results
    )
    if (
        sum(len(patient_result.records) for patient_result in patient_results) != resource_count
        or len(patient_results) != arguments.patients
    ):
        raise RuntimeError(
            f"the command did not import {resource_count} resources of {arguments.patients} patients"
        )
    for patient_result in patient_results[:: max(len(patient_results) // OPENED_PATIENTS, 1)]:
        await _open(cluster, patient_result)
    return {
        "seconds": took_s,
        "resources_per_s": resource_count / took_s,
        "target_per_s": TARGET_PER_S * ceiling.REFERENCE_US / speed_probe.verify_cpu_us,
        "verify_cpu_us": speed_probe.verify_cpu_us,
        "first_record_s": (times_ms[0] - started_ms) / 1e3,
        "replicated_s": replicated_s,
        "importer_cpu_us_per_resource": importer_cpu_s / resource_count * 1e6,
        "node_cpu_us_per_resource": [
            (snapshot_after.cpu_s[node] - snapshot_before.cpu_s[node]) / resource_count * 1e6
            for node in NODES
        ],
        "blocks": snapshot_after.increase(snapshot_before, "consilium_height")[waits.HOME],
        "importer_peak_mib": max(sample.importer for sample in memory_samples) / MIB,
        **tenths(times_ms, arguments.resources, memory_samples),
    }


def tenths(
    times_ms: Sequence[int], resources_per_patient: int, memory_samples: Sequence[_Memory]
) -> dict[str, list[int]]:
    """Return the import rate and the peak memory for each 10% of the patients, given their sorted import times."""
    edges = [round(tenth * (len(times_ms) - 1) / 10) for tenth in range(11)]
    figures: dict[str, list[int]] = {"tenths_per_s": [], "tenths_importer_mib": [], "tenths_nodes_mib": []}
    for first_index, last_index in pairwise(edges):
        start_ms, end_ms = times_ms[first_index], times_ms[last_index]
        tenth_samples = [sample for sample in memory_samples if start_ms <= sample.at_ms <= end_ms]
        tenth_samples = tenth_samples or [min(memory_samples, key=lambda sample: abs(sample.at_ms - end_ms))]
        figures["tenths_per_s"].append(
            (last_index - first_index) * resources_per_patient * 1_000 // max(end_ms - start_ms, 1)
        )
        figures["tenths_importer_mib"].append(max(sample.importer for sample in tenth_samples) // MIB)
        figures["tenths_nodes_mib"].append(max(sample.nodes for sample in tenth_samples) // MIB)
    return figures


def _generate(folder: Path, arguments: argparse.Namespace) -> None:
    """Write a bundle for each patient, or an NDJSON file for each resource type."""
    folder.mkdir()
    with ExitStack() as stack:
        files_by_type: dict[str, Any] = {}
        for seed in range(arguments.patients):
            raw = generate_bundle(seed, arguments.resources)
            if not arguments.ndjson:
                (folder / f"patient-{seed:07}.json").write_bytes(raw)
                continue
            resources = [entry["resource"] for entry in json.loads(raw)["entry"]]
            for record in resources:
                resource_type, line = record["resourceType"], json.dumps(record)
                for target in resources:
                    line = line.replace(
                        f"urn:uuid:{target['id']}", f"{target['resourceType']}/{target['id']}"
                    )
                if resource_type not in files_by_type:
                    files_by_type[resource_type] = stack.enter_context(
                        (folder / f"{resource_type}.ndjson").open("w", encoding="utf-8")
                    )
                files_by_type[resource_type].write(f"{line}\n")


async def _import(cluster: LocalCluster, folder: Path) -> list[_Memory]:
    """Run the command, which writes `result.json`, and return samples of the memory in use."""
    node_folder = cluster.nodes[waits.HOME].path
    arguments = [
        "records",
        "import",
        folder / "export",
        "--node",
        node_folder,
        "--patients",
        node_folder / "patients",
    ]
    memory_samples: list[_Memory] = []
    with (folder / "result.json").open("wb") as result_file:
        process = await asyncio.create_subprocess_exec(
            waits.PROGRAM,
            *map(str, arguments),
            "--json",
            stdin=asyncio.subprocess.DEVNULL,
            stdout=result_file,
        )
        try:
            while process.returncode is None:
                with contextlib.suppress(psutil.NoSuchProcess):
                    nodes_bytes = sum(
                        usage(pid).private_bytes for node_index in NODES if (pid := cluster.pid(node_index))
                    )
                    memory_samples.append(_Memory(wall_ms(), usage(process.pid).private_bytes, nodes_bytes))
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(process.wait(), SAMPLE_EVERY_S)
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
    if process.returncode:
        raise RuntimeError(f"records import failed with exit status {process.returncode}")
    return memory_samples


async def _wait_for_replication(
    cluster: LocalCluster, http: aiohttp.ClientSession, record_count: int
) -> None:
    """Wait until each record has at least two copies besides its author's."""

    async def is_done() -> bool:
        node_metrics = (await sample_cluster(cluster, http, NODES)).series.values()
        fetched_count = sum(metrics["consilium_envelopes_fetched_total"] for metrics in node_metrics)
        return fetched_count >= 2 * record_count and not any(
            metrics["consilium_envelopes_missing"] for metrics in node_metrics
        )

    if not await REPLICATED.poll(is_done, bool):
        raise RuntimeError("the custodians did not fetch all records")


async def _anchored_ms(session: Session, author_id: bytes, patient_results: Sequence[_Imported]) -> list[int]:
    """Check that every bundle is complete on the ledger, and return the sorted times of their last records."""
    keys = [
        records.BUNDLES.key(author_id, bytes.fromhex(patient_result.bundle))
        for patient_result in patient_results
    ]
    for patient_result, raw in zip(patient_results, await session.rpc.states(keys), strict=True):
        bundle = None if raw is None else records.BUNDLES.decode(raw)
        if (
            bundle is None
            or not bundle.complete
            or bundle.count != len(patient_result.records)
            or patient_result.known
        ):
            raise RuntimeError(f"the ledger lacks records of {patient_result.file}")
    last_records = await session.states(
        records.RECORDS, [bytes.fromhex(patient_result.records[-1]) for patient_result in patient_results]
    )
    return sorted(record.anchored_ms for record in last_records if record is not None)


async def _open(cluster: LocalCluster, patient_result: _Imported) -> None:
    """Read a patient's chart at another institution, and check that it has exactly the imported records."""
    wallet = await asyncio.to_thread(_managed_wallet, cluster, bytes.fromhex(patient_result.patient))
    owner, reader = cluster.session(waits.HOME, wallet), cluster.session(waits.READER)
    until_ms = owner.clock_ms + waits.DAY_MS
    _, grant_commit = await consent.grant(
        owner, reader.identity, [waits.PURPOSE], not_after_ms=until_ms, compartments=consent.EVERYTHING
    )
    await reader.rpc.wait(grant_commit.id, certified=True)
    chart = await charts.read_chart(reader, cluster.clients, waits.PURPOSE, owner.identity)
    if Counter(opened_record.record.hex() for opened_record in chart) != Counter(patient_result.records):
        raise RuntimeError(f"the chart of {patient_result.file} does not have the imported records")


def _managed_wallet(cluster: LocalCluster, patient: bytes) -> Wallet:
    with open_database(cluster.nodes[waits.HOME].config(), cluster.institution(waits.HOME)) as database:
        stored_wallet = ManagedWallets(database).of_account(patient)
    if stored_wallet is None:
        raise RuntimeError(f"the database lacks the wallet of {patient.hex()}")
    return Wallet.decoded(stored_wallet.contents)


def _children_cpu_s() -> float:
    """Return the CPU time of the processes that have ended, which excludes the running nodes."""
    children_usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return children_usage.ru_utime + children_usage.ru_stime
