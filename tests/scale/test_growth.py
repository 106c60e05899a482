"""No reading route, RPC method or periodic job reads more when unrelated patients are added.

For example, Maria's chart must cost the same number of rows in a network of 35 patients as in one of 17. The test
counts SQLite's instructions, the rows of the nodes' stores, and the events that clients receive.

If it fails for a new route, add a line to `samples.py`. If an operation grows, its message shows the count at the small
size, and the expected and the measured count at the large size. `python -m tests.scale.measurement` prints them all.
"""

import ast
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture.rules import PACKAGE, files_matching, source_of
from tests.scale import exceptions
from tests.scale.meter import DATABASE_STEPS, EVENTS, STORE_ROWS
from tests.support.suites import PROJECT

pytestmark = [pytest.mark.integration, pytest.mark.extended, pytest.mark.timeout(900)]

NOISE = {DATABASE_STEPS: (8, 0.02), STORE_ROWS: (24, 0.1), EVENTS: (3, 0.0)}
"""The rise that is not growth: a count, or a share of the operation's reads if that is more.

A search for one patient's events skips less often as their kind becomes common, but never exceeds her own events.
"""
DELIBERATE_FAULTS = {
    "unbounded table scan": DATABASE_STEPS,
    "unbounded table count": DATABASE_STEPS,
    "unbounded store scan": STORE_ROWS,
    "unbounded event list": EVENTS,
}


def test_no_read_grows_with_unrelated_patients(tmp_path):
    """One test makes all checks, because each would otherwise repeat the measurement in a worker of its own."""
    output = subprocess.run(
        [sys.executable, "-m", "tests.scale.measurement"],
        cwd=PROJECT,
        env=os.environ | {"PYTHONHASHSEED": "0", "TMPDIR": str(tmp_path)},
        stdout=subprocess.PIPE,
        check=True,
    ).stdout
    report = json.loads(output)
    growing, measured = growing_operations(report), set(report["measured"])
    must_grow = exceptions.READS_EVERYTHING.keys() | exceptions.KNOWN_FAULTS.keys()
    may_grow = must_grow | exceptions.BELOW_THEIR_LIMIT.keys() | DELIBERATE_FAULTS.keys()
    problems = {
        "failed": report["errors"],
        "grow": {name: counts for name, counts in growing.items() if name not in may_grow},
        "deliberate faults that were missed": [
            name for name, unit in DELIBERATE_FAULTS.items() if unit not in growing.get(name, ())
        ],
        "are listed as growing, but do not grow": sorted(must_grow - report["growth"].keys()),
        "have neither a sample nor a reason": sorted(
            set(report["registered"]) - measured - exceptions.UNMEASURED.keys()
        ),
        "are listed as unmeasured, but are measured or gone": sorted(
            exceptions.UNMEASURED.keys() - (set(report["registered"]) - measured)
        ),
        "never started, or are listed although they did": sorted(
            modules_with_unstarted_jobs(report) ^ exceptions.UNSTARTED_JOBS.keys()
        ),
    }
    problems = {description: names for description, names in problems.items() if names}
    assert not problems, json.dumps(problems, indent=1)


def growing_operations(report):
    """Return the counts of each operation that have risen by more than the noise."""
    growing = {}
    for name, counts_by_unit in report["growth"].items():
        for unit, (small_count, expected_count, large_count) in counts_by_unit.items():
            least_count, share = NOISE[unit]
            if large_count - expected_count > max(least_count, share * small_count):
                growing.setdefault(name, {})[unit] = [small_count, expected_count, large_count]
    return growing


def modules_with_unstarted_jobs(report):
    """Return the modules with a call of `periodically` that no server has made."""
    started = {(Path(file).resolve(), line) for file, line in report["started_jobs"]}
    return {
        path.relative_to(PACKAGE.parent).as_posix()
        for path in files_matching("periodically")
        for node in ast.walk(ast.parse(source_of(path)))
        if isinstance(node, ast.Call)
        and getattr(node.func, "id", "") == "periodically"
        and (path.resolve(), node.lineno) not in started
    }
