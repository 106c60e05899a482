"""`scripts/bench fhir --isolation`: measure how much writes delay reads, with the gateway on a core of its own.

All the gateway's processes share the last core. The nodes, PostgreSQL and the writing clients use the other cores. One
client reads resources by id from an open chart: first alone, then while clients create Observations as fast as
the gateway accepts them, and then during large transactions. That client runs on the gateway's core, because it would
otherwise wait for the nodes.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import itertools
import json
import os
import sys
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final

import aiohttp

from scripts.tooling.benchmark import ceiling, gateways, probe
from scripts.tooling.benchmark.fhir_load import (
    CHART_RECORDS,
    CLIENTS,
    PATIENTS,
    Client,
    Request,
    latency_ms,
    new_patient,
    observation,
    send_all,
)
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import Progress

READER: Final = Path(__file__).with_name("fhir_reader.py")
WORKERS: Final = 2
TRANSACTION_RESOURCES: Final = 1_000
TRANSACTION_CLIENTS: Final = 2


def missing() -> str | None:
    """Return why the benchmark cannot run here, or None if it can."""
    return None if sys.platform == "linux" and ceiling.cores() > 1 else "it needs Linux and two cores"


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    setups, workers = [gateways.SETUPS[options.setup]], options.workers or WORKERS
    async with gateways.running(setups, workers) as (gateway,), aiohttp.ClientSession() as http:
        client = Client(http, gateway.server)
        await client.log_in()
        progress(f"creating {PATIENTS} patients")
        read_patient, *patients = [await client.create(new_patient()) for _ in range(PATIENTS + 1)]
        ids = await client.create_together(
            [observation(read_patient, number) for number in range(CHART_RECORDS)]
        )
        await client.wait_until_idle()
        *other_cores, gateway_core = sorted(os.sched_getaffinity(0))
        _pin([os.getpid(), *gateway.other_pids], other_cores)
        _pin([gateway.pid], [gateway_core])
        numbers = itertools.count()

        def next_observation(patient: str = "") -> dict[str, Any]:
            number = next(numbers)
            return observation(patient or patients[number % PATIENTS], number)

        async def create() -> None:
            await client.create(next_observation())

        async def post_transaction() -> None:
            patient = await client.create(new_patient())
            await client.create_together([next_observation(patient) for _ in range(TRANSACTION_RESOURCES)])

        figures: dict[str, Any] = {}
        for name, write, clients, resources_per_write in (
            ("idle", create, 0, 0),
            ("creates", create, CLIENTS, 1),
            ("transactions", post_transaction, TRANSACTION_CLIENTS, TRANSACTION_RESOURCES),
        ):
            progress(f"reading: {name}")
            await client.log_in()
            job = {
                "url": client.server.url,
                "headers": client.headers,
                "paths": [f"Observation/{resource_id}" for resource_id in ids],
                "first_path": f"Observation?patient={read_patient}",
                "core": gateway_core,
                "seconds": options.seconds,
            }
            durations_s, writes_per_s = await _read_during(job, write, clients)
            figures[name] = latency_ms(durations_s) | {
                "reads": len(durations_s),
                "written_per_second": writes_per_s * resources_per_write,
            }
            figures[name]["p99_to_idle"] = figures[name]["p99_ms"] / figures["idle"]["p99_ms"]
    return {"options": option_values(options), "median": figures}


async def _read_during(job: dict[str, Any], write: Request, clients: int) -> tuple[list[float], float]:
    """Run the reader while clients repeat a write. Return the reads' durations, and the writes per second."""
    pipe = asyncio.subprocess.PIPE
    reader = await asyncio.create_subprocess_exec(sys.executable, "-P", READER, stdin=pipe, stdout=pipe)
    try:
        if reader.stdin is None or reader.stdout is None:
            raise RuntimeError("asyncio did not create the pipes")
        reader.stdin.write(f"{json.dumps(job)}\n".encode())
        await reader.stdout.readline()  # The reader has warmed up.
        started_s, output = time.perf_counter(), asyncio.ensure_future(reader.stdout.read())
        writes = itertools.takewhile(lambda _: not output.done(), itertools.repeat(write))
        write_count = len(await send_all(writes, clients))
        return json.loads(await output), write_count / (time.perf_counter() - started_s)
    finally:
        with contextlib.suppress(ProcessLookupError):
            reader.kill()
        await reader.wait()


def _pin(pids: Iterable[int], cores: Sequence[int]) -> None:
    """Restrict all threads of these processes and their descendants to some cores."""
    for process in itertools.chain.from_iterable(map(probe.process_tree, pids)):
        with contextlib.suppress(FileNotFoundError):
            for thread_id in os.listdir(f"/proc/{process.pid}/task"):
                with contextlib.suppress(ProcessLookupError):
                    os.sched_setaffinity(int(thread_id), cores)
