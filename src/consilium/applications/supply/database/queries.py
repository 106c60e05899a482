"""Direct SQL queries for the inventory's owner, its trading partners, its pending transaction and its stock totals."""

from __future__ import annotations

from collections import Counter

import sqlalchemy as sa

from consilium.applications.supply.database.records import (
    PendingPrivateData,
    PendingTransaction,
    State,
    Stock,
)
from consilium.applications.supply.database.schema import LETTERS, OWNER, PACKS, PARTNERS, PENDING, UNDO
from consilium.applications.supply.database.unit_of_work import Inventory
from consilium.applications.supply.model.gs1_keys import is_internal
from consilium.database import DatabaseTransaction


def claim(transaction: DatabaseTransaction, institution: bytes) -> bytes:
    """Record the store's owner unless it already has one, and return the owner."""
    transaction.insert_new(OWNER, {"id": 1, "who": institution})
    return bytes(transaction.execute(sa.select(OWNER.c.who)).scalar_one())


def introduce(transaction: DatabaseTransaction, gln: str, institution: bytes) -> None:
    """Map a GLN to an institution."""
    lookup, record = transaction.database.lookup, transaction.pack(None, (gln, institution))
    transaction.upsert(
        PARTNERS,
        {"gln": lookup("supply.gln", gln), "who": lookup("supply.partner", institution), "record": record},
    )


def partner(transaction: DatabaseTransaction, gln: str) -> bytes | None:
    """Return the institution that a GLN has been mapped to, or None."""
    mappings = _partners(transaction, PARTNERS.c.gln == transaction.database.lookup("supply.gln", gln))
    return mappings[0][1] if mappings else None


def gln_of(transaction: DatabaseTransaction, institution: bytes) -> str | None:
    """Return the lowest GLN that has been mapped to an institution, or None."""
    mappings = _partners(
        transaction, PARTNERS.c.who == transaction.database.lookup("supply.partner", institution)
    )
    return min((gln for gln, _ in mappings), default=None)


def public_gln_of(transaction: DatabaseTransaction, institution: bytes) -> str:
    """Return an institution's lowest GLN that is not internal, or an empty string."""
    mappings = _partners(
        transaction, PARTNERS.c.who == transaction.database.lookup("supply.partner", institution)
    )
    return min((gln for gln, _ in mappings if not is_internal(gln)), default="")


def _partners(transaction: DatabaseTransaction, condition: sa.ColumnElement[bool]) -> list[tuple[str, bytes]]:
    records = transaction.execute(sa.select(PARTNERS.c.record).where(condition)).scalars()
    return [transaction.unpack(record, tuple[str, bytes]) for record in records]


def pending(transaction: DatabaseTransaction) -> PendingTransaction | None:
    """Return the pending transaction, or None."""
    row = transaction.execute(PENDING.select()).first()
    return None if row is None else PendingTransaction(row.id, transaction.decrypt(row.signed))


def save_pending(transaction: DatabaseTransaction, pending_transaction: PendingTransaction) -> None:
    """Store a signed transaction before it is sent."""
    transaction.insert(
        PENDING,
        {"id": pending_transaction.id, "signed": transaction.encrypt(None, pending_transaction.transaction)},
    )


def remove_pending(transaction: DatabaseTransaction, transaction_id: bytes) -> None:
    """Remove a pending transaction and its undo records, unless another process has done so."""
    if transaction.execute(PENDING.delete().where(PENDING.c.id == transaction_id)).rowcount:
        transaction.execute(UNDO.delete())


def remove_letter(transaction: DatabaseTransaction, private_data: PendingPrivateData) -> None:
    """Remove delivered private data, unless a newer version has replaced it."""
    store = Inventory(transaction.database)
    if store.run(lambda _: store.letters.get(private_data.place, private_data.kind)) == private_data:
        key = store.letters.key_hash((private_data.place, private_data.kind))
        transaction.execute(LETTERS.table.delete().where(LETTERS.table.c.key == key))


def stock(store: Inventory) -> list[Stock]:
    """Return the stored number of packs of each lot in each state."""
    columns = PACKS.table.c
    query = sa.select(columns.state, columns.lot, sa.func.count().label("packs")).where(
        columns.state != "loose"
    )
    totals: Counter[tuple[bytes, State]] = Counter()
    for row in store.transaction().execute(query.group_by(columns.state, columns.lot)):
        totals[row.lot, row.state] += row.packs
    for amount in store.amounts.where():
        totals[amount.lot, amount.state] += amount.packs
    return [Stock(lot_id, state, pack_count) for (lot_id, state), pack_count in sorted(totals.items())]
