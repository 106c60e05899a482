"""Compare the replay rate with a loaded cluster's throughput in the same run."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from typing import Any, Final

from scripts.tooling import command_line

OPTIONS: Final = ("cluster", "--rounds", "2", "--seconds", "5", "--json")


def compare_with_cluster(steps_per_second: float, progress: Callable[[str], None]) -> dict[str, float | None]:
    """Run `scripts/bench cluster`, and compare the replay rate with its throughput.

    The ratio is None if the machine was too busy to commit anything. Raises CalledProcessError.
    """
    progress(f"scripts/bench {' '.join(OPTIONS)}")
    process = subprocess.run(
        [*command_line("benchmark.command"), *OPTIONS], stdout=subprocess.PIPE, check=True
    )
    results: dict[str, Any] = json.loads(process.stdout)
    committed_tps = float(results["median"]["committed_tps"])
    return {
        "steps_per_second": round(steps_per_second, 1),
        "committed_per_second": round(committed_tps, 1),
        "ratio": round(steps_per_second / committed_tps, 3) if committed_tps else None,
    }
