"""`scripts/bench overload`: measure a network's throughput while the load far exceeds its capacity.

Each round measures the peak throughput on a new cluster, and then sends a multiple of that load to another cluster. The
clients neither wait for responses nor obey `retry_after_ms`. The window begins once the nodes' queues are full, because
until then the nodes verify the signatures of transactions that they commit only later.
"""

from __future__ import annotations

import argparse
from typing import Any, Final

from scripts.tooling.benchmark import rounds
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import Progress

FILLING_S: Final = 12.0


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    round_figures = []
    for _ in range(options.rounds):
        shared_options = {"seconds": options.seconds, "batch": options.batch}
        peak_figures = await rounds.one_round(progress, **shared_options)
        rate = options.times * peak_figures["committed_tps"]
        overload_figures = await rounds.one_round(progress, rate=rate, warm_up=FILLING_S, **shared_options)
        round_figures.append(compare_to_peak(peak_figures, overload_figures))
    median = rounds.median(round_figures)
    return {
        "options": option_values(options),
        "rounds": round_figures,
        "median": median,
        "summary": f"While {median['answered_to_peak']:.1f} times the peak is answered, "
        f"{median['goodput_to_peak']:.2f} of the peak is committed.",
    }


def compare_to_peak(peak_figures: dict[str, Any], overload_figures: dict[str, Any]) -> dict[str, Any]:
    """Compute one round's figures from the results of `scripts/bench cluster` without and with overload."""
    return {
        "peak_tps": peak_figures["committed_tps"],
        "answered_to_peak": overload_figures["answered_tps"] / peak_figures["committed_tps"],
        "goodput_tps": overload_figures["committed_tps"],
        "goodput_to_peak": overload_figures["committed_tps"] / peak_figures["committed_tps"],
        "node_cpu_us": {
            "peak": peak_figures["cpu_us_per_transaction"]["node_mean"],
            "overload": overload_figures["cpu_us_per_transaction"]["node_mean"],
        },
        "load_generator_cpu_us": overload_figures["cpu_us_per_transaction"]["load_generator"],
        "private_mib": max(overload_figures["private_mib"].values()),
        "refused": overload_figures["refused"],
    }
