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
from typing import Any, Final

SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Interruption:
    """A context manager that defers signals: they cancel the task in `run`, and raise KeyboardInterrupt on exit."""

    def __init__(self) -> None:
        self.has_signal = False
        self._previous_handlers: dict[signal.Signals, Any] = {}
        self._loop_and_task: tuple[asyncio.AbstractEventLoop, asyncio.Task[Any]] | None = None

    def __enter__(self) -> Interruption:
        if threading.current_thread() is threading.main_thread():  # only the main thread receives signals
            for signal_number in SIGNALS:
                if signal.getsignal(signal_number) is not signal.SIG_IGN:  # respect nohup
                    self._previous_handlers[signal_number] = signal.signal(signal_number, self._on_signal)
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, _error: BaseException | None, _trace: TracebackType | None
    ) -> None:
        for signal_number, handler in self._previous_handlers.items():
            signal.signal(signal_number, handler)
        if self.has_signal:
            raise KeyboardInterrupt from None

    def check(self) -> None:
        """Raise KeyboardInterrupt if a signal has arrived. Call this from long work that never awaits."""
        if self.has_signal:
            raise KeyboardInterrupt

    def run[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine as `asyncio.run` does. Raises KeyboardInterrupt if a signal cancelled it."""

        async def run_cancellable() -> T:
            task = asyncio.current_task()
            if task is not None:
                self._loop_and_task = asyncio.get_running_loop(), task
            try:
                self.check()
                return await coroutine
            finally:
                self._loop_and_task = None
                coroutine.close()

        try:
            return asyncio.run(run_cancellable())
        except asyncio.CancelledError:
            raise KeyboardInterrupt from None

    def _on_signal(self, _number: int, _frame: FrameType | None) -> None:
        self.has_signal = True
        if self._loop_and_task is not None:
            loop, task = self._loop_and_task
            loop.call_soon_threadsafe(task.cancel)
