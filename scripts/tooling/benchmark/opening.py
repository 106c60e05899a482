"""`scripts/bench opening`: compare loading and opening a long chart with the previous release, in turns.

`opening_program` makes the measurements. It runs once for each version in a round, with that version's own code.
With `--classical`, the baseline is this version without its protection against a quantum computer.
"""

from __future__ import annotations

import argparse
import json
import shutil
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

from scripts.tooling import ROOT
from scripts.tooling.benchmark.checkouts import previous_checkout, run_program
from scripts.tooling.benchmark.fhir_load import synthea_bundles
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import Progress, median

PROGRAM: Final = Path(__file__).with_name("opening_program.py")
SAMPLES: Final = 24
CLASSICAL_OVERRIDES: Final = {
    "node/stores/encryption.py": "def with_encryption(store, wallet, store_name): return store\n",
    "src/consilium/client/rpc/institutions.py": "async def _fetch_key(send, source, encryption_key): return None\n",
}
"""Definitions that switch off the encryption of the vault and the key shares, and the hybrid encryption of calls."""


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add this benchmark's options."""
    add = parser.add_argument
    add("--records", type=int, default=5_000, help="Synthea's records in the chart (default 5,000)")
    add("--rounds", type=int, default=1, help="rounds, each measuring both versions (default 1)")
    add(
        "--classical",
        action="store_true",
        help="compare with this version without encrypted stores and hybrid calls",
    )


def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    rounds = []
    with tempfile.TemporaryDirectory(prefix="consilium-opening-") as folder_name:
        chart = Path(folder_name, "chart.json")
        chart.write_text(json.dumps(long_chart(options.records)), encoding="utf-8")
        copy_baseline = _classical_checkout if options.classical else previous_checkout
        checkouts = (copy_baseline(Path(folder_name, "baseline")), ROOT)
        for number in range(1, options.rounds + 1):
            progress(f"round {number} of {options.rounds}")
            # A machine's speed drifts by more than the protection costs, so that pair runs at the same time.
            with ThreadPoolExecutor(2 if options.classical else 1) as threads:
                baseline, current = threads.map(
                    lambda checkout: run_program(checkout, PROGRAM, chart), checkouts
                )
            ratios = {row: cost["total"] / baseline[row]["total"] for row, cost in current.items()}
            baseline_name = "classical" if options.classical else "previous"
            rounds.append({"ratio": ratios, baseline_name: baseline, "current": current})
    return {"options": option_values(options), "rounds": rounds, "median": median(rounds)}


def long_chart(record_count: int) -> dict[str, Any]:
    """Return a transaction that joins the histories of several of Synthea's patients into one chart."""
    entries: list[dict[str, Any]] = []
    while len(entries) < record_count:
        for bundle in synthea_bundles(SAMPLES):
            patient, *history = bundle["entry"]
            entries = entries or [patient]
            entries += json.loads(json.dumps(history).replace(patient["fullUrl"], entries[0]["fullUrl"]))
    return {"resourceType": "Bundle", "type": "transaction", "entry": entries[:record_count]}


def _classical_checkout(folder: Path) -> Path:
    """Copy this version with its compiled extension, and apply CLASSICAL_OVERRIDES."""
    shutil.copytree(ROOT, folder, symlinks=True, ignore=shutil.ignore_patterns(".*", "node_modules", "build"))
    for path, definition in CLASSICAL_OVERRIDES.items():
        with (folder / path).open("a", encoding="utf-8") as module:
            module.write(definition)
    return folder
