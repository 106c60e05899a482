"""`scripts/bench files`: transfer one large file on a real cluster, interrupting every transfer halfway.

One institution uploads it with `consilium records send`. The patient's custodian replicates it, and does so again
after losing its copy. Another institution downloads it with `consilium records read` on one decision. The result
has the time and peak memory of each command and node.
"""

from __future__ import annotations

import argparse
import asyncio
import hashlib
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from consilium.client.crypto.envelope import envelope_digest, envelope_hasher
from consilium.client.operations.consent import consent
from consilium.client.operations.network import history
from consilium.client.operations.records import records
from consilium.client.rpc.streaming import received_of
from consilium.client.wallet import Wallet
from consilium.node.stores.disk import VAULT_FOLDER
from consilium.node.stores.housekeeping import folder_bytes
from consilium.storage.leveldb import LevelKV
from consilium.storage.vault.disk import Vault
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.benchmark.report import option_values

CUSTODIAN: Final = 0
AUTHOR: Final = 1
READER: Final = 2
POLL_S: Final = 0.05
TIMEOUT_S: Final = 3_600.0
HOUR_MS: Final = 3_600_000
BLOCK_BYTES: Final = 1024 * 1024
COMMAND: Final = (sys.executable, "-m", "consilium.cli.main")

Progress = Callable[[str], None]


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    size = options.megabytes * 1_000_000
    with TemporaryDirectory(prefix="consilium-files-", dir=options.folder) as folder_name:
        folder = Path(folder_name)
        original = folder / "study.dcm"
        progress(f"a file of {size} bytes")
        digest = await asyncio.to_thread(_fill, original, size)
        async with LocalCluster(4, folder / "cluster") as cluster:
            return {
                "options": option_values(options),
                **await _measure_transfers(cluster, original, size, digest, progress),
            }


async def _measure_transfers(
    cluster: LocalCluster, original_path: Path, size_bytes: int, digest: str, progress: Progress
) -> dict[str, Any]:
    patient = Wallet.create("patient", "patient")
    home = cluster.session(CUSTODIAN)
    await records.enrol(home, "patient", patient)
    patient = await records.open_compartments(
        cluster.session(CUSTODIAN, patient), patient, home.identity, lambda wallet: None
    )
    now_ms = int(time.time() * 1_000)
    await consent.grant(
        cluster.session(CUSTODIAN, patient),
        cluster.session(READER).identity,
        ["TREAT"],
        not_before_ms=now_ms - HOUR_MS,
        not_after_ms=now_ms + 24 * HOUR_MS,
    )
    await cluster.wait_height((await cluster.commit()).height)
    figures: dict[str, Any] = {"idle_mib": _peaks(cluster)}

    def vault_bytes(node_index: int) -> int:
        return folder_bytes(cluster.nodes[node_index].config().data_dir / VAULT_FOLDER)

    node_paths = [str(cluster_node.path) for cluster_node in cluster.nodes]
    send_arguments = [
        "records",
        "send",
        str(original_path),
        "--node",
        node_paths[AUTHOR],
        "--patient",
        patient.identity.hex(),
    ]
    progress("send, killed half-way")
    figures["send_killed"] = await run_command(send_arguments, lambda: vault_bytes(AUTHOR) > size_bytes // 2)
    progress("send, called again")
    figures["send_again"] = await run_command(send_arguments)
    record_id, envelope_hash = (
        bytes.fromhex(figures["send_again"]["said"][name]) for name in ("record", "envelope")
    )
    progress("the custodian fetches it, killed half-way")
    started_s = time.monotonic()
    await _until(lambda: vault_bytes(CUSTODIAN) > size_bytes // 2)
    await cluster.kill(CUSTODIAN)
    await cluster.restart(CUSTODIAN)
    await _wait_for_envelope(cluster, envelope_hash)
    figures["fetched_s"] = time.monotonic() - started_s
    figures["fetched_mib"] = _peaks(cluster)
    progress("the custodian loses it, and fetches it again")
    await cluster.stop_node(CUSTODIAN)
    await asyncio.to_thread(
        _delete_envelope, cluster.nodes[CUSTODIAN].config().data_dir / VAULT_FOLDER, envelope_hash
    )
    await cluster.restart(CUSTODIAN)
    started_s = time.monotonic()
    await _wait_for_envelope(cluster, envelope_hash)
    figures["fetched_again_s"] = time.monotonic() - started_s
    chart_folder = original_path.with_name("chart")
    read_arguments = ["records", "read", "--node", node_paths[READER], "--custodian", node_paths[CUSTODIAN]]
    read_arguments += ["--record", record_id.hex(), "--out", str(chart_folder)]
    partial_file = chart_folder / f"{record_id.hex()}.bin.part"
    progress("read, killed half-way")
    figures["read_killed"] = await run_command(
        read_arguments, lambda: partial_file.exists() and partial_file.stat().st_size > size_bytes // 2
    )
    figures["left"] = sorted(path.name for path in chart_folder.iterdir())
    figures["there"] = partial_file.stat().st_size
    progress("read, called again")
    figures["read_again"] = await run_command(read_arguments)
    (record_output,) = figures["read_again"]["said"]["records"]
    figures["same"] = (
        record_output["sha256"] == digest == await asyncio.to_thread(_sha256, Path(record_output["file"]))
    )
    figures["left_after"] = sorted(path.name for path in chart_folder.iterdir())
    figures["decisions"] = len(await history.accesses_of(home.rpc, patient.identity))
    figures["nodes_mib"] = _peaks(cluster)
    return figures


async def run_command(
    arguments: Sequence[str], kill_when: Callable[[], bool] | None = None
) -> dict[str, Any]:
    """Run a `consilium` command, and return its duration, peak memory and output."""
    started_s = time.monotonic()
    process = subprocess.Popen([*COMMAND, *arguments, "--json"], stdout=subprocess.PIPE)  # noqa: ASYNC220
    if kill_when is not None:
        await _until(lambda: kill_when() or process.poll() is not None)
        peak_mib = peak_resident_mib(process.pid)
        process.send_signal(signal.SIGKILL)
        await asyncio.to_thread(process.communicate)
        if process.returncode != -signal.SIGKILL:
            raise RuntimeError(f"{arguments[1]} exited before it could be killed: {process.returncode}")
        return {"seconds": time.monotonic() - started_s, "peak_mib": peak_mib}
    raw = await asyncio.to_thread(process.stdout.read) if process.stdout else b""
    _, status, usage = await asyncio.to_thread(os.wait4, process.pid, 0)
    if status:
        raise RuntimeError(f"{arguments[1]} failed: {raw.decode()}")
    return {
        "seconds": time.monotonic() - started_s,
        "peak_mib": usage.ru_maxrss // 1_024,
        "said": json.loads(raw),
    }


async def _until(is_reached: Callable[[], bool]) -> None:
    async with asyncio.timeout(TIMEOUT_S):
        while not await asyncio.to_thread(is_reached):  # noqa: ASYNC110  # other processes must be polled
            await asyncio.sleep(POLL_S)


async def _wait_for_envelope(cluster: LocalCluster, envelope_hash: bytes) -> None:
    """Wait until the custodian has received the complete envelope."""
    node = cluster.nodes[CUSTODIAN]
    async with asyncio.timeout(TIMEOUT_S):
        while not (await received_of(node.url(), envelope_hash, node.token())).whole:  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)


def _delete_envelope(folder: Path, envelope_hash: bytes) -> None:
    store = LevelKV(folder)
    Vault(store, envelope_digest, hasher=envelope_hasher).forget([envelope_hash])
    store.close()


def _peaks(cluster: LocalCluster) -> list[int | None]:
    """Return the peak memory of each node since it was started, in MiB."""
    return [
        None if (pid := cluster.pid(index)) is None else peak_resident_mib(pid)
        for index in range(cluster.size)
    ]


def peak_resident_mib(pid: int) -> int | None:
    """Return the peak resident memory of a process, or None if the system does not report it."""
    try:
        match = re.search(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text(encoding="ascii"))
    except OSError:
        return None
    return None if match is None else int(match[1]) // 1_024


def _fill(path: Path, size: int) -> str:
    digest = hashlib.sha256()
    with path.open("xb") as file:
        while size:
            block = os.urandom(min(size, BLOCK_BYTES))
            digest.update(block)
            file.write(block)
            size -= len(block)
    return digest.hexdigest()


def _sha256(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
