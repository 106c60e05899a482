"""Run a measuring program with the code of this checkout or of another one."""

from __future__ import annotations

import argparse
import itertools
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, Final

from consilium.ledger import compiled
from scripts.tooling import ROOT
from scripts.tooling.benchmark.rounds import Progress
from tests.support.copying import PREVIOUS_RELEASE, released

PROGRAM_TIMEOUT_S: Final = 1_800
BUILD_SCRIPT: Final = "scripts/tooling/distribution/extension_build.py"


def previous_checkout(folder: Path) -> Path:
    """Copy the previous release, and build its own compiled extension if this version uses one."""
    shutil.copytree(released(PREVIOUS_RELEASE).parent, folder, symlinks=True)
    if compiled.loops is not None:
        # The release's own script does not work with today's cargo.
        build_script = shutil.copy(ROOT / BUILD_SCRIPT, folder / BUILD_SCRIPT)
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
            progress(f"round {number} of {round_count}")
            costs = run_in_turns(dict(versions), program, *arguments)
            versions.reverse()  # A machine that speeds up or slows down must not always favour one version.
            ratios = {load: cost / costs["baseline"][load] for load, cost in costs["current"].items()}
            progress(", ".join(f"{load} {ratio:.2f}" for load, ratio in ratios.items()))
            yield {"ratio": ratios, **costs}


def ratio_range(rounds: list[dict[str, Any]], group: str, load: str) -> str:
    """Return the median of a ratio with its range, such as `0.50 (0.40 to 0.60)`."""
    ratios = [figures[group][load] for figures in rounds]
    return f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"


def run_program(checkout: Path, program: Path, *arguments: object) -> Any:
    """Return the figures of a program that runs alone."""
    return run_in_turns({"only": checkout}, program, *arguments)["only"]


def run_in_turns(checkouts: Mapping[str, Path], program: Path, *arguments: object) -> dict[str, Any]:
    """Run a program with each checkout, and return the figures that it prints as its last line.

    A program that prints an empty line waits for a line of input, and the next checkout continues meanwhile. Both then
    measure each load within seconds of each other, so a change in the machine's speed affects them alike.
    """
    figures: dict[str, Any] = {}
    with ExitStack() as stack:
        runs = {
            name: stack.enter_context(closing(_turns(checkout, program, arguments)))
            for name, checkout in checkouts.items()
        }
        for name in itertools.cycle(runs):
            if name not in figures and (last_line := next(runs[name])):
                figures[name] = json.loads(last_line)
                if figures[name].pop("is_compiled") != (compiled.loops is not None):
                    raise RuntimeError(
                        "only one version uses the compiled extension; set CONSILIUM_COMPILED=0"
                    )
            if len(figures) == len(runs):
                break
    return figures


def _turns(checkout: Path, program: Path, arguments: Sequence[object]) -> Generator[str]:
    """Yield an empty string whenever the program pauses, and finally its last line."""
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join((str(checkout / "src"), str(checkout)))}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    command = [sys.executable, "-P", str(program), *map(str, arguments)]
    last_line = ""
    with subprocess.Popen(
        command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        watchdog = threading.Timer(2 * PROGRAM_TIMEOUT_S, process.kill)
        watchdog.start()
        try:
            for line in process.stdout or ():
                if line.strip():
                    last_line = line
                else:
                    yield ""
                    print(file=process.stdin, flush=True)
        finally:
            watchdog.cancel()
    if process.returncode or not last_line:
        raise subprocess.CalledProcessError(process.returncode, command)
    yield last_line
