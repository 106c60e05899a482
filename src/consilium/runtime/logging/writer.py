"""Write log lines from a dedicated thread, so that a slow reader never blocks the process.

An unread pipe, a terminal paused with Ctrl-S or a full disk blocks only this thread. The queue is bounded. Lines
that do not fit or cannot be written are dropped and counted, and the count is logged once writing resumes.

Sources: pipe(7), a full pipe; proc(5), /proc/pid/fd; fcntl(2) of macOS, F_GETPATH.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import select
import stat
import sys
import threading
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from consilium.runtime.clock import stopwatch_s

WAITING_BYTES_MAX: Final = 1024 * 1024
"""The queue's size limit, which is a few thousand lines."""
FLUSH_TIMEOUT_S: Final = 1.0
STUCK_S: Final = 2.0
"""A write that blocks for this long is reported in the node's status."""
LOG_MODE: Final = 0o600
STANDARD_OUTPUT: Final = 1

_F_GETPATH: Final = 50
_PATH_BYTES: Final = 1_024


@dataclass(frozen=True, slots=True)
class LogState:
    """The number of lines dropped since start-up, and the log's current problem, if any."""

    dropped: int = 0
    problem: str = ""


class LogWriter:
    """Writes lines to a file descriptor from a background thread, or drops them if the descriptor is None.

    When writing resumes after a loss, that thread calls `recovered` with the number of dropped lines.
    """

    def __init__(
        self,
        descriptor: int | None,
        recovered: Callable[[int], object] = lambda dropped_count: None,
        *,
        waiting_bytes_max: int = WAITING_BYTES_MAX,
    ) -> None:
        self._descriptor = descriptor
        self._recovered = recovered
        self._waiting_bytes_max = waiting_bytes_max
        self._path = None if descriptor is None else path_of(descriptor)
        self._changed = threading.Condition()
        self._waiting: deque[bytes | None] = deque()
        """The queued lines. None is a request to reopen the file."""
        self._waiting_bytes = 0
        self._write_started_s: float | None = None
        """When the thread started its current write."""
        self._error = "" if descriptor is not None else "standard error is closed"
        self._dropped = self._unreported_drops = 0
        self._is_line_partial = False
        threading.Thread(target=self._run, name="log", daemon=True).start()

    def put(self, line: str) -> None:
        """Queue a line, or drop it if the queue is full. Never blocks on the reader."""
        encoded_line = f"{line}\n".encode("utf-8", "backslashreplace")
        with self._changed:
            if self._descriptor is None or self._waiting_bytes + len(encoded_line) > self._waiting_bytes_max:
                self._dropped += 1
                self._unreported_drops += 1
                return
            self._waiting.append(encoded_line)
            self._waiting_bytes += len(encoded_line)
            self._changed.notify_all()

    def reopen(self) -> None:
        """Reopen the log file after the queued lines are written, without blocking.

        Does nothing if the log is not a file.
        """
        if self._path is not None:
            with self._changed:
                self._waiting.append(None)
                self._changed.notify_all()

    def flush(self, timeout_s: float = FLUSH_TIMEOUT_S) -> bool:
        """Wait up to `timeout_s` for all queued lines to be written, and return whether they were."""
        with self._changed:
            return self._changed.wait_for(
                lambda: not self._waiting and self._write_started_s is None, timeout_s
            )

    def state(self) -> LogState:
        """Return the number of dropped lines and the current problem."""
        with self._changed:
            problem, write_started_s, queued_count = self._error, self._write_started_s, len(self._waiting)
            dropped_count = self._dropped
        if write_started_s is not None and (stuck_s := stopwatch_s() - write_started_s) >= STUCK_S:
            problem = f"the log has not been read for {stuck_s:.0f} s; {queued_count + 1} lines are waiting"
        return LogState(dropped_count, problem)

    # The methods below run in the writer thread.

    def _run(self) -> None:
        while True:
            with self._changed:
                self._write_started_s = None
                self._changed.notify_all()
                self._changed.wait_for(lambda: self._waiting)
                encoded_line = self._waiting.popleft()
                self._waiting_bytes -= len(encoded_line or b"")
                self._write_started_s = stopwatch_s()
            if encoded_line is None:
                self._reopen_file()
                continue
            try:
                self._write(encoded_line)
            except (
                OSError,
                ValueError,
            ) as error:  # a full disk, a closed terminal or a closed pipe
                with self._changed:
                    self._error = getattr(error, "strerror", None) or str(error)
                    self._dropped += 1
                    self._unreported_drops += 1
                continue
            with self._changed:
                self._error = ""
                unreported_drops = 0 if self._waiting else self._unreported_drops
                self._unreported_drops -= unreported_drops
            if unreported_drops:
                self._recovered(unreported_drops)

    def _write(self, encoded_line: bytes) -> None:
        if self._descriptor is None:
            return
        remaining_bytes = memoryview(b"\n" + encoded_line if self._is_line_partial else encoded_line)
        while remaining_bytes:
            try:
                written_count = os.write(self._descriptor, remaining_bytes)
            except BlockingIOError:  # another process that shares the descriptor made it non-blocking
                select.select([], [self._descriptor], [])
                continue
            remaining_bytes = remaining_bytes[written_count:]
            self._is_line_partial = bool(remaining_bytes)

    def _reopen_file(self) -> None:
        """Reopen the log's original path, so that a rotated file is left alone and a new one is started."""
        if self._path is None or self._descriptor is None:
            return
        try:
            new_descriptor = os.open(
                self._path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, LOG_MODE
            )
        except OSError as error:
            with self._changed:
                self._error = f"{self._path} cannot be opened: {error.strerror}"
            return
        try:
            with contextlib.suppress(OSError):
                if os.path.sameopenfile(self._descriptor, STANDARD_OUTPUT):
                    os.dup2(new_descriptor, STANDARD_OUTPUT)
            os.dup2(new_descriptor, self._descriptor)
        finally:
            os.close(new_descriptor)


def path_of(descriptor: int) -> str | None:
    """Return the path of the file behind a descriptor, or None if it is a pipe or terminal, or the path is unknown."""
    try:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            return None
        if sys.platform == "darwin":
            path_buffer = fcntl.fcntl(descriptor, _F_GETPATH, bytes(_PATH_BYTES))
            return os.fsdecode(path_buffer.partition(b"\0")[0])
        path = os.readlink(f"/proc/self/fd/{descriptor}")
        return path if os.path.samestat(os.stat(path), os.fstat(descriptor)) else None
    except OSError:
        return None
