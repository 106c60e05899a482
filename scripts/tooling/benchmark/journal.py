"""`scripts/bench journal`: measure what the backup journal adds to storing claims and device readings.

Each round stores the same work in two new SQLite databases, of which one has a journal in a local folder. The figures
are ratios of CPU time, which other programs barely affect. They cover only the store, without HTTP or the ledger.
"""

from __future__ import annotations

import argparse
import statistics
import time
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, TypeAlias

from consilium.applications.claims.database import schema as claim_schema
from consilium.applications.claims.database.store import ClaimsDatabase
from consilium.applications.claims.tests import store_fixtures as claims
from consilium.applications.devices.database import schema as device_schema
from consilium.applications.devices.database.store import DeviceDatabase
from consilium.applications.devices.tests import home
from consilium.database import Database, journal, open_at
from consilium.database.schema import CORE
from consilium.node.backup import keys
from consilium.node.backup.journal import Shipper
from consilium.node.backup.repository import IDENTITY, Identity, Repository
from consilium.node.backup.targets import FolderTarget
from consilium.runtime.clock import wall_ms
from scripts.tooling.benchmark.report import option_values

BATCH_SIZE: Final = 100
"""The number of claims or readings after which the journal is shipped."""
START_MS: Final = 20_000 * home.DAY_MS

Workload: TypeAlias = Callable[[Database, int], AsyncGenerator[None]]
"""Yields after its set-up, and then after each batch."""


def options(parser: argparse.ArgumentParser) -> None:
    """Add the command's options."""
    add = parser.add_argument
    add("--claims", type=int, default=1_000, help="claims in a round (default 1,000)")
    add("--records", type=int, default=5_000, help="device readings in a round (default 5,000)")
    add("--rounds", type=int, default=3, help="rounds, each with and without the journal (default 3)")


async def run(arguments: argparse.Namespace, progress: Callable[[str], None]) -> dict[str, Any]:
    """Return the CPU time of writing, and of writing and shipping, as multiples of the time without a journal."""
    workloads = (
        ("claims", _store_claims, arguments.claims),
        ("readings", _store_readings, arguments.records),
    )
    rounds = []
    for number in range(1, arguments.rounds + 1):
        figures = {}
        for name, workload, count in workloads:
            baseline_s, _ = await _measure(workload, count, has_journal=False)
            writing_s, shipping_s = await _measure(workload, count, has_journal=True)
            figures[f"{name}_baseline_ms"] = 1_000 * baseline_s / count
            figures[f"{name}_writing_ratio"] = writing_s / baseline_s
            figures[f"{name}_total_ratio"] = (writing_s + shipping_s) / baseline_s
        rounds.append(figures)
        progress(f"round {number} is finished")
    median = {name: statistics.median(figures[name] for figures in rounds) for name in rounds[0]}
    return {"options": option_values(arguments), "rounds": rounds, "median": median}


async def _measure(workload: Workload, count: int, *, has_journal: bool) -> tuple[float, float]:
    """Return the CPU seconds of writing and of shipping."""
    with TemporaryDirectory() as folder, open_at(Path(folder, "store"), CORE) as database:
        shipper = _shipper(Path(folder), database) if has_journal else None
        writing_s = shipping_s = 0.0
        async with aclosing(workload(database, count)) as batches:
            await anext(batches)
            if shipper is not None:
                shipper.ship()
            began_s = time.process_time()
            async for _ in batches:
                written_s = time.process_time()
                if shipper is not None:
                    shipper.ship()
                writing_s += written_s - began_s
                began_s = time.process_time()
                shipping_s += began_s - written_s
    return writing_s, shipping_s


def _shipper(folder: Path, database: Database) -> Shipper:
    keys.create_recovery_key(folder / "recovery.key")
    (folder / "target").mkdir()
    repository = Repository(FolderTarget(folder / "target"), keys.load_recovery_key(folder / "recovery.key"))
    repository.write(IDENTITY, Identity(database.keys.database_id))
    return Shipper(
        repository, database, [CORE, journal.SCHEMA, claim_schema.SCHEMA, device_schema.SCHEMA], wall_ms
    )


async def _store_claims(database: Database, count: int) -> AsyncGenerator[None]:
    async with ClaimsDatabase(database) as store:
        await store.keep_cover(claims.COVER)
        yield
        for start in range(0, count, BATCH_SIZE):
            for number in range(start, min(start + BATCH_SIZE, count)):
                await store.keep_claim(claims.CLAIM._replace(id=number.to_bytes(16), number=number))
            yield


async def _store_readings(database: Database, count: int) -> AsyncGenerator[None]:
    """Store batches with one reading from each patient's device."""
    async with DeviceDatabase(database) as store:
        await store.owner(claims.CLINIC)
        for patient in range(BATCH_SIZE):
            await home.bind(store, patient.to_bytes(16), device=f"serial|{patient}")
        yield
        for number, start in enumerate(range(0, count, BATCH_SIZE), 1):
            time_ms = START_MS + 5 * number * home.MINUTE_MS
            patients = range(min(BATCH_SIZE, count - start))
            await store.take(
                [home.reading(number, time_ms, device=f"serial|{patient}") for patient in patients], time_ms
            )
            yield
