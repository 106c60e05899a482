"""A pool of worker processes for a command's CPU-heavy work. A process starts only when it is first needed."""

from __future__ import annotations

import multiprocessing
import os
import signal
import threading
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Executor, Future, ProcessPoolExecutor
from contextlib import contextmanager
from itertools import islice
from typing import Final, NamedTuple

from consilium.runtime.garbage_collection import tune_garbage_collector
from consilium.runtime.hardening import disable_core_dumps

WORKERS_MAX: Final = 8
SPARE_WORKERS: Final = 2
"""The number of workers beyond the core count. They keep the cores busy while others wait for blocks and for the disk.
"""
AHEAD_PER_WORKER: Final = 4


class Workers(NamedTuple):
    """An executor and its number of workers. Functions, arguments and results must be picklable."""

    executor: Executor
    size: int

    def map[T, R](self, work: Callable[[T], R], items: Iterable[T]) -> Iterator[tuple[T, R]]:
        """Yield each item with its result, in order. Unlike `Executor.map`, this reads only a few items ahead."""
        future_source = ((item, self.executor.submit(work, item)) for item in items)
        running_futures: deque[tuple[T, Future[R]]] = deque(
            islice(future_source, AHEAD_PER_WORKER * self.size)
        )
        while running_futures:
            item, future = running_futures.popleft()
            running_futures.extend(islice(future_source, 1))
            yield item, future.result()


@contextmanager
def worker_processes() -> Iterator[Workers]:
    """Yield a pool with SPARE_WORKERS more processes than there are cores.

    The workers end with the block, or as soon as this process dies.
    """
    core_count = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    worker_count = min(core_count + SPARE_WORKERS, WORKERS_MAX)
    pool = ProcessPoolExecutor(worker_count, multiprocessing.get_context("spawn"), _start)
    try:
        yield Workers(pool, worker_count)
    finally:
        pool.shutdown(cancel_futures=True)


def _start() -> None:
    disable_core_dumps()
    tune_garbage_collector()
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # The parent handles Ctrl-C.
    threading.Thread(target=_end_with_parent, name="parent watch", daemon=True).start()


def _end_with_parent() -> None:
    if (parent := multiprocessing.parent_process()) is not None:
        parent.join()
        os._exit(1)
