"""A second application, copied as a folder and renamed, works: nothing else in the program names an application."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.copying import PROJECT, program_with

pytestmark = pytest.mark.extended

NAME = "remedy"


def test_a_copied_application_works_on_a_new_cluster(tmp_path: Path) -> None:
    source = program_with(tmp_path, NAME)
    tests = source / "consilium" / "applications" / NAME / "tests"
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-c", "pyproject.toml", "-p", "no:cacheprovider", str(tests)],
        cwd=PROJECT,
        env={**os.environ, "PYTHONPATH": f"{source}{os.pathsep}{PROJECT}"},
        capture_output=True,
        text=True,
        timeout=280,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-4_000:] + done.stderr[-2_000:]
