"""Compare the replay rate with a loaded cluster's throughput in the same run."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

BENCH: Final = Path(__file__).resolve().parents[1] / "_bench.py"
OPTIONS: Final = ("cluster", "--rounds", "2", "--seconds", "5", "--json")


def compare_with_cluster(steps_per_second: float, progress: Callable[[str], None]) -> dict[str, float | None]:
    """Runs `scripts/bench cluster`. Where the machine was too busy to commit anything, there is no ratio. Raises
    CalledProcessError."""
    progress(f"scripts/bench {' '.join(OPTIONS)}")
    done = subprocess.run([sys.executable, BENCH, *OPTIONS], stdout=subprocess.PIPE, check=True)
    found: dict[str, Any] = json.loads(done.stdout)
    committed = float(found["median"]["committed_tps"])
    return {
        "steps_per_second": round(steps_per_second, 1),
        "committed_per_second": round(committed, 1),
        "ratio": round(steps_per_second / committed, 3) if committed else None,
    }
