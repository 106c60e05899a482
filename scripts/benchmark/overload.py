"""`scripts/bench overload`: measure a network's throughput while the load far exceeds its capacity.

Each round measures the peak on a new cluster, then offers a multiple of it to another, by clients that neither wait for
answers nor heed `retry_after_ms`. The window begins once the nodes' queues are full: until then they check signatures
of what they commit later.
"""

from __future__ import annotations

import argparse
from typing import Any, Final

from scripts.benchmark import rounds
from scripts.benchmark.report import given
from scripts.benchmark.rounds import Progress

FILLING_S: Final = 12.0


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    found = []
    for _ in range(options.rounds):
        common = {"seconds": options.seconds, "batch": options.batch}
        peak = await rounds.one_round(progress, **common)
        rate = options.times * peak["committed_tps"]
        flooded = await rounds.one_round(progress, rate=rate, warm_up=FILLING_S, **common)
        found.append(compared(peak, flooded))
    median = rounds.median(found)
    return {
        "options": given(options),
        "rounds": found,
        "median": median,
        "summary": f"While {median['answered_to_peak']:.1f} times the peak is answered, "
        f"{median['goodput_to_peak']:.2f} of the peak is committed.",
    }


def compared(peak: dict[str, Any], flooded: dict[str, Any]) -> dict[str, Any]:
    """Compute one round's figures from the results of `scripts/bench cluster` without and with overload."""
    return {
        "peak_tps": peak["committed_tps"],
        "answered_to_peak": flooded["answered_tps"] / peak["committed_tps"],
        "goodput_tps": flooded["committed_tps"],
        "goodput_to_peak": flooded["committed_tps"] / peak["committed_tps"],
        "node_cpu_us": {
            "peak": peak["cpu_us_per_transaction"]["node_mean"],
            "overload": flooded["cpu_us_per_transaction"]["node_mean"],
        },
        "load_generator_cpu_us": flooded["cpu_us_per_transaction"]["load_generator"],
        "private_mib": max(flooded["private_mib"].values()),
        "refused": flooded["refused"],
    }
