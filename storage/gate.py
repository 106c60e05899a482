"""A gate in front of what must not be closed under somebody's feet.

LevelDB frees its memory when it is closed, whoever is reading in another thread: the process would end in the middle of
an instruction. So every call goes through the gate, and closing waits until those inside are out.
"""

from __future__ import annotations

import threading


class Gate:
    """A context manager for each call; `closed` once nobody may enter."""

    __slots__ = ("_inside", "_left", "closed")

    def __init__(self) -> None:
        self._left = threading.Condition(threading.Lock())
        self._inside: list[None] = []
        """An entry for each call. A list changes atomically, and every row that is read passes here: a lock would cost
        more than the row. Who enters is noted before looking at `closed`, so either sees that or is waited for."""
        self.closed = False

    def __enter__(self) -> None:
        """Raises GateClosed."""
        self._inside.append(None)
        if self.closed:
            self.__exit__()
            raise GateClosed

    def __exit__(self, *exception: object) -> None:
        self._inside.pop()
        if self.closed:
            with self._left:
                self._left.notify_all()

    def close(self) -> None:
        """Let nobody in any more, and return when nobody is inside. Not from inside: it would wait for itself."""
        with self._left:
            self.closed = True
            while self._inside:
                self._left.wait()


class GateClosed(Exception):
    """Whoever comes too late."""
