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

from consilium.cli.demo.demo_folder import FOLDER, ROLES_PID_FILE
from consilium.testkit.cluster import processes
from tests.architecture.docs_fixtures import code_blocks
from tests.cluster.demo_fixtures import COLUMNS, environment, home as home, run

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240), pytest.mark.extended]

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


def suggested_commands(output: str) -> list[str]:
    return re.findall(r"^ +(consilium (?:.*\\\n)*.*)$", output, flags=re.MULTILINE)


def run_story_and_reject_a_second_demo(home: Path) -> str:
    """Run the demo, check that no other can start or stop meanwhile, and return its output."""
    with begun(home, processes.spawn) as (demo, output, errors):
        first_line = next(output)
        os.kill(demo.pid, signal.SIGSTOP)  # The second command may start slowly.
        for command in ("consilium demo", "consilium demo --stop"):
            second = run(home, command)
            assert second.returncode == 1
            assert "demo.busy" in second.stderr
        os.kill(demo.pid, signal.SIGCONT)
        story = first_line + output.read()
        assert (demo.wait(STOP_TIMEOUT_S), errors()) == (0, "")
    return story


def test_the_demo_runs_alone_and_its_suggested_commands_work(home: Path) -> None:
    story = run_story_and_reject_a_second_demo(home)
    if roles_process := processes.running(home / FOLDER, ROLES_PID_FILE):
        roles_process.send(signal.SIGSTOP)  # This test needs none of the sample data that the process loads.
    assert re.findall(r"^(\d)\. ", story, flags=re.MULTILINE) == ["1", "2", "3", "4", "5"]
    assert "shows her allergy from St. Anna: Penicillin" in " ".join(story.split())
    answers = re.findall(r"^ +((?:Yes|No): .*)$", story, flags=re.MULTILINE)
    assert answers == ["No: Ada has not allowed it", "Yes: Ada has allowed it", "No: Ada has not allowed it"]
    assert max(map(len, story.splitlines())) <= COLUMNS

    commands = suggested_commands(story)
    assert len(commands) == 4
    for command in commands[:3]:
        result = run(home, command)
        assert result.returncode == 0, f"{command}\n{result.stderr}"

    _, start, stop = map(str.strip, code_blocks("docs/tutorials/evaluate.md", "sh"))
    restart = run(home, start)
    assert restart.returncode == 0
    assert "already exists" in restart.stdout
    assert suggested_commands(restart.stdout) == commands
    assert len(processes_below(home)) >= 4

    assert commands[3] == stop
    assert run(home, stop).returncode == 0
    assert processes_below(home) == []
    assert list(home.iterdir()) == []


@pytest.mark.parametrize(
    ("moment", "presses"), [("Four hospitals", 1), ("Four hospitals", 3), ("1. ", 3), ("4. ", 1), ("5. ", 1)]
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
