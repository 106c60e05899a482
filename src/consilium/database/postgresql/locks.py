"""Named locks, which are advisory locks of a session, and the check that fences a commit under a lost one.

The session also locks a random token. A transaction that can take the token knows that the lock has ended. Before it
tries, it takes the name's fence in shared mode, and a new holder must find that fence free. So a commit that has passed
the check ends before the next holder begins.

Source: PostgreSQL's manual, "Advisory Locks".
"""

from __future__ import annotations

import secrets
import threading
import zlib
from contextlib import ExitStack, suppress
from typing import Final

import psycopg
import sqlalchemy as sa

from consilium.database.postgresql.connections import WatchedConnection, driver_of
from consilium.ledger.errors import Refused

HEARTBEAT_S: Final = 5.0
HOLDER_TIMEOUT_S: Final = 30
"""After this long without a heartbeat, PostgreSQL 14 and later end the session of a frozen or unreachable holder."""

_NAMED_LOCKS_FIRST: Final = 0x636F6E74_00000000
_FENCES_FIRST: Final = 0x636F6E75_00000000
_EXPIRE_WHEN_IDLE: Final = (
    f"SELECT set_config('idle_session_timeout', '{HOLDER_TIMEOUT_S}s', false) "
    "WHERE current_setting('idle_session_timeout', true) IS NOT NULL"
)
_UNLOCK: Final = (
    "SELECT pg_advisory_unlock_all(), (SELECT set_config('idle_session_timeout', NULL, false) "
    "WHERE current_setting('idle_session_timeout', true) IS NOT NULL)"
)


class SessionLock:
    """A named lock. Calling it releases the lock without blocking.

    Attributes:
        owner: The backend whose commits need the lock.
    """

    def __init__(self, owner: object, name: str) -> None:
        self.owner = owner
        self._name = name
        self._lock_id = _NAMED_LOCKS_FIRST + zlib.crc32(name.encode())
        self._fence_id = _FENCES_FIRST + zlib.crc32(name.encode())
        self._token = -1 - secrets.randbits(62)
        self._released = threading.Event()

    def __call__(self) -> None:
        self._released.set()

    def try_acquire(self, connection: sa.Connection) -> bool:
        """Take the lock on a connection that serves only locks. Return False if the lock is held."""
        try:
            if not connection.exec_driver_sql(f"SELECT pg_try_advisory_lock({self._lock_id})").scalar():
                return False
            if not connection.exec_driver_sql(
                f"SELECT pg_try_advisory_xact_lock({self._fence_id}) AND pg_try_advisory_lock({self._token})"
            ).scalar():
                connection.exec_driver_sql("SELECT pg_advisory_unlock_all()")
                return False
            connection.exec_driver_sql(_EXPIRE_WHEN_IDLE)
        except BaseException:
            connection.invalidate()  # The session may have the lock, so it must not return to the pool.
            raise
        driver_of(connection).session = None
        return True

    def keep_alive(self, connection: sa.Connection, checkout: ExitStack) -> None:
        """Send heartbeats in a thread until the lock is released or lost, and then end the connection's `checkout`."""

        def run(driver: WatchedConnection) -> None:
            with suppress(psycopg.Error, sa.exc.SQLAlchemyError), checkout:
                try:
                    while not self._released.wait(HEARTBEAT_S):
                        driver.execute("SELECT 1")
                    driver.execute(_UNLOCK)
                except BaseException:
                    connection.invalidate()  # The session may still have the lock.
                    raise

        threading.Thread(target=run, args=(driver_of(connection),), name="database lock", daemon=True).start()

    def require(self, connection: sa.Connection) -> None:
        """Check before a commit that the lock is still held. Raises Refused `database.lock_lost`."""
        if connection.exec_driver_sql(
            f"SELECT pg_try_advisory_xact_lock_shared({self._token}) "
            f"FROM pg_advisory_xact_lock_shared({self._fence_id})"
        ).scalar():
            raise Refused("database.lock_lost", f"the lock `{self._name}` ended with its connection")
