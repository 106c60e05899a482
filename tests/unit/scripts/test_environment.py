"""Which Python the scripts take, and that everything names the same one."""

from __future__ import annotations

import os
import sys
import tomllib
from pathlib import Path

import pytest

from scripts.tooling.environment import environment_build

PROJECT = Path(__file__).resolve().parents[3]


def test_project_metadata_and_scripts_name_the_same_python_version() -> None:
    major, minor = environment_build.PYTHON_VERSION
    version = f"{major}.{minor}"
    assert (PROJECT / ".python-version").read_text(encoding="utf-8") == f"{version}\n"
    project = tomllib.loads((PROJECT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    assert project["requires-python"] == f">={version},<{major}.{minor + 1}"
    named = [line for line in project["classifiers"] if line.startswith("Programming Language :: Python ::")]
    assert named == [f"Programming Language :: Python :: {version}"]
    finder = (PROJECT / "scripts/tooling/environment/pythons.sh").read_text(encoding="utf-8")
    assert f"sys.version_info[:2] != {environment_build.PYTHON_VERSION}" in finder
    locker = (PROJECT / "scripts" / "lock").read_text(encoding="utf-8")
    assert f"--python-version {version} " in locker


def test_uvs_version_and_hashes_are_extracted_from_the_lock_files() -> None:
    for names in (environment_build.DEVELOPMENT_LOCKS, environment_build.RUNTIME_LOCKS):
        found = [environment_build._locked_lines((PROJECT / name).read_text("utf-8"), "uv") for name in names]
        (lines,) = filter(None, found)
        first, *hashes = lines.splitlines()
        assert first.startswith("uv==")
        assert hashes
        assert all(line.strip().startswith("--hash=sha256:") for line in hashes)
        assert not hashes[-1].endswith("\\")


@pytest.mark.integration
def test_uv_inherits_pips_package_sources(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [
        *environment_build.SETTINGS_OF_UV.values(),
        *(name for name in os.environ if name[:4] == "PIP_"),
    ]:
        monkeypatch.delenv(name, raising=False)
    settings = tmp_path / "pip.conf"
    settings.write_text(
        "[global]\nindex-url = https://one.example/simple\n"
        "find-links =\n    /wheels\n    /more\n[install]\ncert = /install.pem\n",
        encoding="utf-8",
    )
    monkeypatch.setenv("PIP_CONFIG_FILE", str(settings))
    monkeypatch.setenv("PIP_INDEX_URL", "https://two.example/simple")
    monkeypatch.setenv("UV_NO_INDEX", "1")
    told = environment_build.settings_of_uv(Path(sys.executable))
    assert told["UV_DEFAULT_INDEX"] == "https://two.example/simple"
    assert told["UV_FIND_LINKS"] == "/wheels,/more"
    assert told["SSL_CERT_FILE"] == "/install.pem"
    assert told["UV_NO_INDEX"] == "1"


def test_installation_falls_back_to_pip_if_uv_fails(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture
) -> None:
    asked = []

    def pip(python: Path, *arguments: str) -> None:
        asked.append(arguments)
        if "--only-binary" in arguments:
            raise environment_build.CannotBuild("no wheel")

    monkeypatch.setattr(environment_build, "_pip", pip)
    lock = PROJECT / environment_build.DEVELOPMENT_LOCKS[0]
    environment_build._install(Path(sys.executable), [lock])
    assert asked[-1] == ("--no-compile", "--require-hashes", "-r", str(lock))
    assert "pip installs the packages" in capfd.readouterr().err
