"""Other programs to try beside this one: the earlier releases, and this one with another application in it.

The other application is `applications/recovery`, copied as a folder and renamed. Everything else is linked, so no
shared file is touched: the copy works because nothing else names an application.
"""

from __future__ import annotations

import asyncio
import io
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

import pytest

PROJECT = Path(__file__).resolve().parents[2]
RELEASED = "499cb9f"
RELEASE_0_4 = "bd44bff5d"
PREVIOUS_RELEASE = "89fb0f5a0"
"""The commit of version 0.5.0."""
RECENT_RELEASES = ("ac0df590", RELEASE_0_4, PREVIOUS_RELEASE)
"""The releases that have a Helm chart and an institution's database."""
RELEASE_CACHE = (
    Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "consilium" / "unpacked-releases"
)


def released(commit: str = RELEASED) -> Path:
    """Return the import path of a release (by default the first) from this project's history. Do not change it.

    The release is unpacked once into the user's cache, where all tests share its bytecode.
    """
    folder = RELEASE_CACHE / commit
    if not folder.exists():
        RELEASE_CACHE.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=RELEASE_CACHE) as staging:
            _unpack_release(commit, Path(staging, commit))
            try:
                Path(staging, commit).rename(folder)
            except OSError:
                if not folder.exists():  # Otherwise another worker was faster.
                    raise
    return folder / "src"


async def run_released(commit, *arguments):
    """Run a command of a release, and return its output."""
    program = f"import sys; sys.path.insert(0, {str(released(commit))!r}); from consilium.cli.start import run; run()"
    command = [sys.executable, "-P", "-c", program, *arguments]
    process = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, timeout=120)
    assert process.returncode == 0, process.stderr
    return process.stdout


def _unpack_release(commit: str, folder: Path) -> None:
    known = subprocess.run(["git", "archive", commit], cwd=PROJECT, capture_output=True, check=False)
    if known.returncode != 0:
        pytest.skip(f"this checkout has no history back to {commit}: {known.stderr.decode()[:200]}")
    with tarfile.open(fileobj=io.BytesIO(known.stdout)) as archive:
        archive.extractall(folder, filter="tar")
    if commit == RELEASED:  # Its LevelDB binding has no wheel for this Python, and it knows no fork.
        (folder / "src/plyvel.py").write_text("from plyvel_next import *\n")


def program_with(folder: Path, name: str, *, source: str = "recovery", version: int = 1) -> Path:
    """Make such a program in `folder`, which is made. Returns what goes on PYTHONPATH."""
    package = folder / "src" / "consilium"
    package.mkdir(parents=True)
    for one in (PROJECT / "src" / "consilium").iterdir():
        if one.name not in ("applications", "__pycache__"):
            (package / one.name).symlink_to(one.resolve())
    # The bytecode stays valid in the copy. A name like `x.pyc.123` is a file that another process is still writing.
    hidden = shutil.ignore_patterns("*.pyc.*", "*-pytest-*")
    shutil.copytree(PROJECT / "src/consilium/applications", package / "applications", ignore=hidden)
    # Page names, demo roles and stores are global, so the copy has no reception desk and no invitations.
    desk = shutil.ignore_patterns(
        "__pycache__",
        "portal",
        "routes",
        "demo",
        "*reception*",
        "*invitations*",
        "*linked_claims*",
        "test_details.py",
        "database",
        "workflows",
        "privacy.py",
    )
    shutil.copytree(
        PROJECT / "src/consilium/applications" / source, package / "applications" / name, ignore=desk
    )
    for path in (package / "applications" / name).rglob("*"):
        if path.is_file():
            text = path.read_text(encoding="utf-8").replace(source, name)
            if path.match("contract/__init__.py") or path.name == "contract.py":
                text = text.replace(f'name="{name}",\n', f'name="{name}",\n    version={version},\n')
            if path.name == "manifest.py":
                text = re.sub(
                    r"(?m)^    (routes|demo_data|portal|stores|privacy|patient_calls)=.*\n((     |    \)).*\n)*",
                    "",
                    text,
                )
            path.write_text(text, encoding="utf-8")
    for path in sorted((package / "applications" / name / "tests/golden").iterdir()):
        path.rename(path.with_name(path.name.replace(source, name)))
    return folder / "src"
