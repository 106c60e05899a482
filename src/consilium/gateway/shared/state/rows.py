"""Queries that the gateway's stores have in common."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cache
from typing import Any, Final

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction

KEYS_AT_ONCE: Final = 500


def count(transaction: DatabaseTransaction, table: sa.Table, *conditions: sa.ColumnElement[bool]) -> int:
    """Return the number of matching rows. Use it only where a limit bounds that number."""
    return transaction.execute(sa.select(sa.func.count()).select_from(table).where(*conditions)).scalar_one()  # type: ignore[no-any-return]


def first(
    transaction: DatabaseTransaction, table: sa.Table, *conditions: sa.ColumnElement[bool]
) -> sa.Row[Any] | None:
    """Return one matching row, or None."""
    return transaction.execute(table.select().where(*conditions).limit(1)).first()


def delete_expired(database: Database, table: sa.Table, now_ms: int) -> None:
    """Delete the rows whose `until_ms` has passed. If there are none, this takes no write lock."""
    with database.read() as transaction:
        if transaction.execute(_first_expired(table), {"now_ms": now_ms}).first() is None:
            return
    with database.write() as transaction:
        transaction.execute(table.delete().where(table.c.until_ms <= now_ms))


def batches[T](items: Sequence[T], size: int = KEYS_AT_ONCE) -> Iterator[Sequence[T]]:
    """Split a sequence into parts that fit into one `IN` condition."""
    return (items[start : start + size] for start in range(0, len(items), size))


def utf8(text: str) -> bytes:
    """Encode a text for a keyed hash. A request may contain lone surrogates, which MessagePack rejects."""
    return text.encode("utf-8", "surrogatepass")


@cache
def _first_expired(table: sa.Table) -> sa.Select[Any]:
    return sa.select(table.c.until_ms).where(table.c.until_ms <= sa.bindparam("now_ms")).limit(1)
