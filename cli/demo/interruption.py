"""Ctrl-C during the demonstration: what runs is cancelled at its next wait, and nothing is cut in the middle.

Python's own way raises KeyboardInterrupt between any two steps from the second press on, also between the start of a
process and the note of its number. A closed terminal and a request to end count as Ctrl-C: they too must leave nothing
behind.
"""

from __future__ import annotations

import asyncio
import signal
import threading
from collections.abc import Coroutine
from types import FrameType, TracebackType
from typing import Any, Final, TypeVar

SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

_T = TypeVar("_T")


class Interruption:
    """A context manager: within it signals are noted, and end what `run` runs; when it is left, and one came, it
    raises KeyboardInterrupt."""

    def __init__(self) -> None:
        self.came = False
        self._before: dict[signal.Signals, Any] = {}
        self._running: tuple[asyncio.AbstractEventLoop, asyncio.Task[Any]] | None = None

    def __enter__(self) -> Interruption:
        if threading.current_thread() is threading.main_thread():  # elsewhere no signal arrives
            for number in SIGNALS:
                if signal.getsignal(number) is not signal.SIG_IGN:  # as nohup has it
                    self._before[number] = signal.signal(number, self._note)
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, _error: BaseException | None, _trace: TracebackType | None
    ) -> None:
        for number, handler in self._before.items():
            signal.signal(number, handler)
        if self.came:
            raise KeyboardInterrupt from None

    def check(self) -> None:
        """Raises KeyboardInterrupt where a signal came: for long work that never waits."""
        if self.came:
            raise KeyboardInterrupt

    def run(self, work: Coroutine[Any, Any, _T]) -> _T:
        """As `asyncio.run`. Raises KeyboardInterrupt where it was ended by a signal."""

        async def noted() -> _T:
            task = asyncio.current_task()
            if task is not None:
                self._running = asyncio.get_running_loop(), task
            try:
                self.check()
                return await work
            finally:
                self._running = None
                work.close()

        try:
            return asyncio.run(noted())
        except asyncio.CancelledError:
            raise KeyboardInterrupt from None

    def _note(self, _number: int, _frame: FrameType | None) -> None:
        self.came = True
        if self._running is not None:
            loop, task = self._running
            loop.call_soon_threadsafe(task.cancel)
