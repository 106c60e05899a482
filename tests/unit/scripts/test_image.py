"""`scripts/image` says what it lacks. Building takes minutes, buildah and a mirror of Debian: who has them runs it."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.integration

SCRIPT = Path(__file__).resolve().parents[3] / "scripts" / "image"
NEEDED = ("bash", "dirname", "id", "sed")


def _run(path: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """With these few programs and nothing else that this machine has."""
    for name in NEEDED:
        found = shutil.which(name)
        assert found is not None
        (path / name).symlink_to(found)
    environment = {**os.environ, "PATH": str(path)}
    return subprocess.run(
        [str(path / "bash"), str(SCRIPT), *arguments], capture_output=True, text=True, env=environment
    )


def test_the_image_script_exits_with_status_3_without_buildah(tmp_path: Path) -> None:
    done = _run(tmp_path)
    assert (done.returncode, "buildah is not installed" in done.stderr) == (3, True)


@pytest.mark.parametrize("has_system_rust", [False, True])
def test_the_image_script_asks_for_rustup_before_it_builds_anything(
    tmp_path: Path, has_system_rust: bool
) -> None:
    stand_ins = {"buildah": "echo buildah ran >&2; exit 1"}
    if has_system_rust:
        stand_ins["rustc"] = f"echo '{tmp_path}'"
    for name, command in stand_ins.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{command}\n")
        (tmp_path / name).chmod(0o755)
    done = _run(tmp_path)
    assert done.returncode == 3
    assert "rustup; --rust names an image" in done.stderr
    assert "buildah ran" not in done.stderr


@pytest.mark.parametrize("arguments", [("--bas", "x"), ("--tag",)])
def test_the_image_script_rejects_an_unknown_option(tmp_path: Path, arguments: tuple[str, ...]) -> None:
    done = _run(tmp_path, *arguments)
    assert (done.returncode, arguments[0] in done.stderr) == (2, True)


def test_the_image_scripts_help_lists_every_option(tmp_path: Path) -> None:
    done = _run(tmp_path, "--help")
    assert done.returncode == 0
    assert all(
        name in done.stdout for name in ("--base", "--rust", "--suite", "--tag", "--isolation", "Status 3")
    )
