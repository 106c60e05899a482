"""The test runner runs each tier once, and reports one status and one summary line."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from scripts.tooling.testing import command as runner

pytestmark = pytest.mark.integration

PROJECT = Path(__file__).resolve().parents[3]


@pytest.fixture
def run(monkeypatch):
    """Call the runner with a pytest that exits with the given statuses. Return the status and pytest's commands."""

    def run(arguments, statuses):
        commands, remaining = [], iter(statuses)

        def fake_pytest(command, **options):
            commands.append(command)
            return subprocess.CompletedProcess(command, next(remaining))

        monkeypatch.setattr(runner, "_compile_tests", lambda: None)
        monkeypatch.setattr(runner, "_install_conformance_tools", lambda: None)
        monkeypatch.setattr(runner.subprocess, "run", fake_pytest)
        return runner.main(arguments), commands

    return run


def test_the_last_line_adds_up_all_tiers_in_the_format_of_pytest(tmp_path):
    first, second = tmp_path / "1.xml", tmp_path / "2.xml"
    first.write_text("<testsuite><testcase/><testcase><failure/></testcase></testsuite>")
    second.write_text(
        "<testsuite><testcase/><testcase><skipped/></testcase><testcase><error/></testcase></testsuite>"
    )
    line = runner._summary([first, second], 61.234)
    assert line.strip("= ") == "1 failed, 2 passed, 1 skipped, 1 errors in 61.23s"
    assert runner._summary([], 0).strip("= ") == "no tests ran in 0.00s"


@pytest.mark.parametrize(
    ("statuses", "expected"),
    [
        ((0, 0, 0, 0), 0),
        ((1, 0, 0, 0), 1),
        ((0, 1, 0, 0), 1),
        ((0, 0, 1, 0), 1),
        ((0, 0, 0, 1), 1),
        ((5, 0, 5, 5), 0),
        ((5, 5, 5, 5), 5),
        ((5, 1, 0, 0), 1),
    ],
)
def test_the_all_option_runs_each_test_tier_once_and_fails_if_any_tier_fails(run, statuses, expected):
    status, commands = run(["--all"], statuses)
    assert status == expected
    tiers = [word for command in commands for word in command if word.startswith("--tier=")]
    assert tiers == ["--tier=default", "--tier=integration", "--tier=extended", "--tier=safety"]


@pytest.mark.parametrize(
    ("arguments", "is_parallel"),
    [([], True), (["--integration"], True), (["--safety"], False), (["--soak"], False), (["--pdb"], False)],
)
def test_only_the_default_and_integration_tiers_use_several_workers(run, arguments, is_parallel):
    _, (command,) = run(arguments, [0])
    assert ("worksteal" in command) == is_parallel


@pytest.mark.parametrize(
    ("arguments", "count"), [([], "2"), (["--integration"], "3"), (["tests/cluster"], "3")]
)
def test_only_tests_that_can_wait_get_a_spare_worker(run, monkeypatch, arguments, count):
    monkeypatch.setattr(runner.os, "cpu_count", lambda: 2)
    _, (command,) = run(arguments, [0])
    assert command[command.index("-n") + 1] == count


def test_the_callers_arguments_override_those_of_the_runner(run):
    _, (command,) = run(["-n", "0", "tests/unit"], [0])
    assert command[-3:] == ["-n", "0", "tests/unit"]


@pytest.mark.parametrize(("exit_status", "expected"), [(2, 2), (-9, 137)])
def test_an_interrupted_tier_ends_the_run(run, capsys, exit_status, expected):
    status, commands = run(["--all"], [exit_status])
    assert (status, len(commands)) == (expected, 1)
    assert capsys.readouterr().out.endswith("No further tier was run.\n")


def test_without_a_supported_python_the_scripts_say_what_to_install() -> None:
    environment = {"PATH": "/usr/bin:/bin", "CONSILIUM_PYTHON": str(PROJECT / "no-such-python")}
    done = subprocess.run(
        ["bash", str(PROJECT / "scripts" / "setup")],
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1
    assert done.stdout == ""
    assert "needs Python 3.14" in done.stderr
    assert "no-such-python" in done.stderr


def test_a_folder_that_is_not_a_virtual_environment_is_not_overwritten(tmp_path: Path) -> None:
    (tmp_path / "letter.txt").write_text("mine")
    program = [sys.executable, "-I", str(PROJECT / "scripts/tooling/environment/environment_build.py")]
    done = subprocess.run(
        program, env={"CONSILIUM_VENV": str(tmp_path)}, capture_output=True, text=True, check=False
    )
    assert done.returncode == 1
    assert "is not a virtual environment" in done.stderr
    assert [path.name for path in tmp_path.iterdir()] == ["letter.txt"]
