"""A guard that prevents closing a resource while another thread is using it.

Closing LevelDB frees its memory even during a read, which would crash the process. Every call therefore enters the
guard, and closing waits until all calls have left.
"""

from __future__ import annotations

import threading


class CloseGuard:
    """A context manager to enter for each call. Once `closed` is set, entering fails."""

    __slots__ = ("_active_calls", "_call_ended", "closed")

    def __init__(self) -> None:
        self._call_ended = threading.Condition(threading.Lock())
        self._active_calls: list[None] = []
        """One entry per active call.

        List operations are atomic, and a lock would cost more than reading a row. A caller registers before
        checking `closed`, so it either sees the flag or is waited for.
        """
        self.closed = False

    def __enter__(self) -> None:
        """Enter the guard. Raises GuardClosed if it is closed."""
        self._active_calls.append(None)
        if self.closed:
            self.__exit__()
            raise GuardClosed

    def __exit__(self, *exception: object) -> None:
        self._active_calls.pop()
        if self.closed:
            with self._call_ended:
                self._call_ended.notify_all()

    def close(self) -> None:
        """Reject new calls and wait for active ones. Calling this from inside the guard deadlocks."""
        with self._call_ended:
            self.closed = True
            while self._active_calls:
                self._call_ended.wait()


class GuardClosed(Exception):
    """The guarded resource is already closed."""
