"""Start, identify and stop node processes on this machine.

Process IDs are reused, so a process is identified by its ID, its start time and the machine's boot ID. The `pid`
file in a node's folder records all three, and the node counts as stopped if any of them differs.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from consilium.config.layout import LOG_FILE as LOG_FILE
from consilium.ledger.errors import Refused
from consilium.runtime.clock import stopwatch_s
from consilium.runtime.files import read_bounded, write_atomically
from consilium.runtime.hardening import SECRETS

PID_FILE: Final = "pid"
PID_BYTES_MAX: Final = 1_024
LOG_TAIL_LINES: Final = 15
LOG_TAIL_BYTES: Final = 16 * 1024
POLL_S: Final = 0.02
PS_TIMEOUT_S: Final = 5.0
OWN_SECTIONS: Final = ("NODE", "P2P", "RPC", "CUSTODIAN")
"""Configuration sections whose environment overrides cannot apply to several nodes."""
CONSILIUM: Final = (sys.executable, "-P", "-m", "consilium.cli.main")
"""The command line that runs this installation of `consilium`."""
PROGRAM: Final = (*CONSILIUM, "node", "start")
"""The command line that starts a node. The caller appends the folder and `--stop-on-eof`."""


class ProcessMark(msgspec.Struct, frozen=True):
    """A process identity that a later process with the same ID cannot match."""

    pid: int
    started: str

    @property
    def alive(self) -> bool:
        """Whether this process is still running. A zombie does not count."""
        return _start_time(self.pid) == self.started

    def send(self, signal_number: signal.Signals) -> bool:
        """Send a signal to this process. Return False if it has exited."""
        if not self.alive:
            return False
        with contextlib.suppress(ProcessLookupError):
            os.kill(self.pid, signal_number)
            return True
        return False

    def children(self) -> list[ProcessMark]:
        """Return the processes that this one has started. Only Linux lists them."""
        child_ids: list[str] = []
        for path in Path(f"/proc/{self.pid}/task").glob("*/children") if self.alive else ():
            with contextlib.suppress(OSError):  # The thread has ended.
                child_ids += path.read_text("ascii").split()
        return [mark_of(int(child_id)) for child_id in child_ids]

    def wait(self, timeout_s: float) -> bool:
        """Wait until the process exits, and return False on timeout.

        This polls the process list, because the process need not be a child of the caller.
        """
        deadline = stopwatch_s() + timeout_s
        while self.alive:
            if stopwatch_s() >= deadline:
                return False
            time.sleep(POLL_S)
        return True

    def end(self, timeout_s: float) -> bool:
        """Send SIGTERM, then SIGKILL after the timeout. Return True if the process stopped gracefully.

        This blocks, so call it from a thread.
        """
        if not self.send(signal.SIGTERM) or self.wait(timeout_s):
            return True
        self.send(signal.SIGKILL)
        self.wait(timeout_s)
        return False


@dataclass(frozen=True, slots=True)
class Child:
    """A node that runs as a child process of this program."""

    process: subprocess.Popen[bytes]
    mark: ProcessMark

    def wait(self, timeout_s: float) -> int:
        """Wait for the node's exit status. Raises subprocess.TimeoutExpired."""
        status = self.process.wait(timeout_s)
        if self.process.stdin is not None:
            self.process.stdin.close()
        return status


spawn: Callable[..., subprocess.Popen[bytes]] = subprocess.Popen
"""The function that starts a process. Tests replace it with a faster one."""

_detached: dict[int, subprocess.Popen[bytes]] = {}
"""Detached nodes are still child processes, so this program reaps those that exit before it does."""


def start_node(
    folder: Path,
    *,
    owned: bool,
    environment: Mapping[str, str] = os.environ,
    program: Sequence[str] = PROGRAM,
    pid_file: str = PID_FILE,
    log_file: str = LOG_FILE,
) -> Child:
    """Start a node and append its output to `node.log`.

    A custom `program` gets the same arguments as `PROGRAM`. A sidecar process needs its own `pid_file` and
    `log_file`. An `owned` node exits with this program, even after a crash, because its standard input is a pipe
    from this program. Any other node is detached into its own session.
    """
    command = [*program, str(folder.absolute())]  # Port diagnostics read the folder from the command line.
    if owned:
        command.append("--stop-on-eof")
    log_descriptor = os.open(folder / log_file, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
    try:
        process = spawn(
            command,
            stdin=subprocess.PIPE if owned else subprocess.DEVNULL,
            stdout=log_descriptor,
            stderr=log_descriptor,
            env=node_environment(environment),
            # Use a separate process group either way, so that Ctrl-C reaches only the launcher.
            start_new_session=not owned,
            process_group=0 if owned else None,
        )
    finally:
        os.close(log_descriptor)
    if not owned:
        _detached[process.pid] = process
    process_identity = mark_of(process.pid)
    write_atomically(folder / pid_file, msgspec.json.encode(process_identity) + b"\n")
    return Child(process, process_identity)


def mark_of(pid: int) -> ProcessMark:
    """Return the identity of a process that was just started."""
    return ProcessMark(pid, _start_time(pid) or "")


def running(folder: Path, pid_file: str = PID_FILE) -> ProcessMark | None:
    """Return the running process that `start_node` recorded in a folder, or None."""
    try:
        process_identity = msgspec.json.decode(
            read_bounded(folder / pid_file, PID_BYTES_MAX), type=ProcessMark
        )
    except Refused, msgspec.DecodeError, UnicodeDecodeError:
        return None
    return process_identity if process_identity.alive else None


def forget(folder: Path) -> None:
    """Delete the `pid` file of a process that has exited, and reap detached children."""
    (folder / PID_FILE).unlink(missing_ok=True)
    for pid in [pid for pid, process in _detached.items() if process.poll() is not None]:
        del _detached[pid]


def log_tail(folder: Path, lines: int = LOG_TAIL_LINES, log_file: str = LOG_FILE) -> str:
    """Return the last lines of a node's log."""
    try:
        with (folder / log_file).open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - LOG_TAIL_BYTES))
            text = file.read(LOG_TAIL_BYTES).decode("utf-8", errors="replace")
    except OSError:
        return ""
    return "\n".join(text.splitlines()[-lines:])


def exit_reason(folder: Path, chars_max: int, log_file: str = LOG_FILE) -> str:
    """Return the error at the end of a node's log, or its last lines if there is no error."""
    tail = log_tail(folder, log_file=log_file)
    _, error_prefix, error_text = tail.rpartition("\nerror: ")
    return (error_prefix[1:] + error_text if error_prefix else tail)[-chars_max:]


def node_environment(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the environment without secrets and without settings that apply to a single node."""
    node_prefixes = tuple(f"CONSILIUM_{section}_" for section in OWN_SECTIONS)
    return {
        name: value
        for name, value in environment.items()
        if not name.startswith(node_prefixes) and name not in SECRETS
    }


def _start_time(pid: int) -> str | None:
    """Return a process's start time as opaque text, or None if the process does not exist or has exited."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_bytes()
        boot_id = Path("/proc/sys/kernel/random/boot_id").read_text("ascii").strip()
    except FileNotFoundError, ProcessLookupError:
        return None if Path("/proc/self").exists() else _start_time_from_ps(pid)
    # Fields are counted from the last parenthesis: the name before it may hold anything. proc(5): 3 state, 22 start.
    fields = stat.rpartition(b")")[2].split()
    return None if fields[0] in (b"Z", b"X") else f"{boot_id} {fields[19].decode('ascii')}"


def _start_time_from_ps(pid: int) -> str | None:
    command = ["ps", "-o", "stat=,lstart=", "-p", str(pid)]
    process = subprocess.run(command, capture_output=True, check=False, timeout=PS_TIMEOUT_S)
    state, _, start_time = process.stdout.decode("ascii", errors="replace").strip().partition(" ")
    return None if process.returncode != 0 or state.startswith("Z") else start_time.strip()
