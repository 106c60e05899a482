"""Work in threads: pools of their own for what must not wait for each other, and calls that a cancelled caller does not
leave behind.

Agreement waits for promises and commits, so these never queue behind the checking of a thousand signatures, nor behind
a reader of the store. Checking (messages; blocks while catching up; what clients hand in where no process does it, see
`checking`) takes as many threads as there are cores: more would only contend for the interpreter.

What `asyncio.to_thread` does shares threads too, and a disk, a store or a name server that does not answer keeps each
that asks it. So each part beside agreement has threads of its own, and so has looking up names: when they are all
stuck, nobody else is.

| way | for |
| --- | --- |
| `in_thread`, `checked` | what agreement waits for |
| `own_threads` | all that a part does by `asyncio.to_thread` |
| `in_vault_thread` | what reads or writes envelopes, whichever part it is for |
| `Bulkhead` | calls of people who wait: so many, for so long |
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, asynccontextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any, Final, ParamSpec, Protocol, TypeVar

from consilium.ledger.errors import Refused

DURABLE_THREADS: Final = 8
"""One for each node would do: there are several nodes to a process in tests only."""

SWITCH_INTERVAL_S: Final = 0.001
"""A thread that executes keeps the interpreter for so long while others wait. Checking a signature lets go of it and
takes 40 µs: with the default of 5 ms each check would wait a hundred times as long for its turn, and so would the event
loop."""

OWN_THREADS: Final = 4
"""Of each part beside agreement."""
OWN_WAITING_MAX: Final = 256
"""So many calls wait for such threads; more are refused. The RPC runs more at a time: it goes on answering others."""
NAMES: Final = "names"
AGREEMENT: Final = "agreement"
"""Its calls are bounded by the number of peers, and none is refused."""
VAULT: Final = "vault"
VAULT_THREADS: Final = 8

_P = ParamSpec("_P")
_T = TypeVar("_T")


class InThread(Protocol):
    """How a call gets into a thread, such as `asyncio.to_thread`."""

    async def __call__(self, work: Callable[[], _T], /) -> _T: ...


_durable = ThreadPoolExecutor(DURABLE_THREADS, thread_name_prefix="durable")
_checking = ThreadPoolExecutor(max(2, os.cpu_count() or 1), thread_name_prefix="checking")
_parts: dict[str, ThreadPoolExecutor] = {VAULT: ThreadPoolExecutor(VAULT_THREADS, thread_name_prefix=VAULT)}
_whose: ContextVar[str] = ContextVar("whose threads", default="")


@contextlib.contextmanager
def own_threads(part: str) -> Iterator[None]:
    """What is done in threads within, by this task and those that it starts, is done in threads of this part alone."""
    token = _whose.set(part)
    try:
        yield
    finally:
        _whose.reset(token)


def _threads_of(part: str) -> ThreadPoolExecutor:
    threads = _parts.get(part)
    if threads is None:
        threads = _parts.setdefault(part, ThreadPoolExecutor(OWN_THREADS, thread_name_prefix=part))
    return threads


class PartedThreads(ThreadPoolExecutor):
    """An event loop's default threads: some for everybody, and some for each part that has its own."""

    def __init__(self) -> None:
        super().__init__(thread_name_prefix="shared")

    def submit(self, work: Callable[_P, _T], /, *args: _P.args, **kwargs: _P.kwargs) -> Future[_T]:
        """As ThreadPoolExecutor, in the threads of whoever calls. Raises OSError where too much waits for them."""
        given: Any = work
        part = NAMES if given is socket.getaddrinfo else _whose.get()
        if not part:
            return super().submit(work, *args, **kwargs)
        threads = _threads_of(part)
        if part != AGREEMENT and threads._work_queue.qsize() >= OWN_WAITING_MAX:
            raise BlockingIOError(f"{OWN_WAITING_MAX} calls wait for the {part} already")
        return threads.submit(work, *args, **kwargs)


class Bulkhead:
    """Calls to something that may not answer, from people who wait: so many at once, and each for so long where
    `timeout_s` is given. Whoever finds no room, or gets no answer in time, is refused with `code`. A call counts until
    its thread is through, whether somebody waits for it or not; one that has not begun is dropped with its caller."""

    def __init__(
        self, part: str, code: str, *, timeout_s: float | None = None, waiting_max: int = OWN_WAITING_MAX
    ) -> None:
        self._part = part
        self._code = code
        self._timeout_s = timeout_s
        self._waiting_max = waiting_max
        self._running: set[Future[Any]] = set()

    async def run(self, work: Callable[_P, _T], *args: _P.args, **kwargs: _P.kwargs) -> _T:
        """Raises Refused with its code, and whatever the work raises."""
        if len(self._running) >= self._waiting_max:
            raise Refused(self._code, f"{self._waiting_max} requests wait for the {self._part} already")
        running = _threads_of(self._part).submit(work, *args, **kwargs)
        self._running.add(running)
        running.add_done_callback(self._running.discard)
        try:
            async with asyncio.timeout(self._timeout_s) as limit:
                return await asyncio.wrap_future(running)
        except TimeoutError:
            if not limit.expired():
                raise
            raise Refused(
                self._code, f"the {self._part} has not answered for {self._timeout_s:g} s"
            ) from None


def share_interpreter() -> None:
    """Have threads give way to each other soon: once for a process that runs nodes."""
    sys.setswitchinterval(SWITCH_INTERVAL_S)


async def in_thread(work: Callable[_P, _T], *args: _P.args, **kwargs: _P.kwargs) -> _T:
    """What must be durable before the caller goes on. A cancelled caller stays until the thread is through: what comes
    after the driver closes the stores that the thread is writing to."""
    loop = asyncio.get_running_loop()
    running = loop.run_in_executor(_durable, partial(work, *args, **kwargs))
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:
        await asyncio.wait({running})
        if not running.cancelled():
            running.exception()
        raise


async def checked(work: Callable[_P, _T], *args: _P.args, **kwargs: _P.kwargs) -> _T:
    """Signatures and decoding: long work that touches no disk."""
    return await asyncio.get_running_loop().run_in_executor(_checking, partial(work, *args, **kwargs))


async def in_vault_thread(work: Callable[_P, _T], *args: _P.args, **kwargs: _P.kwargs) -> _T:
    """As `asyncio.to_thread`, for callers who are few."""
    return await asyncio.get_running_loop().run_in_executor(
        _threads_of(VAULT), partial(work, *args, **kwargs)
    )


@asynccontextmanager
async def entered(
    make: Callable[[], AbstractContextManager[_T]], thread: InThread = asyncio.to_thread
) -> AsyncIterator[_T]:
    """A context that touches the disk where it begins and where it ends: both happen in a thread."""
    stack = ExitStack()
    entering = asyncio.ensure_future(thread(lambda: stack.enter_context(make())))
    try:
        yield await asyncio.shield(entering)
    finally:
        # Whoever is cancelled meanwhile leaves nothing open: what is not entered yet cannot be left.
        await asyncio.wait({entering})
        if not entering.cancelled():
            entering.exception()
        await thread(stack.close)
