"""Locks that serialise work on one subject across all of an institution's gateways."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager
from typing import Final

from consilium.database import Database

LOCKS_PER_KIND: Final = 64
"""Subjects share this many locks per kind, because SQLite needs a lock file for each lock name."""
LOCK_TIMEOUT_S: Final = 20.0


def exclusive(
    database: Database, kind: str, subject: bytes, timeout_s: float | None = None
) -> AbstractAsyncContextManager[None]:
    """Return a context that holds a subject's lock. It is not reentrant, and raises Refused `database.*`."""
    lock_number = database.lookup("gateway.lock", kind, subject)[0] % LOCKS_PER_KIND
    return database.exclusive(f"{kind}-{lock_number}", timeout_s or LOCK_TIMEOUT_S)
