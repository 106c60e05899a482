"""Run a measuring program with the code of this checkout or of another one."""

from __future__ import annotations

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from consilium.ledger import compiled
from scripts.tooling import ROOT
from scripts.tooling.benchmark.rounds import Progress
from tests.support.copying import PREVIOUS_RELEASE, released

PROGRAM_TIMEOUT_S: Final = 1_800


def previous_checkout(folder: Path) -> Path:
    """Copy the previous release, and build its own compiled extension if this version uses one."""
    shutil.copytree(released(PREVIOUS_RELEASE).parent, folder, symlinks=True)
    if compiled.loops is not None:
        build_script = folder / "scripts/tooling/distribution/extension_build.py"
        subprocess.run([sys.executable, "-I", build_script], check=True, timeout=PROGRAM_TIMEOUT_S)
    return folder


def checkout_option(folder: str) -> str:
    """Refuse a folder without the product, because Python would silently import this checkout instead."""
    if not Path(folder, "src", "consilium").is_dir():
        raise argparse.ArgumentTypeError(f"{folder} is not a checkout of Consilium")
    return str(Path(folder).resolve())


def alternate(
    other_folder: str | None, round_count: int, progress: Progress, program: Path, *arguments: object
) -> Iterator[dict[str, Any]]:
    """Run a program with another checkout and with this one, and yield each round's figures with their ratios.

    Without a folder, the other checkout is the previous release.
    """
    with tempfile.TemporaryDirectory(prefix="consilium-baseline-") as folder:
        other = Path(other_folder) if other_folder else previous_checkout(Path(folder, "baseline"))
        versions = [("baseline", other), ("current", ROOT)]
        for number in range(1, round_count + 1):
            costs = {}
            for name, checkout in versions:
                progress(f"round {number} of {round_count}: {name}")
                costs[name] = run_program(checkout, program, *arguments)
            versions.reverse()  # A machine that speeds up or slows down must not always favour one version.
            ratios = {load: cost / costs["baseline"][load] for load, cost in costs["current"].items()}
            progress(", ".join(f"{load} {ratio:.2f}" for load, ratio in ratios.items()))
            yield {"ratio": ratios, **costs}


def ratio_range(rounds: list[dict[str, Any]], group: str, load: str) -> str:
    """Return the median of a ratio with its range, such as `0.50 (0.40 to 0.60)`."""
    ratios = [figures[group][load] for figures in rounds]
    return f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"


def run_program(checkout: Path, program: Path, *arguments: object) -> Any:
    """Return the figures that a program prints as its last line, with `is_compiled` checked and removed."""
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join((str(checkout / "src"), str(checkout)))}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    output = subprocess.check_output(
        [sys.executable, "-P", program, *map(str, arguments)], env=environment, timeout=PROGRAM_TIMEOUT_S
    )
    figures = json.loads(output.splitlines()[-1])
    if figures.pop("is_compiled") != (compiled.loops is not None):
        raise RuntimeError("only one version uses the compiled extension; set CONSILIUM_COMPILED=0")
    return figures
