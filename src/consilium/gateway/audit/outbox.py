"""The audit messages that the SIEM has not received yet. All of an institution's gateways share them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import sqlalchemy as sa

from consilium.database import Database, StoreSchema

MESSAGES_MAX: Final = 1_000_000

SCHEMA: Final = StoreSchema("audit")
MESSAGES: Final = SCHEMA.table(
    "messages",
    sa.Column("number", sa.BigInteger, primary_key=True),
    sa.Column("message", sa.LargeBinary, nullable=False),
    backed_up=False,
)
_FIRST, _LAST = (sa.select(end(MESSAGES.c.number)) for end in (sa.func.min, sa.func.max))


class AuditOutbox:
    """A durable queue of at most MESSAGES_MAX messages. Methods block, and raise Refused `database.*`."""

    def __init__(self, database: Database) -> None:
        database.prepare(SCHEMA)
        self._database = database

    def add(self, messages: Sequence[bytes]) -> bool:
        """Append messages. Return False, and append nothing, if the queue is full."""
        with self._database.write() as transaction:
            if self.count_pending() + len(messages) > MESSAGES_MAX:
                return False
            last_number = transaction.execute(_LAST).scalar() or 0
            rows = [
                {"number": number, "message": transaction.encrypt(None, message)}
                for number, message in enumerate(messages, last_number + 1)
            ]
            transaction.insert(MESSAGES, rows)
        return True

    def oldest(self, count: int) -> dict[int, bytes]:
        """Return up to `count` of the oldest messages, by number."""
        with self._database.read() as transaction:
            rows = transaction.execute(MESSAGES.select().order_by(MESSAGES.c.number).limit(count)).all()
            return {row.number: transaction.decrypt(row.message) for row in rows}

    def remove(self, last_number: int) -> None:
        """Remove the messages up to and including a number."""
        with self._database.write() as transaction:
            transaction.execute(MESSAGES.delete().where(MESSAGES.c.number <= last_number))

    def count_pending(self) -> int:
        """Return the number of messages."""
        with self._database.read() as transaction:
            first_number, last_number = (
                transaction.execute(_FIRST).scalar(),
                transaction.execute(_LAST).scalar(),
            )
        return 0 if first_number is None or last_number is None else int(last_number - first_number + 1)
