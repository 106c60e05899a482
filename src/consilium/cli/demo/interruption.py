"""Handle Ctrl-C during the demo by cancelling the running task at its next await.

From the second Ctrl-C on, Python raises KeyboardInterrupt at any point, even between starting a process and
recording its pid. SIGHUP and SIGTERM are treated like Ctrl-C, so that they also clean up.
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
    """A context manager that defers signals: they cancel the task in `run`, and raise KeyboardInterrupt on exit."""

    def __init__(self) -> None:
        self.came = False
        self._before: dict[signal.Signals, Any] = {}
        self._running: tuple[asyncio.AbstractEventLoop, asyncio.Task[Any]] | None = None

    def __enter__(self) -> Interruption:
        if threading.current_thread() is threading.main_thread():  # only the main thread receives signals
            for number in SIGNALS:
                if signal.getsignal(number) is not signal.SIG_IGN:  # respect nohup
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
        """Raise KeyboardInterrupt if a signal has arrived. Call this from long work that never awaits."""
        if self.came:
            raise KeyboardInterrupt

    def run(self, work: Coroutine[Any, Any, _T]) -> _T:
        """Run a coroutine as `asyncio.run` does. Raises KeyboardInterrupt if a signal cancelled it."""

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
