"""The build hook, run on a minimal project. A shell script replaces cargo, so nothing is compiled."""

from __future__ import annotations

import shutil
import subprocess
import sys
import zipfile

import pytest

from tests.architecture.rules import PACKAGE, PROJECT
from tests.support.compiled_path import needs_compiled

pytestmark = pytest.mark.integration

LIBRARY = "ledger/_native.abi3.so"
BUILD_CODE = "scripts/tooling/distribution"
PYPROJECT = """
[project]
name = "consilium"
version = "1"
requires-python = ">=3.14"
[tool.hatch.build.targets.wheel.hooks.custom]
path = "scripts/tooling/distribution/wheel_hook.py"
"""
OUTPUT = '"$CARGO_TARGET_DIR/extension/release/libconsilium_compiled.{}"'.format(
    "dylib" if sys.platform == "darwin" else "so"
)
WORKING = f'/bin/cp "{PACKAGE / LIBRARY}" {OUTPUT}'
UNLOADABLE = f"echo text > {OUTPUT}"


@pytest.fixture
def project(tmp_path):
    for folder in ("src/consilium/ledger", BUILD_CODE, "src/native/src", "bin", "target/extension/release"):
        (tmp_path / folder).mkdir(parents=True)
    for name in ("wheel_hook.py", "extension_build.py", "portal_build.py"):
        shutil.copy(PROJECT / BUILD_CODE / name, tmp_path / BUILD_CODE)
    for name in (
        "src/consilium/__init__.py",
        "src/consilium/ledger/__init__.py",
        "src/native/Cargo.toml",
        "src/native/Cargo.lock",
    ):
        (tmp_path / name).touch()
    (tmp_path / "pyproject.toml").write_text(PYPROJECT)
    return tmp_path


def run(project, cargo, switch, *arguments):
    program = project / "bin" / "cargo"
    program.unlink(missing_ok=True)
    if cargo is not None:
        program.write_text(f'#!/bin/sh\necho "$1" >> "{project}/calls"\n{cargo}\n')
        program.chmod(0o755)
    environment = {
        "PATH": str(project / "bin"),
        "CONSILIUM_PORTAL": "0",
        "CARGO_TARGET_DIR": str(project / "target"),
        "CONSILIUM_COMPILED": switch,
    }
    command = [sys.executable, *arguments]
    return subprocess.run(command, cwd=project, env=environment, capture_output=True, text=True, check=False)


def build_wheel(project, cargo, switch=""):
    shutil.rmtree(project / "dist", ignore_errors=True)
    return run(project, cargo, switch, "-c", "import hatchling.build; hatchling.build.build_wheel('dist')")


def wheel_of(project):
    """Return the wheel's Python and ABI tags, and whether it contains the extension."""
    (wheel,) = (project / "dist").glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        assert "consilium/ledger/__init__.py" in archive.namelist()
        return wheel.name.split("-")[2:4], f"consilium/{LIBRARY}" in archive.namelist()


@needs_compiled
def test_the_wheel_has_the_extension_unless_it_is_switched_off(project) -> None:
    assert build_wheel(project, WORKING).returncode == 0
    assert wheel_of(project) == (["cp314", "abi3"], True)
    assert build_wheel(project, WORKING, "0").returncode == 0
    assert wheel_of(project) == (["py3", "none"], False)


@pytest.mark.parametrize(
    ("cargo", "reason"),
    [(None, "cargo is not on PATH"), ("exit 1", "cargo failed"), (UNLOADABLE, "cannot load")],
)
def test_a_failed_extension_build_gives_a_pure_python_wheel(project, cargo, reason) -> None:
    assert reason in build_wheel(project, cargo).stderr
    assert wheel_of(project) == (["py3", "none"], False)


def test_a_failed_build_is_an_error_if_the_extension_is_required(project) -> None:
    done = build_wheel(project, None, "required")
    assert (done.returncode, "cargo is not on PATH" in done.stderr) == (1, True)
    assert not list(project.glob("dist/*.whl"))


@needs_compiled
def test_an_outdated_rust_extension_is_rebuilt_or_removed_from_the_checkout(project) -> None:
    def update(cargo, switch=""):
        (project / "calls").write_text("")
        status = run(project, cargo, switch, "scripts/tooling/distribution/extension_build.py").returncode
        return status, (project / "calls").read_text().split(), (project / "src/consilium" / LIBRARY).exists()

    assert update(WORKING) == (0, ["clean", "rustc"], True)
    assert update(WORKING) == (0, [], True)
    assert update(WORKING, "0") == (0, [], False)
    assert update(WORKING) == (0, ["rustc"], True)
    (project / "src/native/src/lib.rs").write_text("// changed")
    assert update("exit 1") == (1, ["clean"], False)
    assert update(None) == (0, [], False)
