"""The code of the commands in `scripts/`, with one folder for each larger command."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]


def command_line(module: str) -> list[str]:
    """Return the command that runs a module of this package, such as `benchmark.command`, from any folder."""
    return [sys.executable, "-P", str(Path(__file__).with_name("launch.py")), module]
