"""Run a measuring program with the code of this checkout or of another one."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any, Final

from consilium.ledger import compiled
from tests.support.copying import PREVIOUS_RELEASE, released

PROGRAM_TIMEOUT_S: Final = 1_800


def previous_checkout(folder: Path) -> Path:
    """Copy the previous release, and build its own compiled extension if this version uses one."""
    shutil.copytree(released(PREVIOUS_RELEASE).parent, folder, symlinks=True)
    if compiled.loops is not None:
        build_script = folder / "scripts/tooling/distribution/extension_build.py"
        subprocess.run([sys.executable, "-I", build_script], check=True, timeout=PROGRAM_TIMEOUT_S)
    return folder


def run_program(checkout: Path, program: Path, *arguments: object) -> Any:
    """Return the figures that a program prints as its last line, with `is_compiled` checked and removed."""
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join((str(checkout / "src"), str(checkout)))}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    output = subprocess.check_output(
        [sys.executable, "-P", program, *map(str, arguments)], env=environment, timeout=PROGRAM_TIMEOUT_S
    )
    figures = json.loads(output.splitlines()[-1])
    if figures.pop("is_compiled") != (compiled.loops is not None):
        raise RuntimeError("only one version uses the compiled extension; set CONSILIUM_COMPILED=0")
    return figures
