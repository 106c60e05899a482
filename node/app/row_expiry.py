"""Enforce the retention periods that the stores declare for their rows without an owner."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

import structlog

from consilium.appkit import plugins
from consilium.database.lazy import LazyDatabase
from consilium.runtime.jobs import Periodic
from consilium.runtime.periodic import Pause
from consilium.runtime.retry import RESTART

ROUND_EVERY_S: Final = 600.0
BATCH_EVERY_S: Final = 1.0

_log = structlog.get_logger("consilium.eraser")


class RowExpiry:
    """Deletes expired rows, and then removes all deleted rows from SQLite's write-ahead log.

    The log can also hold rows that another process deleted while a reader prevented their removal.
    """

    def __init__(self, database: LazyDatabase, clock_ms: Callable[[], int]) -> None:
        self._database = database
        self._clock_ms = clock_ms

    def round(self) -> Pause | None:
        """Run one round, and return a short pause if more rows have expired. This blocks.

        Raises Refused `database.*`.
        """
        if not self._database.was_created:
            return None
        from consilium.database.expiry import clear_log, delete_expired

        database = self._database()
        if delete_expired(database, plugins.schemas(), self._clock_ms()):
            return Pause(BATCH_EVERY_S)
        clear_log(database)
        return None

    def job(self) -> Periodic:
        """Declare the job that runs the rounds."""
        return Periodic("row expiry", ROUND_EVERY_S, lambda: asyncio.to_thread(self.round), backoff=RESTART)
