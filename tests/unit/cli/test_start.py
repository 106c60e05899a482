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


def test_an_interrupt_during_startup_exits_without_output() -> None:
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (-signal.SIGINT, "", "")


def imported_by(*modules):
    program = f"import sys, consilium.cli.main, {', '.join(modules)}; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    return {*done.stdout.split()}


def test_importing_records_loads_nothing_that_only_a_running_node_needs() -> None:
    loaded = imported_by("consilium.cli.records.import_command", "consilium.cli.records.import_run")
    assert not {"aiohttp.web", "plyvel_next", "pydantic", "structlog"} & loaded


def test_reading_records_loads_no_large_library_and_no_other_commands() -> None:
    loaded = imported_by("consilium.cli.records.commands", "consilium.cli.records.read")
    assert not {"aiohttp", "plyvel_next", "pydantic", "rich", "sqlalchemy", "structlog"} & loaded
    unused = (
        "cli.records.files",
        "cli.records.writing",
        "client.operations.charts.guests",
        "client.operations.charts.linking",
        "client.operations.records.records",
        "gateway",
        "ingest",
    )
    assert not {f"consilium.{name}" for name in unused} & loaded
