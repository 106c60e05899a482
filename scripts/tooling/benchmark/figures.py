"""`scripts/bench figures`: run the benchmarks behind docs/performance.md, and write that page's tables.

Each benchmark runs in a process of its own. Its result is saved with its commit, so a benchmark that has failed can be
repeated alone. The tables never mix the results of different commits.
"""

from __future__ import annotations

import argparse
import json
import platform
import re
import shlex
import statistics
import subprocess
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import psutil  # type: ignore[import-untyped]

from consilium.ledger import compiled
from scripts.tooling import ROOT, command_line
from scripts.tooling.benchmark import ceiling
from scripts.tooling.benchmark.figure_tables import TABLES, markdown_table
from scripts.tooling.benchmark.rounds import Progress

PAGE: Final = ROOT / "docs" / "performance.md"
BENCHMARKS: Final = {
    "hapi": "peers --fhir",
    "growth": "fhir --growth",
    "isolation": "fhir --isolation --seconds 6",
    "portal": "portal --rounds 2 --records 100 --lines 250",
    "waits": "access --waits --repeats 3",
    "cometbft": "peers --rounds 3 --seconds 3",
    "bulk": "bulk --patients 600",
}
_TABLE: Final = re.compile(
    r"(<!-- written by scripts/bench: (\w+) -->\n).*?(<!-- end of figures -->)", re.DOTALL
)


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the command's options."""
    add = parser.add_argument
    add(
        "--only",
        nargs="*",
        choices=list(BENCHMARKS),
        default=list(BENCHMARKS),
        help="run only these benchmarks, and take the others' saved results of this commit",
    )
    add(
        "--results",
        type=Path,
        default=ROOT / "build" / "benchmarks",
        help="the folder for the saved results (default build/benchmarks)",
    )
    add("--commit", help="with an empty --only: write the tables from this commit's saved results")


def run(options: argparse.Namespace, progress: Progress) -> int:
    """Run the benchmarks, rewrite the page, and return the exit status."""
    if options.commit and options.only:
        raise SystemExit("error: --commit needs --only without a benchmark")
    commit = options.commit or _commit()
    folder = options.results / commit
    folder.mkdir(parents=True, exist_ok=True)
    for name in options.only:
        progress(f"== scripts/bench {BENCHMARKS[name]}")
        path = folder / f"{name}.json"
        path.unlink(missing_ok=True)
        if (result := _measure(BENCHMARKS[name], progress)) is not None:
            path.write_text(json.dumps(result, indent=1), encoding="utf-8")
    results = {
        name: json.loads(path.read_text(encoding="utf-8"))
        for name in BENCHMARKS
        if (path := folder / f"{name}.json").exists()
    }
    if results:
        PAGE.write_text(with_figures(PAGE.read_text(encoding="utf-8"), commit, results), encoding="utf-8")
        progress(f"wrote {PAGE.relative_to(ROOT)}; {folder} has every figure")
    if missing := [name for name in BENCHMARKS if name not in results]:
        progress(f"not measured; repeat with: scripts/bench figures --only {' '.join(missing)}")
    return 1 if missing else 0


def with_figures(page: str, commit: str, results: Mapping[str, Any]) -> str:
    """Return the page with its generated passages replaced."""

    def passage(name: str) -> str:
        if name == "machine":
            return _machine(commit, results)
        if name not in results:
            return "This run did not measure these figures."
        result = results[name]
        return (
            f"{markdown_table(TABLES[name](result))}\n\n"
            f"Command: `scripts/bench {result['command']}`. One check took {result['check_us']:.0f} µs."
        )

    return _TABLE.sub(lambda match: f"{match[1]}{passage(match[2])}\n{match[3]}", page)


def _measure(command: str, progress: Progress) -> dict[str, Any] | None:
    started_s = time.perf_counter()
    with ceiling.SpeedProbe() as speed:
        process = subprocess.run(
            [*command_line("benchmark.command"), *shlex.split(command), "--json"],
            stdout=subprocess.PIPE,
            check=False,
        )
    took_s = time.perf_counter() - started_s
    result = (
        {"left_out": f"exit status {process.returncode}"}
        if process.returncode
        else json.loads(process.stdout)
    )
    progress(f"== {result.get('left_out', 'finished')} after {took_s:.0f} s")
    if "left_out" in result:
        return None
    return {
        **result,
        "command": command,
        "check_us": speed.verify_cpu_us,
        "took_s": took_s,
        "machine": _hardware(),
    }


def _commit() -> str:
    """Return the commit's short id, marked if anything but documentation has changed since."""

    def git(*arguments: str) -> str:
        return subprocess.run(
            ["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=True
        ).stdout.strip()

    is_changed = git("status", "--porcelain", "--untracked-files=no", "--", ".", ":!*.md", ":!docs/pictures")
    return git("rev-parse", "--short=9", "HEAD") + ("-modified" if is_changed else "")


def _hardware() -> str:
    cpu_info = Path("/proc/cpuinfo")
    model = (
        re.search(r"model name\s*: (.+)", cpu_info.read_text(encoding="utf-8")) if cpu_info.exists() else None
    )
    temporary_folder = Path(tempfile.gettempdir()).resolve()
    mounts = [
        mount
        for mount in psutil.disk_partitions(all=True)
        if temporary_folder.is_relative_to(mount.mountpoint)
    ]
    file_system = max(mounts, key=lambda mount: len(mount.mountpoint)).fstype
    return (
        f"{ceiling.cores()} cores ({model[1] if model else platform.machine()}), Python {platform.python_version()} "
        f"{'without' if compiled.loops is None else 'with'} the Rust extension, and all data on {file_system}"
    )


def _machine(commit: str, results: Mapping[str, Any]) -> str:
    minutes = sum(result["took_s"] for result in results.values()) / 60
    hardware = statistics.mode(result["machine"] for result in results.values())
    return f"These figures are from commit `{commit}`. The run took {minutes:.0f} minutes, with\n{hardware}."
