"""`scripts/bench fhir --growth`: measure whether a write and a first search cost more in a large chart.

Each write waits until the ledger has it, so no two writes share a transaction. The large chart has many Observations
and a few Conditions, and the small chart has only those Conditions.
"""

from __future__ import annotations

import argparse
import itertools
from functools import partial
from typing import Any, Final

import aiohttp

from scripts.tooling.benchmark import ceiling, gateways
from scripts.tooling.benchmark.fhir_load import Client, new_patient, observation
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import Progress

CONDITIONS: Final = 20
LOADED_AT_ONCE: Final = 1_000
WRITES: Final = 8
TURNS: Final = 2


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    setups = [gateways.SETUPS[options.setup]]
    async with gateways.running(setups, options.workers or 1) as (gateway,), aiohttp.ClientSession() as http:
        client = Client(http, gateway.server)
        await client.log_in()
        progress(f"loading a chart of {options.chart_records} records")
        sizes = {"warm_up": 0, "small": 0, "large": options.chart_records - CONDITIONS}
        patients = {name: await load_chart(client, size) for name, size in sizes.items()}
        numbers = itertools.count(options.chart_records)

        async def write(patient: str) -> None:
            await client.create(observation(patient, next(numbers)))
            await client.server.drain()

        progress("writing and searching")
        await write(patients["warm_up"])
        write_cpu_ms = {"small": 0.0, "large": 0.0}
        with ceiling.SpeedProbe() as speed:
            for _, name in itertools.product(range(TURNS), write_cpu_ms):
                figures = await client.measure([partial(write, patients[name])] * WRITES, clients=1)
                cpu_ms = [group_ms for group, group_ms in figures["cpu_ms"].items() if group != "other_nodes"]
                write_cpu_ms[name] += sum(cpu_ms) / TURNS
            search_ms = {}
            for name, patient in patients.items():
                search = partial(client.search, f"Condition?patient={patient}", CONDITIONS)
                search_ms[name] = (await client.measure([search]))["p50_ms"]
    results = {
        "write_cpu_ms": write_cpu_ms,
        "write_ratio": write_cpu_ms["large"] / write_cpu_ms["small"],
        "first_search_ms": {name: search_ms[name] for name in write_cpu_ms},
        "check_us": speed.verify_cpu_us,
    }
    return {"options": option_values(options), "median": results}


async def load_chart(client: Client, observation_count: int, family: str = "") -> str:
    """Create a patient with this many Observations and CONDITIONS Conditions, and return their id."""
    patient = await client.create(new_patient() | ({"name": [{"family": family}]} if family else {}))
    resources = [
        {
            "resourceType": "Condition",
            "subject": {"reference": f"Patient/{patient}"},
            "code": {"text": f"Finding {number}"},
        }
        for number in range(CONDITIONS)
    ]
    resources += [observation(patient, number) for number in range(observation_count)]
    for start in range(0, len(resources), LOADED_AT_ONCE):
        await client.create_together(resources[start : start + LOADED_AT_ONCE])
    await client.server.drain()
    return patient
