"""The restrictions that the institution has accepted, and that the ledger does not show yet.

For example, Ada blocks a doctor while her hospital is cut off. The node stores her signed transaction here, and the
node and the gateways enforce the block until certified state shows it. The functions here block, and raise Refused
`database.*`. Prepare SCHEMA first.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

import sqlalchemy as sa

from consilium.client.pending_restrictions import EnforcedRestrictions, PendingRestriction
from consilium.database import people
from consilium.database.connection import Database, DatabaseTransaction
from consilium.database.schema import StoreSchema, Unowned, patient_column

SCHEMA: Final = StoreSchema("pending_restrictions", after=("consilium.database.account_links",))
ENTRIES: Final = SCHEMA.table(
    "entries",
    sa.Column("key", sa.LargeBinary, primary_key=True),
    patient_column(nullable=True),
    sa.Column("due_ms", sa.BigInteger, index=True),
    sa.Column("is_enforced", sa.Boolean, nullable=False, index=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    retainable=False,
    unowned=Unowned(
        "A staff member's suspension concerns no patient.", until="the ledger has the restriction"
    ),
)
"""One row for each restriction. A gateway applies the rows that have a due time, and the node looks after the others.

Every process keeps the enforced rows in memory. A queued denial of all readers is not among them, because a bulk
import may bring thousands, and they do not bind the institution's own staff.
"""
POSITION: Final = SCHEMA.table(
    "position",
    sa.Column("id", sa.Integer, primary_key=True),
    sa.Column("height", sa.BigInteger, nullable=False),
    sa.Column("event", sa.BigInteger, nullable=False),
    cache="The node examines the later blocks again, and reports nothing twice.",
    unowned=Unowned("The row holds only a position in the chain.", until="the database is deleted"),
)
"""The event up to which the node has looked for reads that followed a restriction made elsewhere."""
_ENFORCED: Final = ENTRIES.select().where(ENTRIES.c.is_enforced == sa.true())
_OF_NODE: Final = ENTRIES.select().where(ENTRIES.c.due_ms.is_(None))


def add(transaction: DatabaseTransaction, restriction: PendingRestriction) -> None:
    """Store a restriction, unless it is stored already or its patient is erased."""
    owner = None if restriction.patient is None else transaction.database.patient_ref(restriction.patient)
    if transaction.admits(ENTRIES, owner):
        row = {
            "key": restriction.key,
            "patient": owner,
            "due_ms": 0 if restriction.consent and not restriction.is_held else None,
            "is_enforced": bool(restriction.transaction or restriction.readers),
            "value": transaction.pack(owner, restriction),
        }
        transaction.insert_new(ENTRIES, [row])


def replace(transaction: DatabaseTransaction, old: PendingRestriction, new: PendingRestriction) -> bool:
    """Store a restriction's new state. Return False instead if another process has changed or removed it."""
    rows = transaction.execute(ENTRIES.select().where(ENTRIES.c.key == old.key)).all()
    if _unpack(transaction, rows) != [old]:
        return False
    remove(transaction, old)
    add(transaction, new)
    return True


def remove(transaction: DatabaseTransaction, restriction: PendingRestriction) -> None:
    """Remove a restriction."""
    transaction.execute(ENTRIES.delete().where(ENTRIES.c.key == restriction.key))


def of_patient(transaction: DatabaseTransaction, patient: bytes) -> list[PendingRestriction]:
    """Return an account's restrictions, oldest first."""
    return _unpack(transaction, transaction.rows_of(ENTRIES, patient))


def of_node(transaction: DatabaseTransaction) -> list[PendingRestriction]:
    """Return the signed and the held restrictions, oldest first."""
    return _unpack(transaction, transaction.execute(_OF_NODE).all())


def has_rows_of_node(database: Database) -> bool:
    """Return whether `of_node` would return a restriction. This prepares SCHEMA."""
    database.prepare(SCHEMA)
    with database.read() as transaction:
        return transaction.execute(_OF_NODE).first() is not None


def enforced(database: Database) -> EnforcedRestrictions:
    """Return the restrictions that reads must obey. This prepares SCHEMA."""
    database.prepare(SCHEMA)
    with database.read() as transaction:
        if not (rows := transaction.execute(_ENFORCED).all()):
            return EnforcedRestrictions()
        transaction.load_keys(list({row.patient for row in rows} - {None}))
        restrictions = _unpack(transaction, rows)
        graph = people.graph_in(
            transaction, {restriction.patient for restriction in restrictions if restriction.patient}
        )
    by_account: dict[bytes, list[PendingRestriction]] = {}
    for restriction in restrictions:
        for account in graph.person(restriction.patient).accounts if restriction.patient else ():
            by_account.setdefault(account, []).append(restriction)
    suspended_ids = frozenset(reader for restriction in restrictions for reader in restriction.suspended)
    return EnforcedRestrictions(suspended_ids, by_account)


def _unpack(transaction: DatabaseTransaction, rows: Iterable[sa.Row[Any]]) -> list[PendingRestriction]:
    restrictions = (transaction.unpack(row.value, PendingRestriction) for row in rows)
    return sorted(restrictions, key=lambda restriction: restriction.accepted_ms)
