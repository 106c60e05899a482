"""Real nodes pass on the letters of an application, to whom its things name."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from tests.copying import PROJECT, program_with

SAMPLES = PROJECT / "tests" / "unit" / "contracts" / "samples"


def test_private_data_reaches_the_pharmacy_that_holds_the_token(tmp_path: Path) -> None:
    source = program_with(tmp_path, "remedy")
    slips = source / "consilium" / "applications" / "slips"
    slips.mkdir()
    for name, text in {
        "__init__.py": '"""Slips."""\n',
        "contract.py": (SAMPLES / "slips.py").read_text(encoding="utf-8"),
        "client.py": "",
        "commands.py": "",
    }.items():
        (slips / name).write_text(text, encoding="utf-8")
    done = subprocess.run(
        [sys.executable, "-m", "tests.cluster.letters_walk"],
        cwd=PROJECT,
        env={**os.environ, "PYTHONPATH": f"{source}{os.pathsep}{PROJECT}"},
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-2_000:] + done.stderr[-4_000:]
