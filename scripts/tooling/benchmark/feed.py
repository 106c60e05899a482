"""`scripts/bench feed`: compare the CPU time of a hospital's HL7 v2 feed with another checkout's, in turns.

`feed_program` makes the measurements. It runs once for each version in a round, with that version's own code.
"""

from __future__ import annotations

import argparse
import tempfile
from pathlib import Path
from typing import Any, Final

from scripts.tooling import ROOT
from scripts.tooling.benchmark.checkouts import previous_checkout, run_program
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import Progress, median

PROGRAM: Final = Path(__file__).with_name("feed_program.py")
TARGETS: Final = {
    "result": 0.5,
    "result_with_inbox": 0.55,
    "result_in_long_chart": 0.55,
    "burst": 0.6,
    "admission": 0.8,
    "idle_second": 1.0,
}
"""The highest ratio to version 0.5.0 that each load should have."""


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add this benchmark's options."""
    add = parser.add_argument
    add(
        "--against",
        type=_checkout,
        metavar="FOLDER",
        help="the other checkout (default: the previous release)",
    )
    add("--rounds", type=int, default=3, help="rounds, each measuring both versions (default 3)")
    add("--messages", type=int, default=20, help="messages in each paced load (default 20)")
    add("--patients", type=int, default=200, help="patients in the burst (default 200)")
    add("--chart-records", type=int, default=2_700, help="earlier records in the long chart (default 2,700)")


def _checkout(folder: str) -> str:
    """Refuse a folder without the product, because Python would silently import this checkout instead."""
    if not Path(folder, "src", "consilium").is_dir():
        raise argparse.ArgumentTypeError(f"{folder} is not a checkout of Consilium")
    return str(Path(folder).resolve())


def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures. Times are in milliseconds."""
    rounds = []
    with tempfile.TemporaryDirectory(prefix="consilium-feed-") as folder:
        other = Path(options.against) if options.against else previous_checkout(Path(folder, "baseline"))
        versions = [("baseline", other), ("current", ROOT)]
        for number in range(1, options.rounds + 1):
            costs = {}
            for name, checkout in versions:
                progress(f"round {number} of {options.rounds}: {name}")
                costs[name] = run_program(
                    checkout, PROGRAM, options.messages, options.patients, options.chart_records
                )
            versions.reverse()  # A machine that speeds up or slows down must not always favour one version.
            rounds.append(
                {"ratio": {load: costs["current"][load] / costs["baseline"][load] for load in TARGETS}}
                | costs
            )
    medians = median(rounds)
    summary = "\n".join(
        f"{load}: {medians['ratio'][load]:.2f} ({min(ratios):.2f} to {max(ratios):.2f}), target {target:g}"
        for load, target in TARGETS.items()
        for ratios in ([figures["ratio"][load] for figures in rounds],)
    )
    return {"options": option_values(options), "rounds": rounds, "median": medians, "summary": summary}
