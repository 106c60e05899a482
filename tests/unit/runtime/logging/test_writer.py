"""Whoever logs never waits, and what could not be written is counted and said."""

from __future__ import annotations

import contextlib
import os
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from consilium.runtime.logging import writer as log_writer
from consilium.runtime.logging.writer import LogWriter

TIMEOUT_S = 10.0


@pytest.fixture
def pipe() -> Iterator[tuple[int, int]]:
    ends = os.pipe()
    yield ends
    for end in ends:
        os.close(end)


def until(condition: Callable[[], object]) -> None:
    deadline_s = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(0.001)


def test_lines_are_written_in_order(pipe: tuple[int, int]) -> None:
    reader, writer = pipe
    log = LogWriter(writer)
    for number in range(3):
        log.put(f"line {number} ü")
    assert log.flush(TIMEOUT_S)
    assert os.read(reader, 1_000).decode() == "line 0 ü\nline 1 ü\nline 2 ü\n"
    assert log.state() == log_writer.LogState()


@pytest.mark.integration
def test_a_stalled_reader_causes_dropped_lines_instead_of_blocking(
    pipe: tuple[int, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_writer, "STUCK_S", 0.0)
    reader, writer = pipe
    missing: list[int] = []
    line, in_pipe = "x" * 999, 0
    os.set_blocking(writer, False)
    with contextlib.suppress(BlockingIOError):  # until the pipe is full
        while True:
            in_pipe += os.write(writer, f"{line}\n".encode())
    os.set_blocking(writer, True)
    log = LogWriter(writer, missing.append, waiting_bytes_max=10_000)
    for _ in range(100):
        log.put(line)
    dropped = log.state().dropped
    assert 85 <= dropped <= 100
    until(lambda: "the log has not been read" in log.state().problem)
    read = 0
    while read < in_pipe + (100 - dropped) * 1_000:
        read += len(os.read(reader, 65_536))
    until(lambda: missing)
    assert missing == [dropped]
    assert log.state().problem == ""


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="Linux has a disk that is always full")
def test_a_full_disk_is_reported_in_the_log_state() -> None:
    full = os.open("/dev/full", os.O_WRONLY)
    try:
        log = LogWriter(full)
        log.put("a line")
        assert log.flush(TIMEOUT_S)
        assert log.state() == log_writer.LogState(1, "No space left on device")
    finally:
        os.close(full)


def test_a_closed_standard_error_is_reported_in_the_log_state() -> None:
    log = LogWriter(None)
    log.put("a line")
    assert log.flush(TIMEOUT_S)
    assert log.state() == log_writer.LogState(1, "standard error is closed")


def test_reopening_after_log_rotation_creates_a_new_file(tmp_path: Path) -> None:
    path, moved = tmp_path / "node.log", tmp_path / "node.log.1"
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    try:
        log = LogWriter(descriptor)
        log.put("before")
        assert log.flush(TIMEOUT_S)
        path.rename(moved)
        log.put("still there")
        log.reopen()
        log.put("after")
        assert log.flush(TIMEOUT_S)
    finally:
        os.close(descriptor)
    assert moved.read_text() == "before\nstill there\n"
    assert path.read_text() == "after\n"
    if sys.platform == "linux":
        assert path.stat().st_mode & 0o777 == log_writer.LOG_MODE


def test_a_pipe_has_no_file_path(pipe: tuple[int, int]) -> None:
    _, writer = pipe
    assert log_writer.path_of(writer) is None
