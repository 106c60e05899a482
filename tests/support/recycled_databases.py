"""Empty a PostgreSQL database for the next test, and keep its tables and sessions for reuse.

Creating and dropping a table costs PostgreSQL far more than moving it to another schema. After a test, each table that
`catalog.create_tables` has created and that nobody has altered is therefore truncated and moved to the schema `spare`,
where the product does not see it. If a later test creates a table with the same definition, it gets that one.

A new session is slow until it has read the catalog. A session that the product's pool closes is therefore reset with
DISCARD ALL, and serves the next connection.
"""

from __future__ import annotations

import os
from contextlib import suppress
from functools import partial

import psycopg

from consilium.database import catalog

SPARE_SESSIONS_MAX = 4
END_SESSIONS = """
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
WHERE datname = current_database() AND pid <> pg_backend_pid() AND pid <> ALL(%s::int[])
"""
CREATE_SPARE_SCHEMA = "CREATE SCHEMA IF NOT EXISTS spare; GRANT USAGE ON SCHEMA spare TO PUBLIC"
EMPTY_DATABASE = "DROP SCHEMA IF EXISTS public, consilium_keys CASCADE; CREATE SCHEMA public"
FINGERPRINTS = """
SELECT relname, relnamespace::regnamespace::text, concat_ws(' ', oid, relname, relowner, relacl, relchecks,
    ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = pg_class.oid ORDER BY attnum),
    ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = pg_class.oid ORDER BY indexrelid))
FROM pg_class WHERE relkind = 'r' AND relname = ANY(%s::name[]) AND relnamespace::regnamespace::text <> 'spare'
"""
"""A table's fingerprint changes with its columns, indexes and privileges. Triggers end with their functions' schema."""
USED_TABLES = "SELECT name FROM unnest(%s::text[]) AS name WHERE pg_relation_size(name::regclass) > 0"


class RecycledDatabase:
    """One database of a server that tests use in turn."""

    def __init__(self, url: str) -> None:
        self._url = url
        self._process_id = os.getpid()
        self._connection = None
        self._spare_sessions = []
        self._names: set[str] = set()
        self._definitions_by_fingerprint: dict[str, tuple[str, ...]] = {}
        self._spare_definitions: dict[str, tuple[str, ...]] = {}

    def connect(self, connect, connector, **options):
        """Return a spare session, or else the one that the function `connect` opens."""
        if os.getpid() != self._process_id:
            return connect(connector, **options)
        while (connection := self._take_spare_session()) is not None:
            try:
                connection.execute("SELECT 1")
            except psycopg.Error:  # A test has ended the session.
                psycopg.Connection.close(connection)
            else:
                connection.connector = connector
                return connection
        connection = connect(connector, **options)
        connection.close = partial(self._keep_session, connection)
        return connection

    def create_tables(self, create, connection, metadata, schema) -> None:
        """Move the missing tables out of the schema `spare`, and let the function `create` create the others."""
        existing_names = catalog.existing_tables(connection, metadata.tables, schema)
        statements, new_definitions = [], {}
        for name in sorted(metadata.tables.keys() - existing_names):
            definition = catalog.definition(metadata.tables[name], "postgresql", schema)
            if definition is None:
                create(connection, metadata, schema)
                return
            if self._spare_definitions.pop(name, None) == definition:
                statements.append(f'ALTER TABLE spare."{name}" SET SCHEMA {schema or "public"}')
            else:
                new_definitions[name] = definition
        if statements:
            connection.exec_driver_sql(";".join(statements))
        if new_definitions:
            create(connection, metadata, schema)
            self._names.update(new_definitions)
            for name, _, fingerprint in connection.exec_driver_sql(FINGERPRINTS, (list(new_definitions),)):
                self._definitions_by_fingerprint[fingerprint] = new_definitions[name]

    def empty(self) -> None:
        """Disconnect the database's users, and remove everything that they have created."""
        connection = self._end_other_sessions()
        statements, definitions = [], {}
        for name, schema, fingerprint in connection.execute(FINGERPRINTS, (list(self._names),)).fetchall():
            if fingerprint in self._definitions_by_fingerprint:
                definitions[name] = self._definitions_by_fingerprint[fingerprint]
                # The schema may still have the table in another definition.
                statements.append(f'DROP TABLE IF EXISTS spare."{name}"')
                statements.append(f'ALTER TABLE {schema}."{name}" SET SCHEMA spare')
        try:
            connection.execute(";".join([*statements, EMPTY_DATABASE]))
        except (
            psycopg.errors.DuplicateTable
        ):  # Two tests have used one name for the indexes of different tables.
            connection.execute(f"DROP SCHEMA spare CASCADE; {CREATE_SPARE_SCHEMA}; {EMPTY_DATABASE}")
            self._spare_definitions.clear()
            return
        moved_names = [f'spare."{name}"' for name in definitions]
        if used_names := [name for (name,) in connection.execute(USED_TABLES, (moved_names,))]:
            connection.execute(f"TRUNCATE {', '.join(used_names)}")
        self._spare_definitions |= definitions

    def close(self) -> None:
        self._process_id = None
        while (connection := self._take_spare_session()) is not None:
            psycopg.Connection.close(connection)
        if self._connection is not None:
            self._connection.close()

    def _take_spare_session(self):
        with suppress(IndexError):
            return self._spare_sessions.pop()
        return None

    def _keep_session(self, connection) -> None:
        """Keep a connection instead of closing it. One that holds a named lock has no `session`, and really ends."""
        if connection in self._spare_sessions:
            return
        if (
            os.getpid() == self._process_id
            and connection.session is not None
            and connection.pgconn.transaction_status == psycopg.pq.TransactionStatus.IDLE
            and len(self._spare_sessions) < SPARE_SESSIONS_MAX
        ):
            with suppress(psycopg.Error):
                connection._prepared.clear()
                connection.execute("DISCARD ALL", prepare=False)
                self._spare_sessions.append(connection)
                return
        psycopg.Connection.close(connection)

    def _end_other_sessions(self):
        """End all sessions except the spare ones and this object's own, and return the connection of its own."""
        spare_ids = [connection.session.process_id for connection in list(self._spare_sessions)]
        if self._connection is not None:
            try:
                self._connection.execute(END_SESSIONS, (spare_ids,))
            except psycopg.OperationalError:  # The test has ended this session.
                self._connection.close()
            else:
                return self._connection
        self._connection = psycopg.connect(self._url, autocommit=True)
        self._connection.execute(END_SESSIONS, (spare_ids,))
        self._connection.execute(CREATE_SPARE_SCHEMA)
        return self._connection
