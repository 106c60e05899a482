"""Track the locks under which a task works, so that a database can refuse a commit under a lock that has been lost.

    with holding(release):
        await asyncio.to_thread(store.save)  # `current()` in that thread includes the lock.

Child tasks, `asyncio.to_thread`, `Bulkhead` and `Batcher` all pass the locks on. A child task that outlives the block
no longer works under the lock. A call that is still running when its caller gives up keeps the lock until it ends.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final


@dataclass(eq=False, slots=True)
class Hold:
    """One user's hold on a lock. The lock is released when its last hold ends.

    Attributes:
        release: The function that releases the lock.
        open_holds: All holds on the same lock that have not ended.
    """

    release: Callable[[], None]
    open_holds: set[Hold]


_holds: Final[ContextVar[tuple[Hold, ...]]] = ContextVar("held locks", default=())
_mutex: Final = threading.RLock()


def current() -> tuple[Hold, ...]:
    """Return the holds of the calling task or thread."""
    holds = _holds.get()
    return holds and tuple(hold for hold in holds if hold in hold.open_holds)


@contextmanager
def holding(release: Callable[[], None]) -> Iterator[None]:
    """Work under a lock that the caller has just taken, and release it afterwards. Another task may end the block."""
    hold = Hold(release, set())
    hold.open_holds.add(hold)
    _holds.set((*current(), hold))
    try:
        yield
    finally:
        _end(hold)


@contextmanager
def _extended(holds: Iterable[Hold]) -> Iterator[tuple[Hold, ...]]:
    """Yield a new hold on each of the locks that are still held, which keeps them until the block ends."""
    with _mutex:
        locks = {id(hold.open_holds): hold for hold in holds if hold.open_holds}
        new_holds = tuple(Hold(hold.release, hold.open_holds) for hold in locks.values())
        for hold in new_holds:
            hold.open_holds.add(hold)
    try:
        yield new_holds
    finally:
        for hold in new_holds:
            _end(hold)


@contextmanager
def on_behalf_of(holds: Iterable[Hold]) -> Iterator[None]:
    """Work under other tasks' locks instead of one's own. Use it only in a worker task or thread."""
    with _extended(holds) as new_holds:
        _holds.set(new_holds)
        yield


@contextmanager
def kept() -> Iterator[None]:
    """Keep the caller's locks until a blocking block ends, even if their holders give up meanwhile."""
    holds = current()
    with _extended(holds) as new_holds:
        _holds.set(new_holds)
        try:
            yield
        finally:
            _holds.set(holds)


def call_under[T](holds: Iterable[Hold], work: Callable[[], T]) -> T:
    """Call a function in a worker thread under its caller's locks."""
    with on_behalf_of(holds):
        return work()


def _end(hold: Hold) -> None:
    with _mutex:
        hold.open_holds.discard(hold)
        is_last = not hold.open_holds
    if is_last:
        hold.release()
