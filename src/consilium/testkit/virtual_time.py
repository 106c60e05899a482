"""An event loop on virtual time: timers fire in order, and nothing waits for them.

The clock jumps to the next timer only if no callback is ready and no thread is working for the loop. Computation
therefore takes no time, and a timeout cannot fire because the machine is busy. The wall clock is not affected.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import math
import selectors
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, Final
from unittest.mock import patch

START_S: Final = 100_000.0
"""Every loop starts at the same time, so that deadlines round the same way in every run."""

_Ready = list[tuple[selectors.SelectorKey, int]]


class _Selector(selectors.DefaultSelector):
    """A selector that advances the virtual clock instead of blocking. It blocks only if the `advance_clock` callback
    returns False.
    """

    def __init__(self, advance_clock: Callable[[float], bool]) -> None:
        super().__init__()
        self._skip = advance_clock

    def select(self, timeout: float | None = None) -> _Ready:
        ready_events = super().select(0)
        if ready_events or timeout == 0 or (timeout is not None and self._skip(timeout)):
            return ready_events
        return super().select(None)


class VirtualTimeLoop(asyncio.SelectorEventLoop):
    """The event loop that `virtual_time` installs."""

    _clock_resolution: float
    """asyncio fires a timer if its deadline is less than the time plus this value."""

    def __init__(self) -> None:
        self._now_s = START_S
        self._hold_count = 0
        super().__init__(_Selector(self._skip))

    def time(self) -> float:
        """Return the virtual time in seconds."""
        return self._now_s

    def hold_for(self, future: asyncio.Future[Any] | concurrent.futures.Future[Any]) -> None:
        """Stop the clock until a future is done."""
        self._hold_count += 1
        future.add_done_callback(self._release_from_any_thread)

    async def shutdown_default_executor(self, *timeout: Any) -> None:
        """Join the default threads. Newer Python versions limit that wait with a timer, which must not fire early."""
        threads_joined = self.create_future()
        self.hold_for(threads_joined)
        try:
            await super().shutdown_default_executor(*timeout)
        finally:
            threads_joined.set_result(None)

    def _release_from_any_thread(self, _future: object) -> None:
        with suppress(RuntimeError):  # The thread has outlived the loop.
            self.call_soon_threadsafe(self._release)

    def _release(self) -> None:
        self._hold_count -= 1

    def _skip(self, seconds: float) -> bool:
        if not self._hold_count:
            self._now_s += seconds
            # After 193 days, adding a nanosecond no longer changes the time, and no timer would fire.
            self._clock_resolution = max(self._clock_resolution, math.ulp(self._now_s))
        return not self._hold_count


@contextmanager
def virtual_time() -> Iterator[None]:
    """Make every event loop that is created in this context, such as by `asyncio.run`, a `VirtualTimeLoop`.

    A loop tracks the threads that it awaits through `to_thread`, `run_in_executor` or `wrap_future`. If such a thread
    waits for something that only a timer can trigger, it waits forever.
    """
    wrap_future = asyncio.wrap_future

    def wrap_and_hold(future: Any, *, loop: asyncio.AbstractEventLoop | None = None) -> asyncio.Future[Any]:
        # If asyncio sees that the loop is running, it takes a finished thread's result without yielding. The order of
        # tasks would then depend on the speed of threads.
        running_loop = asyncio._get_running_loop()
        asyncio._set_running_loop(None)
        try:
            wrapped_future = wrap_future(future, loop=loop or running_loop)
        finally:
            asyncio._set_running_loop(running_loop)
        owner_loop = wrapped_future.get_loop()
        if isinstance(owner_loop, VirtualTimeLoop) and wrapped_future is not future:
            owner_loop.hold_for(future)  # The thread keeps working if its caller is cancelled.
            owner_loop.hold_for(
                wrapped_future
            )  # The result reaches the loop a moment after the thread is done.
        return wrapped_future

    with ExitStack() as stack:
        for module in (asyncio, asyncio.events):
            stack.enter_context(patch.object(module, "new_event_loop", VirtualTimeLoop))
        for module in (asyncio, asyncio.futures):
            stack.enter_context(patch.object(module, "wrap_future", wrap_and_hold))
        yield
