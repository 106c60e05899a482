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
from scripts.benchmark import ceiling

QUIET: Final = {"log": {"level": "warning"}}
A_DAY: Final = 288
"""The daily readings of a glucose sensor."""


def options(parser: argparse.ArgumentParser) -> None:
    """Add the command's options."""
    add = parser.add_argument
    add("--devices", type=int, default=10_000, help="one reading each in five minutes (default 10,000)")
    add("--minutes", type=int, default=10, help="of the test network (default 10)")
    add("--charts", type=int, default=20, help="patients whose day goes into their chart (default 20)")
    add("--seed", default="1", help="draws the faults (default 1)")


async def run(chosen: argparse.Namespace, progress: Callable[[str], None]) -> dict[str, Any]:
    """Run the device benchmark on four validators."""
    best = ceiling.measure()
    with tempfile.TemporaryDirectory(prefix="consilium-devices-") as name:
        async with LocalCluster(4, settings=QUIET) as cluster:
            session, scales = cluster.session(0), SubmissionMeter(cluster.session(0).rpc)

            async def pass_time(ms: int) -> None:
                before = scales.bytes
                await cluster.pass_time(seconds=ms / 1000)
                scales.bytes = before  # Transactions that only trigger the next block do not count.

            found = await simulate(
                session, Path(name), Size(chosen.devices, chosen.minutes), chosen.seed, pass_time, progress
            )
            anchored_bytes = scales.bytes
            charts = await days(cluster, Path(name), chosen.charts, scales, progress)
    per_s = found.messages / found.taking_s
    figures = {
        "messages": found.messages,
        "wrong": len(found.wrong),
        "messages_per_s": per_s,
        "needed_per_s": chosen.devices / EVERY_MINUTES / 60,
        "devices_in_time": per_s * EVERY_MINUTES * 60,
        "messages_to_ceiling": per_s / best.verifies_per_s,
        "anchoring_s_a_minute": found.anchoring_s / chosen.minutes,
        "roots": found.roots,
        "chain_bytes_a_root": anchored_bytes / max(1, found.roots),
        "chain_bytes_a_message": anchored_bytes / found.messages,
        "book_bytes_a_message": found.book_bytes / found.messages,
        "memory_mb": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024,
        **charts,
    }
    return {"rounds": [figures], "median": figures, "examples": list(found.wrong[:10])}


class SubmissionMeter:
    """Counts the bytes that a client submits, which is how much the chain grows."""

    def __init__(self, client: RpcClient) -> None:
        self.bytes = 0
        submit = client.submit

        async def weigh(transactions: Sequence[bytes]) -> list[Submission]:
            self.bytes += sum(map(len, transactions))
            return await submit(transactions)

        setattr(client, "submit", weigh)  # noqa: B010 - an instance's own, for this run


async def days(
    cluster: LocalCluster, folder: Path, count: int, scales: SubmissionMeter, progress: Callable[[str], None]
) -> dict[str, float]:
    """Record one day of device readings, one every five minutes, for the given number of patients."""
    session = cluster.session(0)
    patients = [await _patient(cluster, number) for number in range(count)]
    progress(f"{count} patients are enrolled")
    midnight_ms = session.clock_ms // DAY_MS * DAY_MS - DAY_MS
    async with DeviceDatabase(folder / "charts.sqlite") as book:
        owner = await book.owner(session.identity)
        await book.change(partial(_bind, patients=patients))
        for number in range(count):
            await book.take(list(_day(number, midnight_ms)), session.clock_ms)
        begun_s, before, light = time.perf_counter(), time.process_time(), scales.bytes
        done = await record_due(session, book, owner, session.clock_ms + DAY_MS)
        took_s = time.perf_counter() - begun_s
    kept = [one for one in done if one.refusal is None]
    return {
        "days_recorded": len(kept),
        "days_per_s": len(kept) / took_s,
        "chain_bytes_a_day": (scales.bytes - light) / max(1, len(kept)),
        "cpu_ms_a_day": (time.process_time() - before) * 1000 / max(1, len(kept)),
    }


async def _patient(cluster: LocalCluster, number: int) -> bytes:
    session, wallet = cluster.session(0), Wallet.create(f"patient {number}", "patient")
    await records.enrol(session, "patient", wallet)
    own = cluster.session(0, wallet)
    await records.open_compartments(own, wallet, session.identity, lambda _: None)
    return wallet.identity


def _bind(file: Any, patients: Sequence[bytes]) -> None:
    for number, who in enumerate(patients):
        assignments.bind(file, device_names.new_device(file, (f"sensor {number}",)), Binding(who, 0), 0)


def _day(number: int, midnight_ms: int) -> Sequence[Reading]:
    values = (Value(kind=GLUCOSE.names("mg/dL"), number=Decimal(100), unit="mg/dL"),)
    return [
        Reading(
            device=(f"sensor {number}",),
            run=1,
            number=place,
            taken_ms=midnight_ms + place * 300_000,
            values=values,
        )
        for place in range(A_DAY)
    ]
