"""`scripts/bench devices`: measure the ingestion rate of home device readings, and their cost on the chain and in
charts.

A simulated minute lasts as long as its work, so the main figure is a ratio: the number of devices that this machine
could serve in real time, relative to its signature verification rate.
"""

from __future__ import annotations

import argparse
import resource
import tempfile
import time
from collections.abc import Callable, Sequence
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Any, Final

from consilium.applications.devices.database import assignments, device_names
from consilium.applications.devices.database.store import DeviceDatabase
from consilium.applications.devices.model.acceptance import Binding
from consilium.applications.devices.model.measurements import GLUCOSE
from consilium.applications.devices.model.readings import Reading, Value
from consilium.applications.devices.model.timestamps import DAY_MS
from consilium.applications.devices.tests.simulate import EVERY_MINUTES, Size, simulate
from consilium.applications.devices.workflows.recording import record_due
from consilium.client.operations.records import records
from consilium.client.rpc import RpcClient, Submission
from consilium.client.wallet import Wallet
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.benchmark import ceiling

QUIET: Final = {"log": {"level": "warning"}}
READINGS_PER_DAY: Final = 288
"""The daily readings of a glucose sensor."""


def options(parser: argparse.ArgumentParser) -> None:
    """Add the command's options."""
    add = parser.add_argument
    add(
        "--devices",
        type=int,
        default=10_000,
        help="devices, each reporting every five minutes (default 10,000)",
    )
    add("--minutes", type=int, default=10, help="simulated minutes (default 10)")
    add("--charts", type=int, default=20, help="patients whose day goes into their chart (default 20)")
    add("--seed", default="1", help="seed of the random faults (default 1)")


async def run(arguments: argparse.Namespace, progress: Callable[[str], None]) -> dict[str, Any]:
    """Run the device benchmark on four validators."""
    baseline = ceiling.measure()
    with tempfile.TemporaryDirectory(prefix="consilium-devices-") as folder_name:
        async with LocalCluster(4, settings=QUIET) as cluster:
            session, meter = cluster.session(0), SubmissionMeter(cluster.session(0).rpc)

            async def pass_time(ms: int) -> None:
                bytes_before = meter.bytes
                await cluster.pass_time(seconds=ms / 1000)
                meter.bytes = bytes_before  # Transactions that only trigger the next block do not count.

            simulation = await simulate(
                session,
                Path(folder_name),
                Size(arguments.devices, arguments.minutes),
                arguments.seed,
                pass_time,
                progress,
            )
            anchored_bytes = meter.bytes
            chart_figures = await record_days(cluster, Path(folder_name), arguments.charts, meter, progress)
    messages_per_s = simulation.messages / simulation.taking_s
    figures = {
        "messages": simulation.messages,
        "wrong": len(simulation.wrong),
        "messages_per_s": messages_per_s,
        "needed_per_s": arguments.devices / EVERY_MINUTES / 60,
        "devices_in_time": messages_per_s * EVERY_MINUTES * 60,
        "messages_to_ceiling": messages_per_s / baseline.verifies_per_s,
        "anchoring_s_a_minute": simulation.anchoring_s / arguments.minutes,
        "roots": simulation.roots,
        "chain_bytes_a_root": anchored_bytes / max(1, simulation.roots),
        "chain_bytes_a_message": anchored_bytes / simulation.messages,
        "book_bytes_a_message": simulation.book_bytes / simulation.messages,
        "memory_mb": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024,
        **chart_figures,
    }
    return {"rounds": [figures], "median": figures, "examples": list(simulation.wrong[:10])}


class SubmissionMeter:
    """Counts the bytes that a client submits, which is how much the chain grows."""

    def __init__(self, client: RpcClient) -> None:
        self.bytes = 0
        submit = client.submit

        async def count_and_submit(transactions: Sequence[bytes]) -> list[Submission]:
            self.bytes += sum(map(len, transactions))
            return await submit(transactions)

        setattr(client, "submit", count_and_submit)  # noqa: B010 - patches only this client instance


async def record_days(
    cluster: LocalCluster,
    folder: Path,
    patient_count: int,
    meter: SubmissionMeter,
    progress: Callable[[str], None],
) -> dict[str, float]:
    """Record one day of device readings, one every five minutes, for the given number of patients."""
    session = cluster.session(0)
    patients = [await _patient(cluster, patient_number) for patient_number in range(patient_count)]
    progress(f"{patient_count} patients are enrolled")
    midnight_ms = session.clock_ms // DAY_MS * DAY_MS - DAY_MS
    async with DeviceDatabase(folder / "charts.sqlite") as database:
        owner = await database.owner(session.identity)
        await database.change(partial(_bind, patients=patients))
        for patient_number in range(patient_count):
            await database.take(list(_day_of_readings(patient_number, midnight_ms)), session.clock_ms)
        started_s, cpu_before_s, bytes_before = time.perf_counter(), time.process_time(), meter.bytes
        day_results = await record_due(session, database, owner, session.clock_ms + DAY_MS)
        took_s = time.perf_counter() - started_s
    recorded_days = [day_result for day_result in day_results if day_result.refusal is None]
    return {
        "days_recorded": len(recorded_days),
        "days_per_s": len(recorded_days) / took_s,
        "chain_bytes_a_day": (meter.bytes - bytes_before) / max(1, len(recorded_days)),
        "cpu_ms_a_day": (time.process_time() - cpu_before_s) * 1000 / max(1, len(recorded_days)),
    }


async def _patient(cluster: LocalCluster, patient_number: int) -> bytes:
    session, wallet = cluster.session(0), Wallet.create(f"patient {patient_number}", "patient")
    await records.enrol(session, "patient", wallet)
    patient_session = cluster.session(0, wallet)
    await records.open_compartments(patient_session, wallet, session.identity, lambda _: None)
    return wallet.identity


def _bind(connection: Any, patients: Sequence[bytes]) -> None:
    for patient_number, patient in enumerate(patients):
        assignments.bind(
            connection,
            device_names.new_device(connection, (f"sensor {patient_number}",)),
            Binding(patient, 0),
            0,
        )


def _day_of_readings(patient_number: int, midnight_ms: int) -> Sequence[Reading]:
    values = (Value(kind=GLUCOSE.names("mg/dL"), number=Decimal(100), unit="mg/dL"),)
    return [
        Reading(
            device=(f"sensor {patient_number}",),
            run=1,
            number=reading_number,
            taken_ms=midnight_ms + reading_number * 300_000,
            values=values,
        )
        for reading_number in range(READINGS_PER_DAY)
    ]
