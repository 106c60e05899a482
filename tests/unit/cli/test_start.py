"""Before a command has begun: Ctrl-C, and what it does not wait for."""

from __future__ import annotations

import signal
import subprocess
import sys

import pytest

pytestmark = pytest.mark.integration

PROGRAM = """
import signal, sys
from consilium.cli import start

class Impatient:
    def find_spec(self, name, path=None, target=None):
        if name == "consilium.cli.main":
            signal.raise_signal(signal.SIGINT)

sys.meta_path.insert(0, Impatient())
start.run()
"""


def test_it_ends_without_a_word() -> None:
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (-signal.SIGINT, "", "")


def test_reading_and_importing_load_nothing_that_only_a_running_node_needs() -> None:
    modules = ", ".join(
        f"consilium.cli.records.{name}" for name in ("commands", "read", "import_command", "import_run")
    )
    program = f"import sys, {modules}; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert not {"aiohttp.web", "plyvel", "pydantic", "structlog"} & {*done.stdout.split()}
