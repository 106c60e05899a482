"""Run pytest once for each requested tier. tests/support/running/tiers.py decides which tests belong to a tier.

After several tiers, the last line adds up their results in pytest's format. The exit status is that of the first tier
that failed. A failed test is never retried.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import time
import tomllib
import xml.etree.ElementTree as ElementTree
from collections import Counter
from pathlib import Path

from scripts.tooling import ROOT

TIERS_OF_FLAG = {
    "--all": ("default", "integration", "extended", "safety"),
    "--integration": ("integration",),
    "--extended": ("extended",),
    "--safety": ("safety",),
    "--soak": ("soak",),
}
SERIAL_TIERS = ("safety", "soak")
"""Each test of these tiers uses the whole machine."""
PLUGINS = (
    "-p",
    "scripts.tooling.testing.progress_bar",
    "-p",
    "scripts.tooling.testing.ci_output",
    "-p",
    "tests.support.running.preloaded",
)
WORKERS_MAX = 8
CHANGED = "--changed"
PATHS_SHOWN_MAX = 5
PASSED, FAILED, USAGE_ERROR, NO_TESTS_COLLECTED = 0, 1, 4, 5


def main(arguments: list[str]) -> int:
    tiers = list(dict.fromkeys(tier for flag in arguments for tier in TIERS_OF_FLAG.get(flag, ())))
    arguments = [argument for argument in arguments if argument not in TIERS_OF_FLAG]
    if any(argument.partition("=")[0] == CHANGED for argument in arguments):
        return _run_changed(tiers, *_split_revision(arguments))
    if _has_only_options(arguments):
        _compile_tests()
        if {"integration", "extended"} & {*tiers}:
            _install_conformance_tools()
    if len(tiers) > 1:
        return _run_tiers({tier: [] for tier in tiers}, arguments)
    return _pytest(tiers[0] if tiers else None, arguments)


def _split_revision(arguments: list[str]) -> tuple[str, list[str]]:
    """Return the revision that follows `--changed`, by default HEAD, and the arguments for pytest."""
    index = [argument.partition("=")[0] for argument in arguments].index(CHANGED)
    revision, later_arguments = arguments[index].partition("=")[2], arguments[index + 1 :]
    if not revision and later_arguments and not later_arguments[0].startswith("-"):
        revision, *later_arguments = later_arguments
    return revision or "HEAD", [*arguments[:index], *later_arguments]


def _run_changed(tiers: list[str], revision: str, arguments: list[str]) -> int:
    """Print and run the tests that the changes since a revision can affect. Tier flags narrow the selection."""
    from tests.support.running import changes

    try:
        paths = changes.changed_paths(revision)
    except changes.UnknownChanges as error:
        print(f"error: cannot list the changes since {revision}: {error}", file=sys.stderr)
        return USAGE_ERROR
    if not paths:
        print(f"Nothing has changed since {revision}. To test the last commit, use {CHANGED} HEAD~1.")
        return PASSED
    selections = {path: changes.selection_for(path) for path in paths}
    for reason in dict.fromkeys(selection.reason for selection in selections.values()):
        reason_paths = [path for path in paths if selections[path].reason == reason]
        more_text = (
            f" and {len(reason_paths) - PATHS_SHOWN_MAX} more" if len(reason_paths) > PATHS_SHOWN_MAX else ""
        )
        print(f"Changed: {', '.join(reason_paths[:PATHS_SHOWN_MAX])}{more_text}\n  {reason}")
    plan = changes.paths_by_tier(selections.values())
    plan = {tier: test_paths for tier, test_paths in plan.items() if not tiers or tier in tiers}
    for tier, test_paths in plan.items():
        print(f"Selected in the {tier} tier: {' '.join(test_paths) or 'all tests'}", flush=True)
    if not plan:
        print("No test is selected.")
        return PASSED
    if not all(plan.values()):
        _compile_tests()
    if [] in (plan.get("integration"), plan.get("extended")):
        _install_conformance_tools()
    status = _run_tiers(plan, arguments)
    if status == NO_TESTS_COLLECTED and not arguments:
        print(
            "These tiers have no test in the selected files. To run a test of the soak tier, name its file."
        )
        return PASSED
    return status


def _compile_tests() -> None:
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))
    folders = settings["tool"]["pytest"]["ini_options"]["testpaths"]
    subprocess.run(
        [sys.executable, "-m", "scripts.tooling.testing.precompile", *folders], cwd=ROOT, check=False
    )


def _install_conformance_tools() -> None:
    """Install the tools before any test's timeout starts. If this fails, the tests that need them fail."""
    subprocess.run([sys.executable, "-m", "tests.conformance.tools"], cwd=ROOT, check=False)


def _run_tiers(paths_by_tier: dict[str, list[str]], arguments: list[str]) -> int:
    """Run each tier on its paths, or run all of its tests if it has no paths. Only an interrupt stops later tiers."""
    started_s = time.monotonic()
    statuses: list[int] = []
    with tempfile.TemporaryDirectory() as folder:
        for tier, paths in paths_by_tier.items():
            print(f"The {tier} tier:", flush=True)
            statuses.append(_pytest(tier, [*arguments, f"--junitxml={folder}/{tier}.xml", *paths]))
            if statuses[-1] not in (PASSED, FAILED, NO_TESTS_COLLECTED):
                print(f"pytest exited with status {statuses[-1]}. No further tier was run.", flush=True)
                break
        else:
            print(_summary(sorted(Path(folder).iterdir()), time.monotonic() - started_s))
    # A path or -k may select nothing in one tier. That is an error only if it selects nothing in any tier.
    statuses = [status for status in statuses if status != NO_TESTS_COLLECTED] or [NO_TESTS_COLLECTED]
    return next((status for status in statuses if status != PASSED), PASSED)


def _pytest(tier: str | None, arguments: list[str]) -> int:
    """Run pytest in the project's root, and return its exit status as a shell reports it."""
    options = [*PLUGINS, *([f"--tier={tier}"] if tier else [])]
    if tier not in SERIAL_TIERS and "--pdb" not in arguments:
        options += ["-n", str(_worker_count(tier, arguments)), "--dist", "worksteal"]
    command = [sys.executable, "-m", "pytest", *options, *arguments]
    status = subprocess.run(command, cwd=ROOT, check=False).returncode
    return 128 - status if status < 0 else status


def _worker_count(tier: str | None, arguments: list[str]) -> int:
    """Return one worker for each core, and a spare one for tests that wait. The default tier uses virtual time."""
    is_default = tier == "default" or (tier is None and _has_only_options(arguments))
    return min((os.cpu_count() or 1) + (0 if is_default else 1), WORKERS_MAX)


def _has_only_options(arguments: list[str]) -> bool:
    return all(argument.startswith("-") for argument in arguments)


def _summary(reports: list[Path], seconds: float) -> str:
    counts: Counter[str] = Counter()
    for report in reports:
        for case in ElementTree.parse(report).iter("testcase"):
            counts.update({child.tag for child in case} & {"failure", "error", "skipped"} or {"passed"})
    labels_by_tag = {"failure": "failed", "passed": "passed", "skipped": "skipped", "error": "errors"}
    parts = [f"{counts[tag]} {label}" for tag, label in labels_by_tag.items() if counts[tag]]
    text = f" {', '.join(parts) or 'no tests ran'} in {seconds:.2f}s "
    return text.center(shutil.get_terminal_size().columns, "=")


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
