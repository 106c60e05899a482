"""Signals are heard by a thread of their own, so that a node ends in time whatever is stuck: the event loop, a thread
that waits for a disk, or Python's own end, which waits for every thread.

The kernel's handler writes a signal's number into a pipe, whatever the interpreter does at that moment, and the thread
reads it. The last resort is the kernel's alarm clock, which needs no interpreter at all.

Sources: signal.set_wakeup_fd; signal(7); alarm(2).
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator, Mapping
from types import FrameType
from typing import Final

import structlog

from consilium.runtime.logging.setup import flush_log

EOF_READ_BYTES: Final = 64
END_WITHIN_S: Final = 8.0
"""From SIGTERM to the end of the process, at the latest: Docker waits for ten seconds."""
ALARM_AFTER_S: Final = 1.0
LAST_WORDS_S: Final = 0.3
SIGNALS_READ_BYTES: Final = 64
FRAMES_TOLD: Final = 3

_log = structlog.get_logger("consilium.node")


@contextlib.contextmanager
def heard(handlers: Mapping[signal.Signals, Callable[[], object]]) -> Iterator[None]:
    """Call a handler for each signal, in a thread. From the main thread alone."""
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    before = {number: signal.signal(number, _noted) for number in handlers}
    wakeup = signal.set_wakeup_fd(writer, warn_on_full_buffer=False)

    def hear() -> None:
        while numbers := os.read(reader, SIGNALS_READ_BYTES):
            for number in numbers:
                if (handler := handlers.get(signal.Signals(number))) is not None:
                    handler()
        os.close(reader)

    threading.Thread(target=hear, name="signals", daemon=True).start()
    try:
        yield
    finally:
        signal.set_wakeup_fd(wakeup)
        for number, handler in before.items():
            signal.signal(number, signal.SIG_DFL if handler is None else handler)
        os.close(writer)


def _noted(_number: int, _frame: FrameType | None) -> None:
    """Python wants a handler of its own; the thread does what is to be done."""


class Deadline:
    """The process's end: once `begin` was called, it is over within `within_s`."""

    def __init__(self, within_s: float = END_WITHIN_S) -> None:
        self._within_s = within_s
        self._begun = threading.Lock()
        self._status = 0

    def begin(self, status: int = 0) -> None:
        """From now on the time runs. `status` is the process's, should it not end by itself; the last one counts."""
        self._status = status
        if self._begun.acquire(blocking=False):
            threading.Thread(target=self._watch, name="deadline", daemon=True).start()

    def _watch(self) -> None:
        signal.alarm(math.ceil(self._within_s + ALARM_AFTER_S))
        time.sleep(self._within_s - LAST_WORDS_S)
        _log.warning("node.ended_by_force", after_s=self._within_s, stuck=_stuck())
        flush_log(LAST_WORDS_S)
        os._exit(self._status)


def _stuck() -> dict[str, str]:
    """Where the threads are that keep the process from ending: function and file, the innermost first."""
    names = {one.ident: one.name for one in threading.enumerate() if not one.daemon}
    return {
        names[ident]: ", ".join(
            f"{at.name} in {os.path.basename(at.filename)}"
            for at in reversed(traceback.extract_stack(frame)[-FRAMES_TOLD:])
        )
        for ident, frame in sys._current_frames().items()
        if ident in names
    }


def until_eof(loop: asyncio.AbstractEventLoop, ended: Callable[[], object]) -> None:
    """Read what comes over standard input, and say when that ends."""
    with contextlib.suppress(BlockingIOError):
        if not os.read(sys.stdin.fileno(), EOF_READ_BYTES):
            loop.remove_reader(sys.stdin.fileno())
            ended()
