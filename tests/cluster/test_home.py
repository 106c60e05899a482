"""Real nodes hand in what people sign at home, let them speak with their clinic, and pass on private data."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.copying import PROJECT, program_with

pytestmark = pytest.mark.extended

SAMPLES = PROJECT / "tests" / "unit" / "contracts" / "samples"


def test_a_slip_reaches_its_pharmacy_and_a_patient_without_an_account_calls_the_clinic(
    tmp_path: Path,
) -> None:
    source = program_with(tmp_path, "remedy")
    for application in ("slips", "talks"):
        folder = source / "consilium" / "applications" / application
        folder.mkdir()
        for name, text in {
            "__init__.py": f'"""{application.title()}."""\n',
            "contract.py": (SAMPLES / f"{application}.py").read_text(encoding="utf-8"),
            "client.py": "",
            "commands.py": "",
        }.items():
            (folder / name).write_text(text, encoding="utf-8")
    done = subprocess.run(
        [sys.executable, "-m", "tests.cluster.home_walk"],
        cwd=PROJECT,
        env={**os.environ, "PYTHONPATH": f"{source}{os.pathsep}{PROJECT}"},
        capture_output=True,
        text=True,
        timeout=200,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-2_000:] + done.stderr[-4_000:]
