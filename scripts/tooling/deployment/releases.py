"""Build the wheels of the old release and of this checkout, and install each in a cached virtual environment."""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from tests.support.copying import PREVIOUS_RELEASE, PROJECT, RELEASE_CACHE, released

OLD_COMMIT: Final = PREVIOUS_RELEASE
CACHE: Final = RELEASE_CACHE.parent / "deployment"
OLD_ENVIRONMENT: Final = CACHE / OLD_COMMIT
NEW_ENVIRONMENT: Final = CACHE / "checkout"
SYSTEM_PYTHON: Final = "/usr/bin/python3"
"""The old release runs on the system's Python, as at a hospital, so the upgrade can also change the interpreter."""
CHECKOUT_PYTHON: Final = Path(sys.executable).resolve()
UV: Final = (sys.executable, "-m", "uv", "--quiet")


def install_old_release() -> None:
    """Install the old release as a pure wheel without the portal, unless the cache has it."""
    complete = OLD_ENVIRONMENT / "complete"
    if complete.exists():
        return
    with tempfile.TemporaryDirectory() as folder:
        # The build writes into its source folder, which the tests share.
        source = shutil.copytree(released(OLD_COMMIT).parent, Path(folder, "source"), symlinks=True)
        _install(source, OLD_ENVIRONMENT, SYSTEM_PYTHON, {"CONSILIUM_PORTAL": "0", "CONSILIUM_COMPILED": "0"})
    complete.touch()


def install_checkout() -> None:
    """Install this checkout's wheel, with the portal and the compiled extension."""
    cargo_folder = os.environ.get("CARGO_TARGET_DIR", str(CACHE.parent / "cargo"))
    _install(PROJECT, NEW_ENVIRONMENT, str(CHECKOUT_PYTHON), {"CARGO_TARGET_DIR": cargo_folder})


def _install(source: Path, environment: Path, interpreter: str, build_variables: dict[str, str]) -> None:
    _install_dependencies(source / "requirements/image.lock", environment, interpreter)
    program = "import sys, hatchling.build; hatchling.build.build_wheel(sys.argv[1])"
    python = environment / "bin/python"
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run(
            [sys.executable, "-P", "-c", program, folder],
            cwd=source,
            env=os.environ | build_variables,
            stdout=subprocess.DEVNULL,
            check=True,
        )
        (wheel,) = Path(folder).glob("*.whl")
        options = ("--python", python, "--no-deps", "--reinstall", "--no-cache", "--compile-bytecode")
        subprocess.run([*UV, "pip", "install", *options, wheel], check=True)


def _install_dependencies(lock: Path, environment: Path, interpreter: str) -> None:
    """Create the environment with the packages of the container image, unless it already has them."""
    stamp, digest = environment / "lock.sha256", hashlib.sha256(lock.read_bytes()).hexdigest()
    if stamp.exists() and stamp.read_text() == digest:
        return
    subprocess.run(
        [*UV, "venv", "--clear", "--relocatable", "--python", interpreter, environment], check=True
    )
    subprocess.run([*UV, "pip", "install", "--python", environment / "bin/python", "-r", lock], check=True)
    stamp.write_text(digest)
