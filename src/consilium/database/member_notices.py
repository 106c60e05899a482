"""The store of the notices that one member sends to another about a patient's records, outside the ledger.

For example, a practice tells a hospital that two records are a referral to it. A notice has only a kind and ids, so
its addressee must read the records under the patient's consent. A later notice about the same subject adds to the
earlier one, and repeating a notice is harmless. The functions here block, and raise Refused `database.*`.
"""

from __future__ import annotations

from typing import Final

import msgspec
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.client.rpc.patient_requests import NOTICE_RECORDS_MAX
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database.connection import DatabaseTransaction
from consilium.database.schema import StoreSchema, patient_column
from consilium.ledger.errors import Refused

WAITING_PER_MEMBER_MAX: Final = 10_000
"""How many of one member's notices may wait for the gateway."""
KEPT_MS: Final = 30 * DAY_MS
"""After this time, a notice that is undelivered or that no job has taken becomes a failed item."""

SCHEMA: Final = StoreSchema("member_notices")
OUTBOX: Final = SCHEMA.table(
    "outbox",
    sa.Column("key", sa.LargeBinary, primary_key=True),
    patient_column(),
    sa.Column("due_ms", sa.BigInteger, nullable=False, index=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    retainable=False,
)
RECEIVED: Final = SCHEMA.table(
    "received",
    sa.Column("key", sa.LargeBinary, primary_key=True),
    patient_column(),
    sa.Column("member", sa.LargeBinary, nullable=False, index=True),  # a keyed hash
    sa.Column("kind", sa.Text, nullable=False, index=True),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    retainable=False,
)
_LIMIT: Final = sa.bindparam("most", type_=sa.Integer)
_RECEIVED_OF_KINDS: Final = (
    sa.select(RECEIVED.c.value)
    .where(RECEIVED.c.kind.in_(sa.bindparam("kinds", expanding=True, type_=sa.Text)))
    .limit(_LIMIT)
)


class Notice(msgspec.Struct, frozen=True):
    """A notice. `member` is its addressee in the outbox, and its sender once it is received.

    `subject` is the id of what it is about, and `records` are the ids of the records that the addressee should know.
    `event_ms` gives the time of the event, because a notice can overtake another one, or the blocks that it refers to.
    Only earlier releases count `attempts` here.
    """

    member: bytes
    kind: str
    patient: bytes
    subject: bytes
    records: tuple[bytes, ...] = ()
    queued_ms: int = 0
    attempts: int = 0
    event_ms: int = 0

    def require_blocks(self, tip_ms: int) -> None:
        """Raise Refused `chain.unknown_height` if the node may still lack a record or consent that the sender saw.

        Call it before you drop a notice that fails a check. Read `tip_ms` before the state that you check.
        """
        if tip_ms < self.event_ms:
            raise Refused("chain.unknown_height", "this node has no block yet that is newer than a notice")


def send(transaction: DatabaseTransaction, notice: Notice, due_ms: int) -> None:
    """Put a notice in the outbox, from which the gateway delivers it at `due_ms` or later."""
    _store(
        transaction, OUTBOX, replace(_merged(transaction, OUTBOX, notice), queued_ms=due_ms), due_ms=due_ms
    )


def is_undelivered(transaction: DatabaseTransaction, notice: Notice) -> bool:
    """Return whether the outbox has a notice with the same addressee, kind and subject."""
    return _find(transaction, OUTBOX, notice) is not None


def retry_now(transaction: DatabaseTransaction, notice: Notice) -> None:
    """Make the undelivered notice with the same addressee, kind and subject due."""
    transaction.execute(OUTBOX.update().where(OUTBOX.c.key == _key(transaction, notice)).values(due_ms=0))


def finish_delivery(transaction: DatabaseTransaction, notice: Notice) -> None:
    """Delete a delivered notice. One that has changed in the meantime stays due."""
    if _find(transaction, OUTBOX, notice) == notice:
        transaction.execute(OUTBOX.delete().where(OUTBOX.c.key == _key(transaction, notice)))


def receive(transaction: DatabaseTransaction, notice: Notice, now_ms: int) -> None:
    """Store another member's notice for the gateway. Raises Refused `notices.too_many`."""
    member_key = transaction.database.lookup("member_notices.member", notice.member)
    waiting_count = sa.select(sa.func.count()).select_from(RECEIVED).where(RECEIVED.c.member == member_key)
    is_new = _find(transaction, RECEIVED, notice) is None
    if is_new and transaction.execute(waiting_count).scalar_one() >= WAITING_PER_MEMBER_MAX:
        raise Refused("notices.too_many", f"{WAITING_PER_MEMBER_MAX} of your notices are waiting")
    notice = _merged(transaction, RECEIVED, notice)
    _store(transaction, RECEIVED, notice, member=member_key, kind=notice.kind, until_ms=now_ms + KEPT_MS)


def received(transaction: DatabaseTransaction, kinds: tuple[str, ...], limit: int) -> list[Notice]:
    """Return some of the received notices of these kinds."""
    values = transaction.execute(_RECEIVED_OF_KINDS, {"kinds": list(kinds), "most": limit}).scalars().all()
    return [transaction.unpack(value, Notice) for value in values]


def finish(transaction: DatabaseTransaction, notice: Notice) -> bool:
    """Delete a received notice, and return whether it existed. Call it in the transaction that acts on the notice."""
    return (
        transaction.execute(RECEIVED.delete().where(RECEIVED.c.key == _key(transaction, notice))).rowcount > 0
    )


def finish_unchanged(transaction: DatabaseTransaction, notice: Notice) -> bool:
    """Delete a notice as `finish` does, unless a later one has been added to it since the caller read it."""
    return _find(transaction, RECEIVED, notice) == notice and finish(transaction, notice)


def _merged(transaction: DatabaseTransaction, table: sa.Table, notice: Notice) -> Notice:
    earlier = _find(transaction, table, notice)
    record_ids = dict.fromkeys((*(earlier.records if earlier else ()), *notice.records))
    event_ms = max(notice.event_ms, earlier.event_ms if earlier else 0)
    return replace(notice, records=tuple(record_ids)[-NOTICE_RECORDS_MAX:], event_ms=event_ms)


def _find(transaction: DatabaseTransaction, table: sa.Table, notice: Notice) -> Notice | None:
    query = sa.select(table.c.value).where(table.c.key == _key(transaction, notice))
    value = transaction.execute(query).scalar()
    return None if value is None else transaction.unpack(value, Notice)


def _store(transaction: DatabaseTransaction, table: sa.Table, notice: Notice, **columns: object) -> None:
    owner = transaction.database.patient_ref(notice.patient)
    if transaction.admits(table, owner):
        row = {"key": _key(transaction, notice), "patient": owner, **columns}
        transaction.upsert(table, {**row, "value": transaction.pack(owner, notice)})


def _key(transaction: DatabaseTransaction, notice: Notice) -> bytes:
    return transaction.database.lookup(
        "member_notices.key", notice.member, notice.kind, notice.patient, notice.subject
    )
