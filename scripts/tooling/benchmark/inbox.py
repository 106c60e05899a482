"""`scripts/bench inbox`: time a critical result from one hospital's HL7 v2 listener to another's inbox.

The practice follows few patients and then many. The benchmark stores the other followers directly, because only the
size of that store matters. The CPU time is that of the practice's gateway and node.
"""

from __future__ import annotations

import argparse
import asyncio
import secrets
import statistics
import time
from collections.abc import Callable
from typing import Any, Final

from consilium.database import following, open_database
from consilium.runtime.net.ports import LOOPBACK, reserve_port
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.benchmark import probe
from scripts.tooling.benchmark.report import option_values
from tests.cluster.application_gateway import Caller
from tests.cluster.ordinary_care_fixtures import (
    HOSPITAL,
    PRACTICE,
    claimed_session,
    segment,
    send,
    strict_gateway,
)

QUIET: Final = {"log": {"level": "warning"}}
POTASSIUM: Final = "2823-3^Potassium^LN"
FEW_PATIENTS: Final = 10
LATENCY_TARGET_MS: Final = 5_000
RATIO_TARGET: Final = 1.5
POLL_INTERVAL_S: Final = 0.1
DELIVERY_TIMEOUT_S: Final = 60
ROWS_PER_TRANSACTION: Final = 1_000


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add this benchmark's options."""
    add = parser.add_argument
    add(
        "--patients", type=int, default=20_000, help="the larger number of followed patients (default 20,000)"
    )
    add("--repeats", type=int, default=10, help="messages with each number of patients (default 10)")


async def run(options: argparse.Namespace, progress: Callable[[str], None]) -> dict[str, Any]:
    """Run the benchmark, and return its figures. Raises TimeoutError if a result does not arrive."""
    with reserve_port(LOOPBACK, 0) as port:
        async with LocalCluster(2, settings=QUIET) as cluster:
            return {
                "options": option_values(options),
                "median": await _measure(cluster, port, options, progress),
            }


async def _measure(
    cluster: LocalCluster, port: int, options: argparse.Namespace, progress: Callable[[str], None]
) -> dict[str, Any]:
    patient_id = (await claimed_session(cluster, port)).identity.hex()
    async with (
        strict_gateway(cluster, HOSPITAL, mllp_port=str(port)),
        strict_gateway(cluster, PRACTICE) as practice,
    ):
        doctor = await practice.person("Dr Moss", "clinician", licensed=True)
        reply = await doctor.put(
            f"/staff/following/{patient_id}", {}, headers={"Access-Reason": "New patient"}
        )
        if reply.status != 200 or (node_pid := cluster.pid(PRACTICE)) is None:
            raise SystemExit(f"error: the doctor could not register: {reply.text}")
        pids = (node_pid, practice.endpoint.process.pid)

        async def measure(new_patient_count: int, message_count: int) -> dict[str, float]:
            await asyncio.to_thread(_follow, cluster, doctor.wallet.identity, new_patient_count)
            latencies_ms, cpu_times_ms = [], []
            for _ in range(message_count):
                before_s = sum(map(probe.tree_cpu_s, pids))
                latencies_ms.append(await _deliver(cluster, port, doctor))
                cpu_times_ms.append((sum(map(probe.tree_cpu_s, pids)) - before_s) * 1e3)
            return {
                "p50_ms": statistics.median(latencies_ms),
                "max_ms": max(latencies_ms),
                "cpu_ms": statistics.median(cpu_times_ms),
            }

        first = await measure(0, 1)  # The first message loads code and makes the doctor's session key.
        progress(f"measuring with {FEW_PATIENTS} followed patients")
        few = await measure(FEW_PATIENTS - 1, options.repeats)
        progress(f"measuring with {options.patients} followed patients")
        many = await measure(max(0, options.patients - FEW_PATIENTS), options.repeats)
    return {
        "first_message_ms": first["max_ms"],
        "few": few,
        "many": many,
        "latency_target_ms": LATENCY_TARGET_MS,
        "cpu_ratio": many["cpu_ms"] / few["cpu_ms"],
        "cpu_ratio_target": RATIO_TARGET,
    }


def _follow(cluster: LocalCluster, clinician: bytes, patient_count: int) -> None:
    """Register a clinician as the family doctor of invented patients. This blocks."""
    session = cluster.session(PRACTICE)
    with open_database(cluster.nodes[PRACTICE].config(), session.wallet) as database:
        for start in range(0, patient_count, ROWS_PER_TRANSACTION):
            with database.write() as transaction:
                for _ in range(min(ROWS_PER_TRANSACTION, patient_count - start)):
                    follower = following.Follower(
                        secrets.token_bytes(len(clinician)),
                        following.REGISTRATION,
                        "family-doctor",
                        session.clock_ms,
                        clinician=clinician,
                    )
                    following.start(transaction, follower)


async def _deliver(cluster: LocalCluster, port: int, doctor: Caller) -> float:
    """Send a critical result, and return the milliseconds until the doctor has listed it. He then acknowledges it."""
    order = segment("OBR", {1: "1", 3: secrets.token_hex(6), 4: POTASSIUM, 7: "{now}", 22: "{now}", 25: "F"})
    # Equal results within one second would count as one.
    value = f"6.{secrets.randbelow(1_000_000):06}"
    started_s = time.perf_counter()
    await send(cluster, port, "ORU^R01^ORU_R01", order, f"OBX|1|NM|{POTASSIUM}||{value}|mmol/L^^UCUM||HH|||F")
    async with asyncio.timeout(DELIVERY_TIMEOUT_S):
        while not (await doctor.get("/staff/inbox/counts")).json["critical"]:  # noqa: ASYNC110
            await asyncio.sleep(POLL_INTERVAL_S)
    items = (await doctor.get("/staff/inbox")).json["items"]
    latency_ms = (time.perf_counter() - started_s) * 1e3
    for item in items:
        await doctor.post(f"/staff/inbox/{item['id']}/acknowledgement", {"version": item["version"]})
    return latency_ms
