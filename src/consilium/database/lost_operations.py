"""The institution's ledger operations whose details a restore did not bring back.

For example, a manufacturer commissions a lot and loses its disk before the journal is shipped. The ledger has the lot,
but the restored store lacks its serial numbers. The node finds such operations once it has caught up
(`node/backup/losses.py`), and applications read them here, so that they do not mistake a loss for a forgery.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

import sqlalchemy as sa

from consilium.config import unconfirmed_periods
from consilium.database.connection import Database, DatabaseTransaction
from consilium.database.schema import StoreSchema, Unowned
from consilium.runtime.retry import Retry

COMPARISON_TIMEOUT_S: Final = 15.0
RETENTION_DAYS: Final = 40 * 366
"""The longest time for which a lot or a prescription can be valid."""

SCHEMA: Final = StoreSchema("losses")
OPERATIONS: Final = SCHEMA.table(
    "operations",
    sa.Column("key", sa.LargeBinary, primary_key=True),
    sa.Column("name", sa.Text, nullable=False, index=True),
    sa.Column("time_ms", sa.BigInteger, nullable=False),
    sa.Column("is_dismissed", sa.Boolean, nullable=False),
    sa.Column("operation", sa.LargeBinary, nullable=False),
    unowned=Unowned(
        "A row is a copy of an operation on the ledger, and its link to a patient was lost.",
        days=RETENTION_DAYS,
        column="time_ms",
    ),
)
_BY_NAME: Final = OPERATIONS.select().where(OPERATIONS.c.name == sa.bindparam("operation_name"))


class CommittedOperation(NamedTuple):
    """An operation that the institution has committed to the ledger.

    Attributes:
        position: The operation's index in its transaction.
        body: The encoded body, which the application's contract defines.
        is_after_journal: Whether it was committed between the end of the restored data and the restore. This decides
            if an application cannot look the operation up in its store.
    """

    transaction: bytes
    position: int
    name: str
    body: bytes
    time_ms: int
    is_after_journal: bool


def named(
    transaction: DatabaseTransaction, name: str, *, with_dismissed: bool = True
) -> list[CommittedOperation]:
    """Return the lost operations with this name, such as `supply.make`. Call `wait_until_known` first."""
    rows = transaction.execute(_BY_NAME, {"operation_name": name}).all()
    return _unpack(transaction, [row for row in rows if with_dismissed or not row.is_dismissed])


async def wait_until_known(database: Database) -> None:
    """Prepare the table. Just after a restore, also wait a bounded time until the node has filled it."""

    def is_known() -> bool:
        database.prepare(SCHEMA)
        return database.config is None or not unconfirmed_periods.is_comparison_due(database.config.data_dir)

    async for _ in Retry(first_s=0.1, max_s=0.5, within_s=COMPARISON_TIMEOUT_S).schedule():
        if await asyncio.to_thread(is_known):
            return


def reported(transaction: DatabaseTransaction) -> list[CommittedOperation]:
    """Return the lost operations that the operator has not dismissed, oldest first."""
    pages = transaction.pages(OPERATIONS, ~OPERATIONS.c.is_dismissed)
    return _unpack(transaction, [row for page in pages for row in page])


def add(transaction: DatabaseTransaction, operations: Iterable[CommittedOperation]) -> None:
    """Store lost operations. This is idempotent."""
    for operation in operations:
        row = {
            "key": _key(transaction, operation),
            "name": operation.name,
            "time_ms": operation.time_ms,
            "is_dismissed": False,
            "operation": transaction.pack(None, operation),
        }
        transaction.insert_new(OPERATIONS, row)


def remove(transaction: DatabaseTransaction, operations: Iterable[CommittedOperation]) -> None:
    """Delete operations whose details are back, or no longer matter."""
    for operation in operations:
        transaction.execute(OPERATIONS.delete().where(OPERATIONS.c.key == _key(transaction, operation)))


def dismiss_all(database: Database) -> int:
    """Stop reporting the lost operations, and return their number. Applications still avoid reusing their numbers."""
    database.prepare(SCHEMA)
    with database.write() as transaction:
        update = OPERATIONS.update().where(~OPERATIONS.c.is_dismissed).values(is_dismissed=True)
        return int(transaction.execute(update).rowcount)


def _key(transaction: DatabaseTransaction, operation: CommittedOperation) -> bytes:
    return transaction.database.lookup(
        "losses", operation.transaction + operation.position.to_bytes(4, "big")
    )


def _unpack(transaction: DatabaseTransaction, rows: Iterable[sa.Row[Any]]) -> list[CommittedOperation]:
    operations = (transaction.unpack(row.operation, CommittedOperation) for row in rows)
    return sorted(
        operations, key=lambda operation: (operation.time_ms, operation.transaction, operation.position)
    )
