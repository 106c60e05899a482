"""The EPCIS queries that clients have stored under a name. All functions block."""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.applications.supply.database.schema import NAMED_QUERIES
from consilium.applications.supply.errors import BAD_QUERY, NAME_TAKEN
from consilium.database import Database

QUERIES_MAX: Final = 1_000

_COLUMNS: Final = NAMED_QUERIES.c


def create(database: Database, name: str, definition: bytes) -> None:
    """Store a query's JSON. This is idempotent. Raises Refused `supply.name_taken`, `supply.bad_query`."""
    key = _key(database, name)
    with database.write() as transaction:
        if (
            row := transaction.execute(NAMED_QUERIES.select().where(_COLUMNS.name == key)).first()
        ) is not None:
            if transaction.decrypt(row.record) != definition:
                raise NAME_TAKEN(name)
        elif transaction.execute(sa.select(sa.func.count(_COLUMNS.name))).scalar_one() >= QUERIES_MAX:
            raise BAD_QUERY(f"name: {QUERIES_MAX} queries are stored already, so delete one first")
        else:
            transaction.insert(NAMED_QUERIES, {"name": key, "record": transaction.encrypt(None, definition)})


def find(database: Database, name: str) -> bytes | None:
    """Return a query's JSON, or None."""
    with database.read() as transaction:
        row = transaction.execute(NAMED_QUERIES.select().where(_COLUMNS.name == _key(database, name))).first()
        return None if row is None else transaction.decrypt(row.record)


def page(database: Database, after: bytes, count: int) -> tuple[list[bytes], bytes | None]:
    """Return the JSON of up to `count` queries, and the value of `after` for the next page, if there is one."""
    query = NAMED_QUERIES.select().where(_COLUMNS.name > after).order_by(_COLUMNS.name).limit(count + 1)
    with database.read() as transaction:
        rows = transaction.execute(query).all()
        definitions = [transaction.decrypt(row.record) for row in rows[:count]]
    return definitions, rows[count - 1].name if len(rows) > count else None


def delete(database: Database, name: str) -> bool:
    """Delete a query, and return whether it existed."""
    with database.write() as transaction:
        return bool(
            transaction.execute(NAMED_QUERIES.delete().where(_COLUMNS.name == _key(database, name))).rowcount
        )


def _key(database: Database, name: str) -> bytes:
    return database.lookup("supply.named_query", name)
