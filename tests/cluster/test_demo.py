"""`consilium demo`, as its users meet it: the story, the commands it suggests, Ctrl-C, a second one, and its end."""

from __future__ import annotations

import os
import re
import signal
import subprocess
from pathlib import Path

import pytest

from tests.cluster.demo_fixtures import COLUMNS, environment, home as home, run

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]

STOP_TIMEOUT_S = 60


def begun(home: Path) -> subprocess.Popen[str]:
    return subprocess.Popen(
        ["consilium", "demo"],
        cwd=home,
        env=environment(home),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        process_group=0,
    )


def processes_below(home: Path) -> list[str]:
    listed = subprocess.run(
        ["ps", "-ww", "-eo", "stat=,args="], capture_output=True, text=True, check=True
    ).stdout
    return [line for line in listed.splitlines() if f"{home}/" in line and not line.startswith("Z")]


def test_the_demo_runs_and_its_suggested_commands_work(home: Path) -> None:
    told = run(home, "consilium demo")
    assert (told.returncode, told.stderr) == (0, "")
    assert re.findall(r"^(\d)\. ", told.stdout, flags=re.MULTILINE) == ["1", "2", "3", "4"]
    answers = re.findall(r"^ +((?:Yes|No): .*)$", told.stdout, flags=re.MULTILINE)
    assert answers == ["No: Ada has not allowed it", "Yes: Ada has allowed it", "No: Ada has not allowed it"]
    assert max(map(len, told.stdout.splitlines())) <= COLUMNS

    suggested = re.findall(r"^ +(consilium (?:.*\\\n)*.*)$", told.stdout, flags=re.MULTILINE)
    assert len(suggested) == 4
    for command in suggested[:3]:
        done = run(home, command)
        assert done.returncode == 0, f"{command}\n{done.stderr}"

    again = run(home, "consilium demo")
    assert again.returncode == 0
    assert "already exists" in again.stdout
    assert suggested == re.findall(r"^ +(consilium (?:.*\\\n)*.*)$", again.stdout, flags=re.MULTILINE)
    assert len(processes_below(home)) >= 4

    assert run(home, suggested[3]).returncode == 0
    assert processes_below(home) == []
    assert list(home.iterdir()) == []


@pytest.mark.parametrize(
    ("moment", "presses"), [("Four hospitals", 1), ("Four hospitals", 3), ("1. ", 3), ("4. ", 1)]
)
def test_interrupting_the_demo_leaves_no_processes_or_files(moment: str, presses: int, home: Path) -> None:
    with begun(home) as demo:
        assert demo.stdout is not None
        next(line for line in demo.stdout if line.startswith(moment))
        for _ in range(presses):
            os.killpg(demo.pid, signal.SIGINT)
        _, errors = demo.communicate(timeout=STOP_TIMEOUT_S)
    assert (demo.returncode, errors) == (130, "interrupted\n")
    assert processes_below(home) == []
    assert list(home.iterdir()) == []


def test_a_second_demo_is_rejected_while_the_first_is_running(home: Path) -> None:
    with begun(home) as first:
        assert first.stdout is not None
        next(first.stdout)
        first.send_signal(signal.SIGSTOP)  # however slowly the second one starts
        for command in ("consilium demo", "consilium demo --stop"):
            second = run(home, command)
            assert second.returncode == 1
            assert "demo.busy" in second.stderr
        first.send_signal(signal.SIGCONT)
        _, complaint = first.communicate(timeout=STOP_TIMEOUT_S)
    assert first.returncode == 0, complaint
