"""`.ci/run` and `.ci/full` run every step, and fail if one of them fails or is missing. The steps are stand-ins."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.running.tiers import PARTS
from tests.support.suites import PROJECT

pytestmark = pytest.mark.integration

STEPS = sorted(
    [
        ".ci/install-tools",
        "scripts/setup",
        "scripts/compiled",
        "scripts/demo --folder DEMO",
        "scripts/demo --stop --folder DEMO",
        "scripts/demo --json",
        "../shared/released/check",
        "scripts/check",
        "scripts/site",
        "scripts/test --strict-skips",
        "scripts/test --integration --strict-skips",
        "scripts/test --safety --strict-skips",
    ]
)
PROGRAMS = sorted({step.split()[0] for step in STEPS})
TOOLS = [
    "bcftools",
    "cc",
    "spin",
    "softhsm2-util",
    "chromium-headless-shell",
    "firefox-esr",
    "geckodriver",
    "initdb",
    "ip",
    "systemd-analyze",
    "javac",
    "mvn",
    "promtool",
    "nginx",
    "pgbouncer",
    "Orthanc",
    "helm",
    "kubectl",
    "etcd",
    "kube-apiserver",
    "kube-controller-manager",
    "cargo",
    "tesseract",
    "openssl",
    "ssh-agent",
    "ssh-keygen",
    "litewitness",
    "witnessctl",
]
BASH = shutil.which("bash")


def write_script(path: Path, body: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{body}\n")
    path.chmod(0o755)


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """A copy of the CI scripts among programs that only log their command line."""
    root = tmp_path / "checkout"
    (root / ".ci").mkdir(parents=True)
    for name in ("run", "full", "steps.sh"):
        shutil.copy(PROJECT / ".ci" / name, root / ".ci")
    (root / "log").touch()
    for program in PROGRAMS:
        write_script(root / program, 'echo "$0" "$@" >>log')
    return root


def run_ci(checkout: Path, command: str = ".ci/run") -> tuple[subprocess.CompletedProcess[str], list[str]]:
    environment = {**os.environ, "CONSILIUM_PYTHON": "python3", "XDG_CACHE_HOME": "cache"}
    environment.pop("CONSILIUM_TEST_DATA", None)
    environment.pop("CONSILIUM_VENV", None)
    done = subprocess.run(
        [BASH, *command.split()], cwd=checkout, env=environment, capture_output=True, text=True
    )
    log = (checkout / "log").read_text().replace(" cache/consilium", "")
    return done, sorted(re.sub(r"--folder \S+", "--folder DEMO", log).splitlines())


def test_the_ci_script_runs_every_step(checkout: Path) -> None:
    done, log = run_ci(checkout)
    assert (done.returncode, log) == (0, STEPS)
    assert "everything that ran passed" in done.stdout


@pytest.mark.parametrize("program", PROGRAMS)
def test_a_failed_step_fails_the_run_and_stops_no_other_step(checkout: Path, program: str) -> None:
    write_script(checkout / program, 'echo "$0" "$@" >>log; exit 1')
    done, log = run_ci(checkout)
    assert (done.returncode, log) == (1, STEPS)
    assert program in done.stderr
    assert "everything that ran passed" not in done.stdout


def test_a_missing_release_check_fails_the_run(checkout: Path) -> None:
    (checkout / "../shared/released/check").unlink()
    assert run_ci(checkout)[0].returncode == 1


def test_without_the_shared_folder_the_other_steps_run_and_the_missing_ones_are_named(checkout: Path) -> None:
    shutil.rmtree(checkout / "../shared")
    process, log = run_ci(checkout)
    assert (process.returncode, log) == (0, [step for step in STEPS if "shared" not in step])
    missing = process.stdout.partition("not run, because their data is missing:")[2]
    assert "../shared/released/check" in missing
    assert "CONSILIUM_TEST_DATA" in missing


def test_the_default_tier_runs_in_its_own_environment_before_the_extension_is_built(checkout: Path) -> None:
    write_script(checkout / "scripts/test", 'echo "$1 ${CONSILIUM_VENV##*/}" >>log')
    run_ci(checkout)
    log = (checkout / "log").read_text().splitlines()
    assert (
        log.index("--strict-skips .venv-readme") < log.index("scripts/compiled") < log.index("--integration ")
    )


def status_by_part(checkout):
    _, *lines = run_ci(checkout, ".ci/full --status")[0].stdout.splitlines()
    return dict(line.split(maxsplit=1) for line in lines)


def test_the_full_run_has_the_gate_every_extended_part_and_both_ends_of_the_ranges(checkout):
    process, log = run_ci(checkout, ".ci/full")
    assert process.returncode == 0, process.stderr
    assert {*log} >= {
        *STEPS,
        *(f"scripts/test --extended --strict-skips --part={part}" for part in PARTS),
        "scripts/test --lowest --strict-skips",
        "scripts/test --newest --strict-skips",
    }
    assert any(line.startswith("scripts/test --newest --integration --extended") for line in log)


@pytest.mark.extended
def test_the_parts_together_run_the_steps_of_the_full_run(checkout):
    steps_of_full_run = {*run_ci(checkout, ".ci/full")[1]}
    (checkout / "log").write_text("")
    process, log = run_ci(checkout, f".ci/full {' '.join(status_by_part(checkout))}")
    assert (process.returncode, {*log}) == (0, steps_of_full_run)


def test_the_status_names_the_commit_on_which_each_part_passed(checkout):
    def git(*arguments):
        identity = ["-c", "user.name=Test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
        return subprocess.check_output(["git", *identity, *arguments], cwd=checkout, text=True).strip()

    (checkout / "../shared/data").mkdir()
    (checkout / ".gitignore").write_text("log\ncache\n")
    git("init", "-q")
    git("add", ".")
    git("commit", "-m", "First")
    commit = git("rev-parse", "--short=12", "HEAD")
    assert run_ci(checkout, ".ci/full portal other")[0].returncode == 0
    write_script(checkout / "scripts/test", 'test "$3" != --part=portal')
    assert run_ci(checkout, ".ci/full portal other")[0].returncode == 1

    status = status_by_part(checkout)
    assert re.fullmatch(
        rf"passed on {commit} in \d+ s; its last run, on {commit}\+edits, failed", status["portal"]
    )
    assert re.fullmatch(rf"passed on {commit}\+edits in \d+ s", status["other"])
    assert status["lowest"] == "has not passed"


def test_a_part_that_lacked_its_data_does_not_count_as_passed(checkout):
    assert run_ci(checkout, ".ci/full portal")[0].returncode == 0
    assert re.fullmatch(r"has not passed; .* lacked data", status_by_part(checkout)["portal"])


def test_an_unknown_part_runs_nothing(checkout):
    process, log = run_ci(checkout, ".ci/full portal portl")
    assert (process.returncode, log) == (2, [])


def test_the_programs_that_the_ci_steps_run_exist_in_the_project() -> None:
    assert [name for name in PROGRAMS if name[:2] != ".." and not os.access(PROJECT / name, os.X_OK)] == []


@pytest.mark.parametrize("absent", [None, "chromium-headless-shell", "promtool", "helm", "etcd", "mvn"])
def test_ci_reports_a_tool_that_cannot_be_installed(tmp_path: Path, absent: str | None) -> None:
    """PATH holds only stand-ins, so every installation fails."""
    for tool in {*TOOLS, "mkdir"} - {absent}:
        write_script(tmp_path / "bin" / tool, "")
    command = [BASH, PROJECT / ".ci" / "install-tools", tmp_path, "--kubernetes"]
    done = subprocess.run(command, env={"PATH": str(tmp_path / "bin")}, capture_output=True, text=True)
    assert done.returncode == (1 if absent else 0)
    assert (f"could not be installed: {absent}." in done.stderr) == bool(absent)
