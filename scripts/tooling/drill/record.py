"""Record each drill scenario: its commands, their output, and the effect on clients."""

from __future__ import annotations

import asyncio
import os
import shlex
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import Any, Final

from consilium.config.simulated_clock import CLOCK_FILE
from consilium.runtime.clock import CLOCK_VARIABLE
from scripts.tooling.drill.people import Reader

COMMAND_TIMEOUT_S: Final = 120.0
LINES_SHOWN: Final = 12


@dataclass
class ScenarioRecord:
    """The record of one scenario. Times are monotonic seconds."""

    name: str
    began_s: float
    ended_s: float = 0.0
    commands: list[dict[str, str]] = field(default_factory=list)
    """The commands that ran. Each has the keys `command` and `seen` (its output)."""
    commits: int = 0
    pause_s: float = 0.0
    """The longest time between two commits."""
    reads: int = 0
    reads_refused: int = 0

    def count_activity(self, acknowledged_s: Sequence[float], readers: Sequence[Reader]) -> None:
        """Count the acknowledgements and reads that happened during this scenario."""
        for reader in readers:
            self.reads += sum(self.began_s <= time_s <= self.ended_s for time_s in reader.reads_s)
            self.reads_refused += sum(self.began_s <= time_s <= self.ended_s for time_s, _ in reader.refused)
        commit_times_s = [time_s for time_s in acknowledged_s if self.began_s <= time_s <= self.ended_s]
        self.commits = len(commit_times_s)
        previous_commit_s = max(
            (time_s for time_s in acknowledged_s if time_s < self.began_s), default=self.began_s
        )
        self.pause_s = max(
            next_s - time_s for time_s, next_s in pairwise([previous_commit_s, *commit_times_s, self.ended_s])
        )

    def as_json(self) -> dict[str, Any]:
        return {
            "act": self.name,
            "seconds": round(self.ended_s - self.began_s, 1),
            "commits": self.commits,
            "longest_pause_s": round(self.pause_s, 2),
            "reads": self.reads,
            "reads_refused": self.reads_refused,
            "transcript": self.commands,
        }


class Transcript:
    """Runs commands in the network's folder, and records their output."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.acts: list[ScenarioRecord] = []

    def begin(self, name: str) -> ScenarioRecord:
        """Start recording the next scenario."""
        scenario = ScenarioRecord(name, time.monotonic())
        self.acts.append(scenario)
        self._show(f"\n== {name}")
        return scenario

    def remark(self, text: str) -> None:
        """Record a note about an event that involves no command."""
        self.record_command(f"# {text}", "")

    def record_command(self, command: str, output: str) -> None:
        """Record a command that the drill ran without a shell, and its result."""
        self.acts[-1].commands.append({"command": command, "seen": output})
        self._show(f"$ {command}" if not command.startswith("#") else command)
        lines = output.splitlines()
        for line in lines[:LINES_SHOWN]:
            self._show(f"  {line}")
        if len(lines) > LINES_SHOWN:
            self._show(f"  … {len(lines) - LINES_SHOWN} more lines")

    async def type(self, command: str, *, expected_status: int | None = 0) -> str:
        """Run a command line, record it, and return its output.

        Raises RuntimeError if the exit status is not `expected_status`. Pass None to accept any status.
        """
        arguments = shlex.split(command, comments=True)
        process = await asyncio.create_subprocess_exec(
            *arguments,
            cwd=self.folder,
            env={**os.environ, CLOCK_VARIABLE: str(self.folder / CLOCK_FILE), "COLUMNS": "110"},
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        try:
            async with asyncio.timeout(COMMAND_TIMEOUT_S):
                output, _ = await process.communicate()
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
        output_text = output.decode(errors="replace").rstrip()
        self.record_command(command, output_text)
        if expected_status is not None and process.returncode != expected_status:
            raise RuntimeError(f"{command}: status {process.returncode}\n{output_text}")
        return output_text

    def _show(self, line: str) -> None:
        print(line, file=sys.stderr, flush=True)
