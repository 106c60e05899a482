"""Install the releases that the drill's nodes run as separate commands: `older/bin/consilium` and `consilium`.

The older one is the first release, taken from this checkout's git history. If the history lacks it, the current program
is installed under that name, and the drill's report says so.
"""

from __future__ import annotations

import compileall
import io
import shlex
import subprocess
import sys
import tarfile
from pathlib import Path
from typing import Final

from scripts.tooling import ROOT

RELEASED: Final = "499cb9f"
OLDER: Final = "older/bin/consilium"


def install_older(folder: Path) -> bool:
    """Install the older program under `folder`. Return True if it really is the first release."""
    archive = subprocess.run(["git", "archive", RELEASED], cwd=ROOT, capture_output=True, check=False)
    source = ROOT / "src"
    if archive.returncode == 0:
        with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as tar_file:
            tar_file.extractall(folder / "older", filter="tar")
        source = folder / "older" / "src"
        # That release's LevelDB binding has no wheel for this Python, so it gets the fork.
        (source / "plyvel.py").write_text("from plyvel_next import *\n")
        for package in (source / "consilium").iterdir():  # once, and not by each node
            if package.is_dir():
                compileall.compile_dir(package.resolve(), quiet=2)
    command = folder / OLDER
    command.parent.mkdir(parents=True, exist_ok=True)
    program = (
        f"import sys; sys.path.insert(0, {str(source)!r}); from consilium.node.cli.main import run; run()"
    )
    command.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -P -c {shlex.quote(program)} "$@"\n')
    command.chmod(0o755)
    return archive.returncode == 0
