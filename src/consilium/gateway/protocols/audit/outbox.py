"""The audit messages that the SIEM has not received yet. All of an institution's gateways share them.

A message is encrypted under the key of the patient whom it names, and that patient's erasure deletes it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

import msgspec
import sqlalchemy as sa

from consilium.database import (
    Database,
    DatabaseTransaction,
    PatientRef,
    StoreSchema,
    Unowned,
    patient_column,
)
from consilium.gateway.protocols.audit.events import patient_in, user_in

if TYPE_CHECKING:
    from alembic.operations import Operations

MESSAGES_MAX: Final = 1_000_000
_COUNTER: Final = "audit.messages"

SCHEMA: Final = StoreSchema("audit")
MESSAGES: Final = SCHEMA.table(
    "messages",
    sa.Column("number", sa.BigInteger, primary_key=True),
    sa.Column("message", sa.LargeBinary, nullable=False),
    patient_column(nullable=True),
    retainable=False,
    unowned=Unowned("An audit event can concern no patient.", until="the SIEM has received it"),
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
            # A number is never used again, because a delivery that is under way deletes messages by number.
            first_number = transaction.next_number(_COUNTER, len(messages))
            rows = [
                _row(transaction, number, message) for number, message in enumerate(messages, first_number)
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
        """Return the number of messages. Erased ones count until the feed has passed them."""
        with self._database.read() as transaction:
            first_number, last_number = (
                transaction.execute(_FIRST).scalar(),
                transaction.execute(_LAST).scalar(),
            )
        return 0 if first_number is None or last_number is None else int(last_number - first_number + 1)


def _row(transaction: DatabaseTransaction, number: int, message: bytes) -> dict[str, Any]:
    owner = _owner_of(transaction, message)
    return {"number": number, "patient": owner, "message": transaction.encrypt(owner, message)}


def _owner_of(transaction: DatabaseTransaction, message: bytes) -> PatientRef | None:
    """Return the patient whose key encrypts a syslog message, or None for the institution's key.

    An erased patient gets no new key. Nor does an id in a request without a user, because anybody can invent such ids.
    """
    event = msgspec.json.decode(message[message.index(b"{") :])
    if (patient := patient_in(event)) is None:
        return None
    owner = transaction.database.patient_ref(patient)
    if user_in(event) is None and transaction.database.keys.of_patient(owner) is None:
        return None
    return owner if transaction.admits(MESSAGES, owner) else None


@SCHEMA.migration
def _encrypt_messages_for_patients(operations: Operations, transaction: DatabaseTransaction) -> None:
    operations.add_column(MESSAGES.name, patient_column(nullable=True))
    operations.create_index("ix_audit_messages_patient", MESSAGES.name, ["patient"])
    for page in transaction.pages(MESSAGES):
        transaction.upsert(
            MESSAGES, [_row(transaction, row.number, transaction.decrypt(row.message)) for row in page]
        )
    transaction.next_number(_COUNTER, transaction.execute(_LAST).scalar() or 0)
