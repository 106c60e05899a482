"""Run pytest without clusters and with them, and sum up as one run.

Without arguments it leaves out what takes long, and still walks the whole path on a real cluster: a verdict within
minutes. `--all`, as `.ci/run` says, leaves out nothing.

Cluster tests start real processes with real timeouts, and often wait: three run at a time, and no more, since beside
many their failures would mean nothing. With `--all` and no other argument, tests that only compute take what these
leave of the cores: they do not mind being kept waiting. The last line counts all runs, in pytest's own words; the
status is that of the first run that failed.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import tempfile
import time
import xml.etree.ElementTree as ElementTree
from collections import Counter
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
NO_TESTS_COLLECTED = 5
ALL = "--all"
CLUSTERS = "tests/cluster"
"""All tests of this folder start clusters."""
CLUSTER_MARK = "mark.cluster"
FOLDERS = ("tests", "applications")
"""Where tests are."""
QUICK_CLUSTERS = "tests/cluster/test_path.py"
"""Of the clusters, what a run without arguments starts."""
BAR = ("-p", "scripts._test_bar")
PRELOADED = ("-p", "tests.preloaded")
"""Starts nodes some three times as fast."""
AT_A_TIME = ("-n", "3", "--dist", "worksteal")
CLUSTERS_CORES = 2
"""So many are kept busy by the clusters."""
WORKERS_BEYOND_CORES = 2
"""Tests without clusters wait for almost half of their time, for disks and for blocks of a node in memory."""
COMPUTING = (
    "tests/architecture",
    "tests/scenarios",
    "tests/simulation",
    "tests/unit/consensus",
    "tests/unit/contracts",
    "tests/unit/ledger",
    "tests/vectors",
)
"""Folders of tests that wait for nothing."""
BESIDE_OTHERS = ("--timeout=600",)
"""Whoever leaves the cores to others may take longer."""
NICENESS = 3
"""Of the tests beside others: nodes go first, and on two cores all end at about the same time."""
SHOWN_EVERY_S = 1.0
ONE_RUN_ARGUMENTS = {
    "-m",
    "-h",
    "-V",
    "--help",
    "--version",
    "--markers",
    "--fixtures",
    "--collect-only",
    "--co",
    "--pdb",
}
"""With these the caller has said what to run, or wants no tests at all: one pytest, untouched."""


def main(arguments: list[str]) -> int:
    if any(argument.split("=")[0] in ONE_RUN_ARGUMENTS for argument in arguments):
        return _pytest(arguments)
    started = time.monotonic()
    selection = [argument for argument in arguments if argument != ALL]
    if not selection:
        subprocess.run([sys.executable, "-m", "scripts._test_compile", *FOLDERS], cwd=ROOT, check=False)
    with tempfile.TemporaryDirectory() as name:
        reports = Path(name)
        statuses = _everything(reports) if arguments == [ALL] else _chosen(reports, arguments)
        counts = _counts(sorted(reports.iterdir()))
    if not arguments:
        print(f"What takes long was left out: scripts/test {ALL} runs everything.")
    print(_summary(counts, time.monotonic() - started))
    statuses = [status for status in statuses if status != NO_TESTS_COLLECTED]
    return next((status for status in statuses if status != 0), 0 if statuses else NO_TESTS_COLLECTED)


def _everything(reports: Path) -> list[int]:
    """The clusters, then the other tests that wait; beside both, those that compute."""
    cores = os.cpu_count() or 1
    spare = ["-n", str(cores - CLUSTERS_CORES)] if cores > CLUSTERS_CORES + 1 else []
    computing = [*_marked("not cluster", reports / "computing.xml"), *BESIDE_OTHERS, *spare, *COMPUTING]
    clusters = [*BAR, *PRELOADED, *_marked("cluster", reports / "clusters.xml"), *AT_A_TIME]
    others = [*BAR, *_marked("not cluster", reports / "others.xml"), *_workers()]
    return _beside(
        computing,
        [*clusters, *_files_with_clusters()],
        [*others, *(f"--ignore={folder}" for folder in COMPUTING)],
    )


def _chosen(reports: Path, arguments: list[str]) -> list[int]:
    """Of what the arguments choose, or of what is quick where there are none: the tests without clusters, then those
    with."""
    quick = not arguments
    arguments = [argument for argument in arguments if argument != ALL]
    without = _marked("not cluster and not slow" if quick else "not cluster", reports / "others.xml")
    workers = [] if any(argument.startswith("-n") for argument in arguments) else _workers()
    # Whoever says how many tests run at a time means those without clusters: these run one after the other then.
    at_a_time = AT_A_TIME if workers and not quick else ("-p", "no:xdist")
    clusters = [*BAR, *PRELOADED, *_marked("cluster", reports / "clusters.xml"), *at_a_time]
    return _in_turn(
        [*BAR, *without, *workers, *arguments],
        [*clusters, *([QUICK_CLUSTERS] if quick else _serial(arguments))],
    )


def _marked(expression: str, report: Path) -> list[str]:
    return ["-m", expression, f"--junitxml={report}"]


def _workers() -> list[str]:
    return ["-n", str((os.cpu_count() or 1) + WORKERS_BEYOND_CORES)]


def _files_with_clusters() -> list[str]:
    """Where they are: to look through all tests for them once more would take half a minute."""
    files = (path for folder in FOLDERS for path in sorted((ROOT / folder).rglob("test_*.py")))
    marked = [str(path.relative_to(ROOT)) for path in files if CLUSTER_MARK in path.read_text("utf-8")]
    return [CLUSTERS, *(path for path in marked if not path.startswith(CLUSTERS))]


def _pytest(arguments: list[str]) -> int:
    """One run from the project's root; paths among the arguments are relative to it."""
    return _status(subprocess.run([sys.executable, "-m", "pytest", *arguments], cwd=ROOT, check=False))


def _in_turn(*runs: list[str]) -> list[int]:
    """One after the other, until one is interrupted or cannot run."""
    statuses: list[int] = []
    for run in runs:
        statuses.append(_pytest(run))
        if statuses[-1] not in (0, 1, NO_TESTS_COLLECTED):
            print(f"pytest ended with status {statuses[-1]}: what was to follow has not run.", flush=True)
            break
    return statuses


def _beside(background: list[str], *runs: list[str]) -> list[int]:
    """Runs in turn, and one in the background meanwhile. What that one says is shown once they have ended."""
    command = ["nice", "-n", str(NICENESS), sys.executable, "-m", "pytest", *background]
    with tempfile.NamedTemporaryFile() as said, open(said.name, encoding="utf-8", errors="replace") as heard:
        process = subprocess.Popen(command, cwd=ROOT, stdout=said, stderr=said)
        try:
            statuses = _in_turn(*runs)
        finally:
            ended = False
            while not ended:
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(SHOWN_EVERY_S)
                ended = process.returncode is not None
                print(heard.read(), end="", flush=True)
    return [*statuses, _status(process)]


def _status(process: subprocess.Popen[bytes] | subprocess.CompletedProcess[bytes]) -> int:
    """As a shell tells it."""
    return 128 - process.returncode if process.returncode < 0 else process.returncode


def _serial(arguments: list[str]) -> list[str]:
    """The arguments without xdist's, which the serial run does not know."""
    kept: list[str] = []
    skip_value = False
    for argument in arguments:
        if skip_value or argument.startswith(("-n", "--dist", "--maxprocesses")):
            skip_value = argument in ("-n", "--numprocesses", "--dist", "--maxprocesses") and not skip_value
            continue
        kept.append(argument)
    return kept


def _counts(reports: list[Path]) -> Counter[str]:
    counts: Counter[str] = Counter()
    for report in reports:
        if not report.is_file():
            continue
        for case in ElementTree.parse(report).iter("testcase"):
            outcomes = {child.tag for child in case} & {"failure", "error", "skipped"}
            counts.update(outcomes or {"passed"})
    return counts


def _summary(counts: Counter[str], seconds: float) -> str:
    words = [("failure", "failed"), ("passed", "passed"), ("skipped", "skipped"), ("error", "errors")]
    parts = [f"{counts[tag]} {word}" for tag, word in words if counts[tag]]
    text = f" {', '.join(parts) or 'no tests ran'} in {seconds:.2f}s "
    return text.center(int(os.environ.get("COLUMNS", "80")), "=")


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
