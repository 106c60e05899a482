"""Run the long suites of `scripts/` from the tests of the safety and soak tiers."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
from pathlib import Path
from typing import Any

PROJECT = Path(__file__).resolve().parents[2]


def run(command: str) -> str:
    """Run a command of `scripts/` to its end, assert that it succeeds, and return its standard output.

    Its standard error, which explains a failure, appears in pytest's report.
    """
    program, *arguments = command.split()
    with subprocess.Popen(
        [PROJECT / program, *arguments],
        cwd=PROJECT,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        text=True,
        process_group=0,
    ) as process:
        try:
            output, _ = process.communicate()
        finally:
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.killpg(process.pid, signal.SIGKILL)
    assert process.returncode == 0, f"`{command}` exited with status {process.returncode}:\n{output}"
    return output


def report_of(command: str) -> dict[str, Any]:
    """Run a suite like `run`, and return its JSON report."""
    return json.loads(run(f"{command} --json"))
