"""Commit a write transaction, and find out whether it is durable if the connection is cut during COMMIT.

Each transaction stores its serial number in its writer's row of the table `database_commits`. After a cut, the writer
waits for the write lock, which the old session holds until its outcome is final, and looks for that number.
`pg_xact_status` cannot replace this, because a new primary reuses the ids of transactions that it never received.

A user who may neither use nor create that table can still write, but cannot learn the outcome of a cut COMMIT.
"""

from __future__ import annotations

import secrets
import threading
from contextlib import closing
from typing import Final

import psycopg
import sqlalchemy as sa
import structlog

from consilium.database.layout import COMMITS_TABLE
from consilium.database.postgresql import causes
from consilium.database.postgresql.connections import Connector, ServerSession, driver_of
from consilium.ledger.errors import Refused
from consilium.runtime.clock import stopwatch_s

OUTCOME_TIMEOUT_S: Final = 25.0
"""How long a writer whose COMMIT was cut waits for a primary that can tell the outcome."""
INQUIRY_INTERVAL_S: Final = 0.2
INQUIRY_LOCK_TIMEOUT_MS: Final = 2_000
ROW_RETENTION_DAYS: Final = 1

_TABLE_ACCESS: Final = """
SELECT existing IS NOT NULL, coalesce(
    (SELECT bool_and(has_table_privilege(existing, privilege))
        FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) AS privilege),
    has_schema_privilege(coalesce(%s::text, current_schema()), 'CREATE'))
FROM to_regclass(%s::text) AS existing
"""


class Committer:
    """Commits the write transactions of one backend, which runs one at a time.

    Attributes:
        is_inquiring: Whether a writer is waiting to learn its outcome.
    """

    def __init__(self, connector: Connector, schema: str | None, write_lock_id: int) -> None:
        self._connector = connector
        self._schema = schema
        self._table = f"{schema}.{COMMITS_TABLE}" if schema else COMMITS_TABLE
        self._write_lock_id = write_lock_id
        self._writer = secrets.randbits(63)
        self._number = 0
        self._has_table = self._has_warned = False
        self._no_table_cause = f"the user lacks the privileges to create or use the table {self._table}"
        self._stopped = threading.Event()
        self.is_inquiring = False

    def stop(self) -> None:
        """End any inquiry, because the database is being closed."""
        self._stopped.set()

    def commit(self, connection: sa.Connection) -> None:
        """Commit, and return only if the transaction is durable. Raises SQLAlchemy's errors or Refused."""
        had_table, self._has_table = self._has_table, False  # After a failure, look for the table again.
        has_table = had_table or self._prepare_table(connection)
        self._number += 1
        if has_table:
            has_changes = connection.exec_driver_sql(
                f"INSERT INTO {self._table} SELECT %s, %s, now() WHERE txid_current_if_assigned() IS NOT NULL "
                "ON CONFLICT (writer) DO UPDATE SET number = excluded.number, written = excluded.written",
                (self._writer, self._number),
            ).rowcount
        else:
            has_changes = connection.exec_driver_sql("SELECT count(txid_current_if_assigned())").scalar_one()
        driver = driver_of(connection)
        driver.has_unreplicated_commit = False
        try:
            connection.exec_driver_sql("COMMIT")
        except sa.exc.DBAPIError as error:
            if not error.connection_invalidated or not has_changes or driver.session is None:
                raise
            if not has_table:
                raise self._unconfirmed(
                    f"{causes.describe(error.orig)}, and {self._no_table_cause}"
                ) from None
            if not self._was_committed(driver.session):
                raise
        else:
            if driver.has_unreplicated_commit:
                raise self._unconfirmed(causes.NO_STANDBY)
        self._has_table = has_table

    def _unconfirmed(self, cause: str) -> Refused:
        return Refused(
            "database.unreachable",
            f"{self._connector.name}: the write may have been stored, but its COMMIT was not confirmed: {cause}",
        )

    def _prepare_table(self, connection: sa.Connection) -> bool:
        """Create the table, or delete the rows of writers that have ended. Return False if the user may not."""
        exists, is_permitted = connection.exec_driver_sql(_TABLE_ACCESS, (self._schema, self._table)).one()
        if not is_permitted:
            if structlog.is_configured() and not self._has_warned:  # A command has no log.
                structlog.get_logger("database").warning(
                    "database.commits_untracked", detail=self._no_table_cause
                )
            self._has_warned = True
            return False
        if not exists:
            connection.exec_driver_sql(
                f"CREATE TABLE {self._table} "
                "(writer bigint PRIMARY KEY, number bigint NOT NULL, written timestamptz NOT NULL)"
            )
        connection.exec_driver_sql(
            f"DELETE FROM {self._table} WHERE written < now() - interval '{ROW_RETENTION_DAYS} days'"
        )
        return True

    def _was_committed(self, session: ServerSession) -> bool:
        deadline_s, self.is_inquiring = stopwatch_s() + OUTCOME_TIMEOUT_S, True
        try:
            while True:
                cause = ""
                try:
                    cause = self._connector.examine(session)
                    if cause == causes.NOT_RELAYED:
                        self._connector.end_if_stalled(session)
                    return self._find_number()
                except psycopg.Error as error:
                    if stopwatch_s() > deadline_s or self._stopped.wait(INQUIRY_INTERVAL_S):
                        raise self._unconfirmed(
                            cause if cause == causes.NO_STANDBY else causes.describe(error)
                        ) from None
        finally:
            self.is_inquiring = False

    def _find_number(self) -> bool:
        """Look for the number with an update, whose commit waits until the standby has the earlier commit too."""
        with closing(self._connector.connect_briefly()) as connection:
            connection.execute(
                f"BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = {INQUIRY_LOCK_TIMEOUT_MS};"
                f"SET LOCAL client_min_messages = warning; SELECT pg_advisory_xact_lock({self._write_lock_id})"
            )
            try:
                row_count = connection.execute(
                    f"UPDATE {self._table} SET written = now() WHERE writer = %s AND number = %s",
                    (self._writer, self._number),
                ).rowcount
            except psycopg.errors.UndefinedTable:  # The lost transaction would have created it.
                return False
            connection.execute("COMMIT")
            if connection.has_unreplicated_commit:
                raise psycopg.OperationalError(causes.NO_STANDBY)
        return row_count > 0
