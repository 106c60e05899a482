"""Measure three waiting times that users experience. `scripts/bench access --waits` measures only these.

- *import*: the whole command `consilium records import`, for a FHIR bundle about a new patient.
- *chart*: `charts.read_chart` at another institution, for all of such a patient's records, even sensitive ones.
- *read*: the whole command `consilium records read`, for one record at that institution.

The commands run as separate processes, with the arguments from the README. Their wallets have generated passphrases,
which skip the key stretching that people's passphrases get. Each operation runs once as a warm-up.

`p50_in_checks` is the number of signatures that the machine verifies on all cores during the wait. `cpu_in_checks` is
the same ratio for the CPU time of the client and the nodes, which other programs hardly change. `target_ms` is the
target, scaled by the time of one verification. It is met if `ratio_to_target` is at most 1.
"""

from __future__ import annotations

import asyncio
import json
import os
import resource
import statistics
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

import aiohttp

from consilium.client import wallet as wallets
from consilium.client.operations.charts import charts
from consilium.client.operations.consent import consent
from consilium.database.wallet_folder import PASSPHRASE_FILE
from consilium.runtime.files import read_secret
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.patients import generate_bundle
from scripts.tooling.benchmark import ceiling
from scripts.tooling.benchmark.probe import sample_cluster

PURPOSE: Final = "TREAT"
HOME: Final = 0
READER: Final = 1
IMPORT_RECORDS: Final = 1_000
CHART_RECORDS: Final = 500
CHART_TARGET_MS: Final = 400
IMPORT_TARGET_MS: Final = 1_800
READ_TARGET_MS: Final = 350
DAY_MS: Final = 86_400_000
COMMAND_TIMEOUT_S: Final = 120.0
PAUSE_S: Final = 0.25
"""The pause between runs, so that the nodes' follow-up work is counted but does not delay the next run."""
PROGRAM: Final = Path(sys.executable).with_name("consilium")


async def measure(
    cluster: LocalCluster, http: aiohttp.ClientSession, repeats: int, progress: Callable[[str], None]
) -> dict[str, Any]:
    """Measure the three waits repeatedly."""
    with TemporaryDirectory(prefix="consilium-waits-") as folder_name:
        folder = Path(folder_name)
        files = [
            await asyncio.to_thread(_export, folder, seed, IMPORT_RECORDS) for seed in range(1, repeats + 2)
        ]
        progress(f"a chart of {CHART_RECORDS} records")
        import_result = await _import(cluster, await asyncio.to_thread(_export, folder, 0, CHART_RECORDS))
        patient_id = await _permit(cluster, Path(import_result["wallet"]))
        chart_figures = await _timed(cluster, http, repeats, lambda _: _chart(cluster, patient_id))
        progress("records read")
        record_id = import_result["records"][
            import_result["compartments"].index(import_result["compartment"])
        ]
        read_figures = await _timed(
            cluster, http, repeats, lambda index: _read(cluster, record_id, folder / f"read-{index}")
        )
        progress(f"records import, {IMPORT_RECORDS} records")
        import_figures = await _timed(cluster, http, repeats, lambda index: _import(cluster, files[index]))
    return {
        "chart": {
            "records": CHART_RECORDS,
            "sensitive": import_result["sensitive"],
            **with_target(chart_figures, CHART_TARGET_MS),
        },
        "import": {"records": IMPORT_RECORDS, **with_target(import_figures, IMPORT_TARGET_MS)},
        "read": {"records": 1, **with_target(read_figures, READ_TARGET_MS)},
    }


def figures(
    durations_s: list[float], client_cpu_s: float, nodes_cpu_s: float, baselines: list[ceiling.Ceiling]
) -> dict[str, float]:
    """Return the figures for one wait, from several timings, their total CPU time and the machine's baseline."""
    verifies_per_s = statistics.mean(baseline.verifies_per_s for baseline in baselines)
    verify_cpu_s = statistics.mean(baseline.verify_cpu_us for baseline in baselines) / 1e6
    return {
        "p50_ms": statistics.median(durations_s) * 1e3,
        "least_ms": min(durations_s) * 1e3,
        "most_ms": max(durations_s) * 1e3,
        "client_cpu_ms": client_cpu_s / len(durations_s) * 1e3,
        "nodes_cpu_ms": nodes_cpu_s / len(durations_s) * 1e3,
        "verifies_per_s": verifies_per_s,
        "verify_cpu_us": verify_cpu_s * 1e6,
        "p50_in_checks": statistics.median(durations_s) * verifies_per_s,
        "cpu_in_checks": (client_cpu_s + nodes_cpu_s) / len(durations_s) / verify_cpu_s,
    }


def with_target(wait_figures: dict[str, float], reference_ms: float) -> dict[str, float]:
    """Add a target to a wait's figures, scaled from the reference machine to the measured one."""
    target_ms = ceiling.scaled(reference_ms, wait_figures["verify_cpu_us"])
    return {**wait_figures, "target_ms": target_ms, "ratio_to_target": wait_figures["p50_ms"] / target_ms}


async def _timed(
    cluster: LocalCluster,
    http: aiohttp.ClientSession,
    repeats: int,
    operation: Callable[[int], Awaitable[object]],
) -> dict[str, float]:
    nodes = list(range(cluster.size))
    await operation(repeats)
    await asyncio.sleep(PAUSE_S)
    baselines = [await asyncio.to_thread(ceiling.measure, ceiling.MEASURED_S / 2)]
    snapshot_before, client_cpu_before_s = await sample_cluster(cluster, http, nodes), _client_cpu_s()
    durations_s = []
    for number in range(repeats):
        started_s = time.perf_counter()
        await operation(number)
        durations_s.append(time.perf_counter() - started_s)
        await asyncio.sleep(PAUSE_S)
    client_cpu_s, snapshot_after = (
        _client_cpu_s() - client_cpu_before_s,
        await sample_cluster(cluster, http, nodes),
    )
    baselines.append(await asyncio.to_thread(ceiling.measure, ceiling.MEASURED_S / 2))
    return figures(
        durations_s,
        client_cpu_s,
        sum(snapshot_after.cpu_s.values()) - sum(snapshot_before.cpu_s.values()),
        baselines,
    )


def _client_cpu_s() -> float:
    """Return the CPU time of this process and its finished commands, which excludes the running nodes."""
    children_usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children_usage.ru_utime + children_usage.ru_stime


def _export(folder: Path, seed: int, record_count: int) -> Path:
    path = folder / f"patient-{seed}.json"
    path.write_bytes(generate_bundle(seed, record_count))
    return path


async def _permit(cluster: LocalCluster, wallet_path: Path) -> bytes:
    """Grant the reader access to all records of the patient who owns this wallet, and return the patient's id."""
    owner = cluster.session(
        HOME, wallets.load(wallet_path, read_secret(wallet_path.with_name(PASSPHRASE_FILE)))
    )
    _, committed = await consent.grant(
        owner,
        cluster.session(READER).identity,
        [PURPOSE],
        not_after_ms=owner.clock_ms + DAY_MS,
        compartments=consent.EVERYTHING,
    )
    await cluster.clients[READER].wait(committed.id, certified=True)
    return owner.identity


async def _chart(cluster: LocalCluster, patient: bytes) -> None:
    chart = await charts.read_chart(cluster.session(READER), cluster.clients, PURPOSE, patient)
    if len(chart) != CHART_RECORDS:
        raise RuntimeError(f"{len(chart)} of {CHART_RECORDS} records were opened")


async def _import(cluster: LocalCluster, file: Path) -> dict[str, Any]:
    node_folder, patients_folder = cluster.nodes[HOME].path, file.with_name("patients")
    output = await _command("records", "import", file, "--node", node_folder, "--patients", patients_folder)
    import_result: dict[str, Any] = output[0]
    if import_result["known"]:
        raise RuntimeError(f"{import_result['known']} records of {file.name} were skipped as duplicates")
    return import_result


async def _read(cluster: LocalCluster, record_id: str, output_folder: Path) -> None:
    output = await _command(
        "records", "read", "--node", cluster.nodes[READER].path, "--record", record_id, "--out", output_folder
    )
    if len(output["records"]) != 1:
        raise RuntimeError(f"{len(output['records'])} records were read in place of one")


async def _command(*arguments: str | Path) -> Any:
    """Run a `consilium` command with `--json`, and return its parsed output."""
    # An installed package has its bytecode. An edited working copy writes it during the warm-up run.
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    process = await asyncio.create_subprocess_exec(
        PROGRAM,
        *arguments,
        "--json",
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        env=environment,
    )
    try:
        async with asyncio.timeout(COMMAND_TIMEOUT_S):
            stdout, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode:
        raise RuntimeError(f"records {arguments[1]} failed: {stdout.decode()}")
    return json.loads(stdout)
