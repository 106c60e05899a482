"""Record the changes to journaled tables, so that the node can ship them to the backup target.

Triggers note the primary key of each changed row, in the transaction that changes it. A row has at most one note, so
the table of changes stays bounded while the target is unreachable. The triggers exist only if backups are configured.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from typing import TYPE_CHECKING, Any, Final

import msgspec
import sqlalchemy as sa

from consilium.database.schema import StoreSchema, Unowned
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

if TYPE_CHECKING:
    from consilium.database.database_port import DatabasePort
    from consilium.database.transaction import BaseTransaction

SCHEMA: Final = StoreSchema("journal")
CHANGES: Final = SCHEMA.table(
    "changes",
    sa.Column("source", sa.Text, primary_key=True),
    sa.Column("row_key", sa.Text, primary_key=True),
    sa.Column("revision", sa.BigInteger, nullable=False),
    short_lived="A restore starts a new journal.",
    unowned=Unowned("A row holds only another row's primary key.", until="the change is shipped"),
)
"""The rows that have changed since they were shipped. `row_key` is their primary key, as hexadecimal parts."""
POSITION: Final = SCHEMA.table(
    "position",
    sa.Column("id", sa.Integer, primary_key=True),
    sa.Column("segment", sa.BigInteger, nullable=False),
    sa.Column("rounds", sa.BigInteger, nullable=False),
    sa.Column("has_gap", sa.Boolean, nullable=False),
    short_lived="A restore starts a new journal.",
    unowned=Unowned("The row describes the journal.", until="backups are turned off"),
)
"""The journal's position, in a single row.

The row holds the last shipped segment, the number of times that all changes were shipped, and whether the next segment
must report that changes went unrecorded.
"""

REQUEST_TIMEOUT_S: Final = 3.0
"""How much longer a wait may take if its last request for a round is waiting for the write lock."""
SHIPPED_TIMEOUT_S: Final = 5.0
_ROUND_REQUEST: Final = {"source": "round request", "row_key": "", "revision": 1}
"""A change that names no table. It asks the node to ship now, and the node deletes it like any other change."""
_POSITION: Final = POSITION.select()
_ANY_CHANGE: Final = CHANGES.select().limit(1)
_IS_ROUND_REQUESTED: Final = CHANGES.select().where(CHANGES.c.source == _ROUND_REQUEST["source"])
_EVENTS: Final = ("insert", "update", "delete")


async def wait_until_shipped(database: DatabasePort, timeout_s: float = SHIPPED_TIMEOUT_S) -> bool:
    """Wait until the backup target has every change committed so far, and return False if that takes too long.

    Call it before acknowledging a change that a restore must never undo. The node then ships without its usual pause.
    Without backups, it returns True immediately.
    """
    first_round = await database.run(_read_round, database)
    if first_round is None:
        return True
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s + REQUEST_TIMEOUT_S):
            async for _ in Retry(first_s=0.05, max_s=0.25, within_s=timeout_s).schedule():
                current_round = await database.run(_request_round, database)
                # The first round may have begun before the change.
                if current_round is None or current_round > first_round + 1:
                    return True
    return False


def _read_round(database: DatabasePort) -> int | None:
    database.prepare(SCHEMA)
    with database.read() as transaction:
        return _pending_round(transaction)


def _request_round(database: DatabasePort) -> int | None:
    """Ask the node to ship the waiting changes, and return `_pending_round`."""
    with database.read() as transaction:
        pending_round = _pending_round(transaction)
        if pending_round is None or is_round_requested(transaction):
            return pending_round
    # If the database refuses the request, the node still ships within a second.
    with suppress(Refused), database.write() as transaction:
        if _pending_round(transaction) is not None:
            transaction.insert_new(CHANGES, _ROUND_REQUEST)
    return pending_round


def _pending_round(transaction: BaseTransaction) -> int | None:
    """Return how many times the node has finished shipping all changes to the backup target, or None if no change is
    waiting to be shipped.
    """
    position = transaction.execute(_POSITION).first()
    if position is None:
        return None
    is_waiting = position.has_gap or transaction.execute(_ANY_CHANGE).first() is not None
    return int(position.rounds) if is_waiting or not _triggers(transaction) else None


def is_round_requested(transaction: BaseTransaction) -> bool:
    """Return whether a caller of `wait_until_shipped` waits for the next round."""
    return transaction.execute(_IS_ROUND_REQUESTED).first() is not None


def schema_version(transaction: BaseTransaction) -> int | None:
    """Return a number that changes with every table and trigger, or None on PostgreSQL, which has no such number."""
    connection = transaction.connection
    return (
        int(connection.exec_driver_sql("PRAGMA schema_version").scalar_one())
        if _is_sqlite(connection)
        else None
    )


def journaled_tables(schemas: Iterable[StoreSchema]) -> dict[str, sa.Table]:
    """Return the journaled tables of the stores by name."""
    return {table.name: table for schema in schemas for table in schema.tables if table.info.get("journaled")}


def journaled_versions(schemas: Iterable[StoreSchema]) -> dict[str, int]:
    """Return the version of each journaled table's store, by the table's name."""
    return {name: schema.version for schema in schemas for name in journaled_tables([schema])}


def is_recording(transaction: BaseTransaction, tables: Iterable[sa.Table]) -> bool:
    """Return whether all these tables have their triggers. A copy, a restore or a migration leaves the triggers out."""
    return {name for table in tables for name in _trigger_names(table.name)} <= _triggers(transaction)


def create_triggers(transaction: BaseTransaction, tables: Iterable[sa.Table]) -> None:
    """Start recording the changes to those of these tables that lack a trigger.

    An update that changes no value is not recorded, so a task that stores the same state again causes no upload.
    """
    connection, existing_triggers = transaction.connection, _triggers(transaction)
    quote = connection.dialect.identifier_preparer.quote
    for table in tables:
        if existing_triggers.issuperset(_trigger_names(table.name)):
            continue
        if not existing_triggers.isdisjoint(_trigger_names(table.name)):
            drop_triggers(transaction, [table])
        note_old, note_new = (_change_statement(connection, table, row_alias) for row_alias in ("OLD", "NEW"))
        bodies = (note_new, note_old + note_new, note_old)
        for trigger_name, event, body in zip(_trigger_names(table.name), _EVENTS, bodies, strict=True):
            trigger = f"CREATE TRIGGER {trigger_name} AFTER {event} ON {quote(table.name)} FOR EACH ROW"
            if _is_sqlite(connection):
                old_row, new_row = (
                    ", ".join(f"{row_alias}.{quote(column.name)} COLLATE BINARY" for column in table.c)
                    for row_alias in ("OLD", "NEW")
                )
                condition = f"WHEN ({old_row}) IS NOT ({new_row})" if event == "update" else ""
                connection.exec_driver_sql(f"{trigger} {condition} BEGIN {body} END")
            else:
                # The operator *<> compares the stored bytes, so it also works for types without equality, such as JSON.
                condition = "OLD *<> NEW" if event == "update" else "true"
                # The function of a dropped table's trigger still exists.
                connection.exec_driver_sql(
                    f"CREATE OR REPLACE FUNCTION {trigger_name}() RETURNS trigger AS "
                    f"$$ BEGIN IF {condition} THEN {body} END IF; RETURN NULL; END $$ LANGUAGE plpgsql; "
                    f"{trigger} EXECUTE FUNCTION {trigger_name}()"
                )


def drop_triggers(transaction: BaseTransaction, tables: Iterable[sa.Table]) -> None:
    """Stop recording the changes to these tables."""
    connection = transaction.connection
    statement = (
        "DROP TRIGGER IF EXISTS {}" if _is_sqlite(connection) else "DROP FUNCTION IF EXISTS {}() CASCADE"
    )
    for table in tables:
        for name in _trigger_names(table.name):
            connection.exec_driver_sql(statement.format(name))


def primary_key_of(table: sa.Table, row_key: str) -> list[Any]:
    """Decode the `row_key` of a change."""
    parts = zip(table.primary_key, map(bytes.fromhex, row_key.split(",")), strict=True)
    return [
        raw
        if column.type.python_type is bytes
        else msgspec.convert(raw.decode(), column.type.python_type, strict=False)
        for column, raw in parts
    ]


def _change_statement(connection: sa.Connection, table: sa.Table, row_alias: str) -> str:
    """Return the statement with which a trigger notes its OLD or NEW row."""

    def encoded(column: sa.Column[Any]) -> str:
        value_sql = f"{row_alias}.{connection.dialect.identifier_preparer.quote(column.name)}"
        if _is_sqlite(connection):
            return f"hex({value_sql})"
        bytes_sql = (
            value_sql if column.type.python_type is bytes else f"convert_to({value_sql}::text, 'UTF8')"
        )
        return f"encode({bytes_sql}, 'hex')"

    key_sql = " || ',' || ".join(map(encoded, table.primary_key))
    return (
        f"INSERT INTO {CHANGES.name} (source, row_key, revision) VALUES ('{table.name}', {key_sql}, 1) "
        f"ON CONFLICT (source, row_key) DO UPDATE SET revision = {CHANGES.name}.revision + 1;"
    )


@cache
def _trigger_names(table_name: str) -> tuple[str, ...]:
    """Return the names of a table's triggers. They contain a hash, because the table's name may be too long."""
    return tuple(
        f"journal_{event}_{hashlib.sha256(table_name.encode()).hexdigest()[:16]}" for event in _EVENTS
    )


def _triggers(transaction: BaseTransaction) -> set[str]:
    connection = transaction.connection
    query = (
        "SELECT name FROM sqlite_master WHERE type = 'trigger'"
        if _is_sqlite(connection)
        else "SELECT tgname FROM pg_trigger WHERE pg_table_is_visible(tgrelid)"
    )
    return {name for name in connection.exec_driver_sql(query).scalars() if name.startswith("journal_")}


def _is_sqlite(connection: sa.Connection) -> bool:
    return connection.dialect.name == "sqlite"
