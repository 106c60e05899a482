"""A connection pool that keeps the additional connections of a busy period until that period is over.

For example, a gateway that gets little processor time runs its waiting calls together whenever it resumes. SQLAlchemy's
own pool would open connections for every such burst and close them after it, and the logins would slow it further.
"""

from __future__ import annotations

import math
from collections import deque
from contextlib import suppress
from typing import Any, Final

import sqlalchemy as sa
from sqlalchemy.pool import ConnectionPoolEntry

from consilium.runtime.clock import stopwatch_s

SURPLUS_IDLE_S: Final = 60.0
"""How long a connection beyond the pool's size may stay unused before the pool's next use closes it."""


class LingeringPool(sa.QueuePool):
    """A pool that closes a connection beyond its size only after SURPLUS_IDLE_S without use."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self._surplus: deque[tuple[float, ConnectionPoolEntry]] = deque()
        """The idle connections beyond the pool's size, each with the time of its return, oldest first."""

    def dispose(self) -> None:
        self._close_surplus(math.inf)
        super().dispose()

    def _do_get(self) -> ConnectionPoolEntry:
        if not self.checkedin():
            with suppress(IndexError):
                return self._surplus.pop()[1]
        return super()._do_get()

    def _do_return_conn(self, record: ConnectionPoolEntry) -> None:
        if self.checkedin() < self.size():
            super()._do_return_conn(record)
        else:
            self._surplus.append((stopwatch_s(), record))
        self._close_surplus(stopwatch_s() - SURPLUS_IDLE_S)

    def _close_surplus(self, returned_before_s: float) -> None:
        with suppress(IndexError):  # Other threads take connections too.
            while self._surplus[0][0] < returned_before_s:
                super()._do_return_conn(self._surplus.popleft()[1])  # A full pool closes the connection.
