"""Fixtures and sample data that `test_demo.py` shares with other test modules."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.running import preloaded

COLUMNS = 80


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Path]:
    yield tmp_path
    run(tmp_path, "consilium demo --stop")


def environment(home: Path) -> dict[str, str]:
    programs = preloaded.search_path()
    # A process is forked from a preloaded server only if it has the server's Python settings.
    python = {name: value for name, value in os.environ.items() if name.startswith("PYTHON")}
    return {**python, "HOME": str(home), "PATH": programs, "COLUMNS": str(COLUMNS), "LC_ALL": "C.UTF-8"}


def run(home: Path, command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["bash", "-c", command], cwd=home, env=environment(home), capture_output=True, text=True, check=False
    )
