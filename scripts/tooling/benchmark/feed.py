"""`scripts/bench feed`: compare the CPU time of a hospital's HL7 v2 feed with another checkout's, in turns.

`feed_program` makes the measurements. It runs once for each version in a round, with that version's own code.
"""

from __future__ import annotations

import argparse
import asyncio
from pathlib import Path
from typing import Any, Final

import aiohttp

from scripts.tooling.benchmark import feed_program, fhir_load, hapi
from scripts.tooling.benchmark.checkouts import alternate, checkout_option, ratio_range
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import Progress, median

PROGRAM: Final = Path(__file__).with_name("feed_program.py")
TARGETS: Final = {
    "result": 0.5,
    "result_with_inbox": 0.55,
    "result_in_long_chart": 0.55,
    "burst": 0.6,
    "admission": 0.8,
    "admission_with_discovery": 1.5,
    "fhir_result": 1.0,
    "idle_second": 1.0,
}
"""The highest ratio to version 0.5.0 that each load should have."""
HAPI_WARM_UP_RESULTS: Final = 600
"""Java compiles HAPI's code while it runs, so HAPI gets these results first, as fast as it takes them."""


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add this benchmark's options."""
    add = parser.add_argument
    add(
        "--against",
        type=checkout_option,
        metavar="FOLDER",
        help="the other checkout (default: the previous release)",
    )
    add("--rounds", type=int, default=3, help="rounds, each measuring both versions (default 3)")
    add("--messages", type=int, default=20, help="messages in each paced load (default 20)")
    add("--patients", type=int, default=200, help="patients in the burst (default 200)")
    add("--chart-records", type=int, default=2_700, help="earlier records in the long chart (default 2,700)")
    add("--without-hapi", action="store_true", help="do not send the results to HAPI FHIR")


def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures. Times are in milliseconds."""
    left_out = "--without-hapi was given" if options.without_hapi else hapi.missing()
    sizes = (options.messages, options.patients, options.chart_records)
    rounds = list(alternate(options.against, options.rounds, progress, PROGRAM, *sizes))
    lines = [
        f"{load}: {ratio_range(rounds, 'ratio', load)}, target {target:g}" for load, target in TARGETS.items()
    ]
    if left_out:
        lines.append(f"HAPI was left out: {left_out}")
    else:
        progress("HAPI")
        for figures, hapi_ms in zip(rounds, asyncio.run(_hapi_costs_ms(options)), strict=True):
            figures["hapi"] = {"fhir_result": hapi_ms}
            figures["ratio_to_hapi"] = {
                name: figures[name]["fhir_result"] / hapi_ms for name in ("baseline", "current")
            }
        lines += [
            f"fhir_result, {name} to HAPI: {ratio_range(rounds, 'ratio_to_hapi', name)}"
            for name in ("baseline", "current")
        ]
    return {
        "options": option_values(options),
        "rounds": rounds,
        "median": median(rounds),
        "summary": "\n".join(lines),
    }


async def _hapi_costs_ms(options: argparse.Namespace) -> list[float]:
    """Return the CPU time of HAPI and its database for one result, in each round."""
    async with hapi.running() as server, aiohttp.ClientSession() as http:
        client = fhir_load.Client(http, server)
        meter = feed_program.Meter(server.drain, lambda: sum(server.cpu_s().values()))
        patient_ids = [await client.create(fhir_load.new_patient()) for _ in range(HAPI_WARM_UP_RESULTS)]
        await feed_program.post_results(client, patient_ids)
        await server.prepare()
        await meter.measure_idle()
        return [
            await feed_program.fhir_result_cost_ms(client, meter, options.messages)
            for _ in range(options.rounds)
        ]
