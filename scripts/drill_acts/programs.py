"""Install the releases that the drill's nodes run as separate commands: `older/bin/consilium` and `consilium`.

The older one is the first release, out of this checkout's history. Where that is not to be had, it is this program
under another name, and the record says so.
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

from scripts._unpack import unpack

ROOT: Final = Path(__file__).resolve().parents[2]
RELEASED: Final = "499cb9f"
OLDER: Final = "older/bin/consilium"


def install_older(folder: Path) -> bool:
    """Put the older program in place below `folder`. Returns whether it is the first release."""
    archive = subprocess.run(["git", "archive", RELEASED], cwd=ROOT, capture_output=True, check=False)
    source = ROOT / "src"
    if archive.returncode == 0:
        with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as packed:
            unpack(packed, folder / "older")
        source = folder / "older" / "src"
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
