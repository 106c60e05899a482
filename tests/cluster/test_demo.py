"""`consilium demo`, as its users meet it: the story, the commands it suggests, Ctrl-C, a second one, and its end."""

from __future__ import annotations

import os
import re
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import chdir, contextmanager
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any, TextIO

import pytest

from consilium.testkit.cluster import processes
from tests import preloaded
from tests.cluster.demo_fixtures import COLUMNS, environment, home as home, run

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]

STOP_TIMEOUT_S = 60
ERROR_BYTES_MAX = 65_536


@contextmanager
def begun(home: Path, spawn: Callable[..., Any]) -> Iterator[tuple[Any, TextIO, Callable[[], str]]]:
    """Start a demo with `spawn`. Yield the process, its output, and a reader of its errors."""
    reader, writer = os.pipe()
    with open(reader, encoding="utf-8") as output, TemporaryFile() as errors:
        with open(writer, "wb"), chdir(home):
            demo = spawn(
                [*processes.CONSILIUM, "demo"],
                stdin=subprocess.DEVNULL,
                stdout=writer,
                stderr=errors.fileno(),
                env=environment(home),
                start_new_session=False,
                process_group=0,
            )
        yield demo, output, lambda: os.pread(errors.fileno(), ERROR_BYTES_MAX, 0).decode()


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
    # An interrupt before the story meets the start of the nodes, so those processes must start as a user's do.
    spawn = subprocess.Popen if moment == "Four hospitals" else processes.spawn
    with begun(home, spawn) as (demo, output, errors):
        next(line for line in output if line.startswith(moment))
        for _ in range(presses):
            os.killpg(demo.pid, signal.SIGINT)
        assert (demo.wait(STOP_TIMEOUT_S), errors()) == (130, "interrupted\n")
    assert processes_below(home) == []
    assert list(home.iterdir()) == []


def test_a_second_demo_is_rejected_while_the_first_is_running(home: Path) -> None:
    with begun(home, processes.spawn) as (first, output, errors):
        next(output)
        os.kill(first.pid, signal.SIGSTOP)  # however slowly the second one starts
        for arguments in ("demo", "demo --stop"):
            second = run(home, f"{preloaded.console_script()} {arguments}")
            assert second.returncode == 1
            assert "demo.busy" in second.stderr
        os.kill(first.pid, signal.SIGCONT)
        output.read()
        assert first.wait(STOP_TIMEOUT_S) == 0, errors()
