"""An event loop's queues of callbacks and timers, without the real I/O and the debugging aids of asyncio's own.

A story runs about a million callbacks, so their overhead matters. Timers with the same deadline fire in the order in
which they were set.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import Context, copy_context
from heapq import heapify, heappop, heappush
from itertools import count
from typing import Any, Final

import msgspec

from consilium.testkit.virtual_time import VirtualTimeLoop

TIMERS_BEFORE_PURGE_MIN: Final = 4_096


class _Callback(msgspec.Struct, eq=False):
    """A replacement for `asyncio.Handle` and `asyncio.TimerHandle`. Cancelling it removes its function."""

    function: Callable[..., object] | None
    arguments: tuple[Any, ...]
    context: Context
    deadline_s: float = 0.0

    def cancel(self) -> None:
        self.function, self.arguments = None, ()

    def cancelled(self) -> bool:
        return self.function is None

    def when(self) -> float:
        return self.deadline_s


class Scheduler(VirtualTimeLoop):
    """A loop that jumps to the next timer whenever no callback is ready."""

    get_debug = bool  # This returns False much faster than a method, and every future asks.
    _stopping: bool

    def __init__(self) -> None:
        self._callbacks: list[_Callback] = []
        self._timers: list[tuple[float, int, _Callback]] = []
        self._timer_numbers = count()
        self._timers_before_purge = TIMERS_BEFORE_PURGE_MIN
        super().__init__()

    def call_soon(  # type: ignore[override]
        self, callback: Any, *args: Any, context: Context | None = None
    ) -> Any:
        handle = _Callback(callback, args, copy_context() if context is None else context)
        self._callbacks.append(handle)
        return handle

    call_soon_threadsafe = call_soon  # type: ignore[assignment]

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Any, *args: Any, context: Context | None = None
    ) -> Any:
        return self.call_at(self._now_s + delay, callback, *args, context=context)

    def call_at(  # type: ignore[override]
        self, when: float, callback: Any, *args: Any, context: Context | None = None
    ) -> Any:
        handle = _Callback(callback, args, copy_context() if context is None else context, when)
        heappush(self._timers, (when, next(self._timer_numbers), handle))
        return handle

    def close(self) -> None:
        super().close()
        self._callbacks.clear()
        self._timers.clear()

    def _run_once(self) -> None:
        """Run the callbacks that are ready, followed by the timers that are due."""
        if not self._callbacks and not self._stopping:
            self._advance()
        callbacks, self._callbacks, timers = self._callbacks, [], self._timers
        while timers and timers[0][0] < self._now_s + self._clock_resolution:
            callbacks.append(heappop(timers)[2])
        for callback in callbacks:
            if callback.function is not None:
                try:
                    callback.context.run(callback.function, *callback.arguments)
                except SystemExit, KeyboardInterrupt:
                    raise
                except BaseException as error:  # noqa: BLE001 - the loop's handler logs it, as in asyncio
                    self.call_exception_handler({"message": f"{callback} failed", "exception": error})

    def _advance(self) -> None:
        """Move the clock to the first timer that has not been cancelled."""
        if len(self._timers) > self._timers_before_purge:
            self._timers = [timer for timer in self._timers if timer[2].function is not None]
            self._timers_before_purge = max(TIMERS_BEFORE_PURGE_MIN, 2 * len(self._timers))
            heapify(self._timers)
        while self._timers and self._timers[0][2].function is None:
            heappop(self._timers)
        if not self._timers:
            raise RuntimeError("every simulated task waits, and no timer is set")
        self._skip(max(0.0, self._timers[0][0] - self._now_s))
