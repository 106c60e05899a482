"""In CI, a failure is printed even if the run is killed before its summary."""

import os
import subprocess
import sys

import pytest

from tests.support.suites import PROJECT

pytestmark = pytest.mark.integration

TESTS = """
import os, signal

def test_the_sum():
    assert 1 + 1 == 3, "the sum is wrong"

def test_that_ends_the_run():
    os.kill(os.getpid(), signal.SIGKILL)
"""


@pytest.mark.parametrize(("ci", "is_printed"), [("true", True), ("", False)])
def test_ci_prints_a_failure_before_the_run_ends(tmp_path, ci, is_printed):
    (tmp_path / "test_sample.py").write_text(TESTS)
    result = subprocess.run(
        [
            sys.executable,
            "-m",
            "pytest",
            "-q",
            "--disable-plugin-autoload",
            "-p",
            "scripts.tooling.testing.ci_output",
        ],
        cwd=tmp_path,
        env={**os.environ, "CI": ci, "PYTHONPATH": str(PROJECT)},
        capture_output=True,
        text=True,
    )
    assert result.returncode < 0
    assert ("test_sample.py::test_the_sum: failed" in result.stdout) == is_printed
    assert ("the sum is wrong" in result.stdout) == is_printed
