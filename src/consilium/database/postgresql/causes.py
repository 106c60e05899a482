"""Translate PostgreSQL's failures into error codes and sentences that name their cause.

Source: PostgreSQL's manual, "Error Codes" and "The Cumulative Statistics System".
"""

from __future__ import annotations

from typing import Any, Final

import psycopg
import sqlalchemy as sa

READ_ONLY: Final = "25006"
LOCK_TIMEOUT: Final = "55P03"
STANDBY: Final = "the server is a standby or is read-only"
NO_STANDBY: Final = "a commit is waiting for a synchronous standby, and none confirms it"
NOT_RELAYED: Final = "the network or a proxy no longer relays the connection"
POOLING: Final = (
    "the connection pooler shares server sessions between clients; set PgBouncer's pool_mode to `session`"
)

_CODES: Final = {
    "53100": "database.full",
    LOCK_TIMEOUT: "database.locked",
    "40P01": "database.locked",
    "42P01": "database.missing",
    "XX001": "database.damaged",
    "XX002": "database.damaged",
    **dict.fromkeys((READ_ONLY, "25P03", "25P04"), "database.unreachable"),
    **dict.fromkeys(("42501", "3F000"), "database.denied"),
    **dict.fromkeys(("42P05", "26000"), "database.pooling"),  # A prepared statement is in another session.
}
_EXPLANATIONS: Final = {
    READ_ONLY: STANDBY,
    "3F000": "the user lacks the privilege USAGE on the schemas of its search path, or they do not exist",
    "42P05": POOLING,
    "26000": POOLING,
}
_LOCK_HOLDER: Final = """
SELECT pid, state, wait_event FROM pg_locks JOIN pg_stat_activity USING (pid)
WHERE locktype = 'advisory' AND granted AND datname = current_database()
AND (classid::bigint << 32 | objid::bigint) = %s
"""


def sqlstate_of(error: BaseException | None) -> str:
    """Return the SQLSTATE of a driver's error, or an empty string."""
    return getattr(error, "sqlstate", None) or ""


def code_of(error: sa.exc.DBAPIError) -> str | None:
    """Return the code for a failure of the server, or None for a fault in the statement."""
    if code := _CODES.get(sqlstate_of(error.orig)):
        return code
    if not error.connection_invalidated and not isinstance(error, sa.exc.OperationalError):
        return None
    # libpq reports no SQLSTATE for a failed login.
    return (
        "database.denied" if "permission denied for database" in str(error.orig) else "database.unreachable"
    )


def describe(error: BaseException | None) -> str:
    """Return one line that names the cause of a driver's error. Further lines could quote a row."""
    message = str(error).partition("\n")[0]
    if "session is read-only" in message or "server is in hot standby mode" in message:
        return message if STANDBY in message else f"{message} ({STANDBY})"
    explanation = _EXPLANATIONS.get(sqlstate_of(error))
    return f"{explanation} ({message})" if explanation else message


def describe_lock_holder(connection: psycopg.Connection[Any], lock_id: int) -> str:
    """Return what the session that holds an advisory lock is doing, or an empty string if there is none."""
    if (row := connection.execute(_LOCK_HOLDER, [lock_id]).fetchone()) is None:
        return ""
    process_id, state, wait_event = row
    if wait_event == "SyncRep":
        return NO_STANDBY
    return f"the server process {process_id} holds the write lock and is {state or 'run by another user'}"
