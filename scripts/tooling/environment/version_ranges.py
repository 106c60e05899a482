"""Write a lock with the newest or the lowest versions of the product's dependencies that `pyproject.toml` allows.

The development tools keep their locked versions where they can, because their ranges promise nothing to users.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from scripts.tooling import ROOT
from scripts.tooling.environment.environment_build import settings_of_uv

RESOLUTIONS: Final = {"newest": "highest", "lowest": "lowest-direct"}
RESOLUTION_TIMEOUT_S: Final = 600
CAPPED_BY_TOOLS: Final = ("python-dateutil",)
"""Packages of which a development tool (fhirpathpy) allows only older versions than users get. Users' versions win."""


def write_lock(end_of_range: str, lock: Path) -> None:
    """Resolve the product and its extras at one end of their ranges, and then add the development tools."""
    with tempfile.TemporaryDirectory() as folder:
        product_versions = Path(folder, "product.txt")
        _compile(product_versions, "--resolution", RESOLUTIONS[end_of_range])
        pins, overrides = product_versions.read_text("utf-8").splitlines(), Path(folder, "overrides.txt")
        overrides.write_text(
            "\n".join(pin for pin in pins if pin.partition("==")[0] in CAPPED_BY_TOOLS), "utf-8"
        )
        versions = ("--constraint", str(product_versions), "--override", str(overrides))
        shutil.copy(ROOT / "requirements" / "dev.lock", lock)  # uv prefers the versions in its output file.
        _compile(lock, "--group", "dev", *versions, "--generate-hashes")


def _compile(output: Path, *options: str) -> None:
    python = Path(sys.executable)
    command = [str(python.with_name("uv")), "pip", "compile", "pyproject.toml", "--all-extras", *options]
    command += ["--python", str(python), "--only-binary", ":all:", "--index-strategy", "unsafe-best-match"]
    command += ["--quiet", "--no-header", "--no-annotate", "--output-file", str(output)]
    subprocess.run(command, cwd=ROOT, env=settings_of_uv(python), timeout=RESOLUTION_TIMEOUT_S, check=True)


if __name__ == "__main__":
    write_lock(sys.argv[1], Path(sys.argv[2]))
