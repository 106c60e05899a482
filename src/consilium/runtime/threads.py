"""Separate thread pools for work that must not block other work, and thread calls that are safe to cancel.

Consensus waits for vote log writes and commits, so these never queue behind signature checks or store reads.
Verification (of messages, of blocks during catch-up, and of client transactions if no worker process does it) uses
one thread per core; more would only contend for the GIL.

`asyncio.to_thread` normally shares one pool, which a hung disk, store or DNS server can exhaust. Each component
outside consensus therefore has its own pool, as does name resolution.

| entry point | use |
| --- | --- |
| `in_thread`, `checked` | work that consensus waits for |
| `own_threads` | all of a component's `asyncio.to_thread` calls |
| `in_vault_thread` | envelope reads and writes, for any component |
| `Bulkhead` | client requests, with a concurrency limit and a timeout |
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import os
import socket
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, asynccontextmanager
from contextvars import ContextVar, copy_context
from functools import partial
from typing import Any, Final, Protocol

from consilium.ledger.errors import Refused
from consilium.runtime import held_locks
from consilium.runtime.shared_lookups import wait_shared

DURABLE_THREADS: Final = 8
"""The size of the pool for durable writes. A node needs one thread, but tests run several nodes in a process."""

SWITCH_INTERVAL_S: Final = 0.001
"""How long a thread may hold the GIL while others wait.

A signature check releases the GIL and takes 40 µs. With the default of 5 ms, each check and the event loop would
wait a hundred times that long for their turn.
"""

OWN_THREADS: Final = 4
"""The pool size of each component outside consensus."""
OWN_WAITING_MAX: Final = 256
"""The maximum number of calls that may queue for one component's thread pool. Further calls are rejected.

The RPC server's limit on concurrent calls is higher, so calls to other components still run.
"""
NAMES: Final = "names"
AGREEMENT: Final = "agreement"
"""The name of the consensus thread pool. The number of peers bounds its calls, so it never rejects one."""
VAULT: Final = "vault"
VAULT_THREADS: Final = 8

_PR_SET_NAME: Final = 15
_M_ARENA_MAX: Final = -8


class InThread(Protocol):
    """A function that runs a call in a thread, such as `asyncio.to_thread`."""

    async def __call__[T](self, work: Callable[[], T], /) -> T: ...


def _name_thread(name: str) -> None:
    """Tell Linux the calling thread's name, so that `top -H` shows which component uses the processor."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_NAME, name.encode(), 0, 0, 0)


def _pool(name: str, thread_count: int) -> ThreadPoolExecutor:
    return ThreadPoolExecutor(thread_count, name, _name_thread, (name,))


_durable = _pool("durable", DURABLE_THREADS)
_checking = _pool("checking", max(2, os.cpu_count() or 1))
_pools_by_component: dict[str, ThreadPoolExecutor] = {VAULT: _pool(VAULT, VAULT_THREADS)}
_current_component: ContextVar[str] = ContextVar("whose threads", default="")


@contextlib.contextmanager
def own_threads(component: str) -> Iterator[None]:
    """Use the named component's pool for the `asyncio.to_thread` calls of this task and its children."""
    token = _current_component.set(component)
    try:
        yield
    finally:
        _current_component.reset(token)


def _pool_of(component: str) -> ThreadPoolExecutor:
    pool = _pools_by_component.get(component)
    if pool is None:
        pool = _pools_by_component.setdefault(component, _pool(component, OWN_THREADS))
    return pool


class ComponentExecutor(ThreadPoolExecutor):
    """An event loop's default executor, which sends each call to its component's pool or else to a shared one."""

    def __init__(self) -> None:
        super().__init__(None, "shared", _name_thread, ("shared",))

    def submit[**P, T](self, work: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Submit a call to the current component's pool. Raises OSError if that pool's queue is full."""
        untyped_work: Any = work
        component = NAMES if untyped_work is socket.getaddrinfo else _current_component.get()
        if not component:
            return super().submit(work, *args, **kwargs)
        pool = _pool_of(component)
        if component != AGREEMENT and pool._work_queue.qsize() >= OWN_WAITING_MAX:
            raise BlockingIOError(f"{OWN_WAITING_MAX} calls are already waiting for the {component}")
        return pool.submit(work, *args, **kwargs)


class Bulkhead:
    """Runs calls to a dependency that may hang, with a concurrency limit and an optional timeout.

    A call that exceeds either is rejected with `code`. It counts against the limit until its thread finishes, even
    if its caller has gone. A call that has not started is dropped if its caller is cancelled.
    """

    def __init__(
        self, component: str, code: str, *, timeout_s: float | None = None, waiting_max: int = OWN_WAITING_MAX
    ) -> None:
        self._component = component
        self._code = code
        self._timeout_s = timeout_s
        self._waiting_max = waiting_max
        self._running: set[Future[Any]] = set()

    async def run[**P, T](self, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a call in the pool.

        Raises `Refused` with the configured code on overload or timeout, or the call's own error.
        """
        if len(self._running) >= self._waiting_max:
            raise Refused(
                self._code, f"{self._waiting_max} requests are already waiting for the {self._component}"
            )
        call = partial(work, *args, **kwargs)
        if holds := held_locks.current():
            call = partial(held_locks.call_under, holds, call)
        future = _pool_of(self._component).submit(call)
        self._running.add(future)
        future.add_done_callback(self._running.discard)
        try:
            async with asyncio.timeout(self._timeout_s) as deadline:
                return await asyncio.wrap_future(future)
        except TimeoutError:
            if not deadline.expired():
                raise
            raise Refused(
                self._code, f"the {self._component} has not answered for {self._timeout_s:g} s"
            ) from None


def share_interpreter() -> None:
    """Shorten the interpreter's thread switch interval. Call this once in a process that runs nodes."""
    sys.setswitchinterval(SWITCH_INTERVAL_S)


def share_heap() -> None:
    """Make all threads allocate from one heap if the C library is glibc. Call this before starting threads.

    A cache is filled and emptied by different threads, and one thread's heap cannot reuse another's free memory.
    """
    if sys.platform == "linux" and (mallopt := getattr(ctypes.CDLL(None), "mallopt", None)) is not None:
        mallopt(_M_ARENA_MAX, 1)


async def in_thread[**P, T](work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run a durable write in a thread.

    If the caller is cancelled, it still waits for the thread, because shutdown would otherwise close the store
    during the write.
    """
    loop = asyncio.get_running_loop()
    future = loop.run_in_executor(_durable, copy_context().run, partial(work, *args, **kwargs))
    try:
        return await wait_shared(future)
    except asyncio.CancelledError:
        await asyncio.wait({future})
        raise


async def in_verification_thread[**P, T](work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run CPU-bound work that needs no disk, such as signature checks and decoding, in the verification pool."""
    return await asyncio.get_running_loop().run_in_executor(_checking, partial(work, *args, **kwargs))


async def in_vault_thread[**P, T](work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run a call in the vault's pool. The queue is unbounded, so the number of callers must be small."""
    return await asyncio.get_running_loop().run_in_executor(_pool_of(VAULT), partial(work, *args, **kwargs))


@asynccontextmanager
async def entered[T](
    make_context: Callable[[], AbstractContextManager[T]], thread: InThread = asyncio.to_thread
) -> AsyncIterator[T]:
    """Enter and exit a blocking context manager in a thread."""
    stack = ExitStack()
    enter_task = asyncio.ensure_future(thread(lambda: stack.enter_context(make_context())))
    try:
        yield await wait_shared(enter_task)
    finally:
        # On cancellation, wait until entering has finished, so that the context can be exited and nothing leaks.
        await asyncio.wait({enter_task})
        await thread(stack.close)
