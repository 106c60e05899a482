"""Measure three waiting times that users experience. `scripts/bench access --waits` measures only these.

- *import*: `consilium records import` of a FHIR bundle about a new patient, from the prompt to the prompt;
- *chart*: another institution's program reads all of such a patient (`charts.read_chart`), sensitive records too;
- *read*: `consilium records read` of one record at that institution, from the prompt to the prompt.

The commands are processes of their own, with the arguments of the README. Their wallets have passphrases that a program
drew, which are not stretched as those of people are. Each is done once before it counts.

`p50_in_checks` is the ratio to the machine: so many signatures it checks, on all cores, in the time of the wait.
`cpu_in_checks` is the same for the CPU time of client and nodes together, which other programs hardly change.
`target_ms` is the target, scaled by the time of one verification. It is met if `ratio_to_target` is at most 1.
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
from scripts.benchmark import ceiling
from scripts.benchmark.probe import glance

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
"""Between two waits, for what nodes do afterwards: its CPU time counts, and it does not hold up the next."""
PROGRAM: Final = Path(sys.executable).with_name("consilium")


async def measure(
    cluster: LocalCluster, http: aiohttp.ClientSession, repeats: int, progress: Callable[[str], None]
) -> dict[str, Any]:
    """Measure the three waits repeatedly."""
    with TemporaryDirectory(prefix="consilium-waits-") as made:
        folder = Path(made)
        files = [
            await asyncio.to_thread(_export, folder, seed, IMPORT_RECORDS) for seed in range(1, repeats + 2)
        ]
        progress(f"a chart of {CHART_RECORDS} records")
        taken = await _import(cluster, await asyncio.to_thread(_export, folder, 0, CHART_RECORDS))
        patient = await _permit(cluster, Path(taken["wallet"]))
        chart = await _timed(cluster, http, repeats, lambda _: _chart(cluster, patient))
        progress("records read")
        record = taken["records"][taken["compartments"].index(taken["compartment"])]
        read = await _timed(cluster, http, repeats, lambda at: _read(cluster, record, folder / f"read-{at}"))
        progress(f"records import, {IMPORT_RECORDS} records")
        imported = await _timed(cluster, http, repeats, lambda at: _import(cluster, files[at]))
    return {
        "chart": {
            "records": CHART_RECORDS,
            "sensitive": taken["sensitive"],
            **with_target(chart, CHART_TARGET_MS),
        },
        "import": {"records": IMPORT_RECORDS, **with_target(imported, IMPORT_TARGET_MS)},
        "read": {"records": 1, **with_target(read, READ_TARGET_MS)},
    }


def figures(
    took_s: list[float], client_cpu_s: float, nodes_cpu_s: float, machine: list[ceiling.Ceiling]
) -> dict[str, float]:
    """Return the figures for one wait, from several timings, their total CPU time and the machine's baseline."""
    verifies_per_s = statistics.mean(one.verifies_per_s for one in machine)
    verify_cpu_s = statistics.mean(one.verify_cpu_us for one in machine) / 1e6
    return {
        "p50_ms": statistics.median(took_s) * 1e3,
        "least_ms": min(took_s) * 1e3,
        "most_ms": max(took_s) * 1e3,
        "client_cpu_ms": client_cpu_s / len(took_s) * 1e3,
        "nodes_cpu_ms": nodes_cpu_s / len(took_s) * 1e3,
        "verifies_per_s": verifies_per_s,
        "verify_cpu_us": verify_cpu_s * 1e6,
        "p50_in_checks": statistics.median(took_s) * verifies_per_s,
        "cpu_in_checks": (client_cpu_s + nodes_cpu_s) / len(took_s) / verify_cpu_s,
    }


def with_target(found: dict[str, float], reference_ms: float) -> dict[str, float]:
    """Add a target to a wait's figures, scaled from the reference machine to the measured one."""
    target_ms = ceiling.scaled(reference_ms, found["verify_cpu_us"])
    return {**found, "target_ms": target_ms, "ratio_to_target": found["p50_ms"] / target_ms}


async def _timed(
    cluster: LocalCluster, http: aiohttp.ClientSession, repeats: int, act: Callable[[int], Awaitable[object]]
) -> dict[str, float]:
    nodes = list(range(cluster.size))
    await act(repeats)
    await asyncio.sleep(PAUSE_S)
    machine = [await asyncio.to_thread(ceiling.measure, ceiling.MEASURED_S / 2)]
    before, before_s = await glance(cluster, http, nodes), _client_cpu_s()
    took_s = []
    for number in range(repeats):
        begun = time.perf_counter()
        await act(number)
        took_s.append(time.perf_counter() - begun)
        await asyncio.sleep(PAUSE_S)
    client_cpu_s, after = _client_cpu_s() - before_s, await glance(cluster, http, nodes)
    machine.append(await asyncio.to_thread(ceiling.measure, ceiling.MEASURED_S / 2))
    return figures(took_s, client_cpu_s, sum(after.cpu_s.values()) - sum(before.cpu_s.values()), machine)


def _client_cpu_s() -> float:
    """Return the CPU time of this process and its finished commands, which excludes the running nodes."""
    commands = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + commands.ru_utime + commands.ru_stime


def _export(folder: Path, seed: int, records: int) -> Path:
    path = folder / f"patient-{seed}.json"
    path.write_bytes(generate_bundle(seed, records))
    return path


async def _permit(cluster: LocalCluster, kept: Path) -> bytes:
    """The patient whose wallet this is lets the reader read everything. Returns the id."""
    owner = cluster.session(HOME, wallets.load(kept, read_secret(kept.with_name(PASSPHRASE_FILE))))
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
    node, patients = cluster.nodes[HOME].path, file.with_name("patients")
    said = await _command("records", "import", file, "--node", node, "--patients", patients)
    taken: dict[str, Any] = said[0]
    if taken["known"]:
        raise RuntimeError(f"{taken['known']} records of {file.name} were skipped as duplicates")
    return taken


async def _read(cluster: LocalCluster, record: str, out: Path) -> None:
    said = await _command(
        "records", "read", "--node", cluster.nodes[READER].path, "--record", record, "--out", out
    )
    if len(said["records"]) != 1:
        raise RuntimeError(f"{len(said['records'])} records were read in place of one")


async def _command(*arguments: str | Path) -> Any:
    """What a command answers, once it has ended."""
    # An installed package has its bytecode. An edited working copy writes it in the run that does not count.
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
            said, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode:
        raise RuntimeError(f"records {arguments[1]} failed: {said.decode()}")
    return json.loads(said)
