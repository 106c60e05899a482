"""Run a module of this package as a program: `python -P launch.py benchmark.command --help`.

Unlike `python -m`, this works from any folder, so that a user's relative paths keep their meaning. Unlike PYTHONPATH,
it does not let the nodes that a command starts import from the checkout's root.
"""

from __future__ import annotations

import runpy
import sys
from pathlib import Path

if __name__ == "__main__":
    sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
    runpy.run_module(f"scripts.tooling.{sys.argv.pop(1)}", run_name="__main__", alter_sys=True)
