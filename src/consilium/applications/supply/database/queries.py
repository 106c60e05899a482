"""Statements that go directly to the database: the owner, partners, the pending transaction and totals."""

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


def introduce(transaction: DatabaseTransaction, gln: str, who: bytes) -> None:
    """Map a GLN to an institution."""
    lookup, record = transaction.database.lookup, transaction.pack(None, (gln, who))
    transaction.upsert(
        PARTNERS, {"gln": lookup("supply.gln", gln), "who": lookup("supply.partner", who), "record": record}
    )


def partner(transaction: DatabaseTransaction, gln: str) -> bytes | None:
    """Return the institution that a GLN has been mapped to, or None."""
    found = _partners(transaction, PARTNERS.c.gln == transaction.database.lookup("supply.gln", gln))
    return found[0][1] if found else None


def gln_of(transaction: DatabaseTransaction, who: bytes) -> str | None:
    """Return the lowest GLN that has been mapped to an institution, or None."""
    found = _partners(transaction, PARTNERS.c.who == transaction.database.lookup("supply.partner", who))
    return min((gln for gln, _ in found), default=None)


def public_gln_of(transaction: DatabaseTransaction, who: bytes) -> str:
    """Return an institution's lowest GLN that is not internal, or an empty string."""
    found = _partners(transaction, PARTNERS.c.who == transaction.database.lookup("supply.partner", who))
    return min((gln for gln, _ in found if not is_internal(gln)), default="")


def _partners(transaction: DatabaseTransaction, condition: sa.ColumnElement[bool]) -> list[tuple[str, bytes]]:
    found = transaction.execute(sa.select(PARTNERS.c.record).where(condition)).scalars()
    return [transaction.unpack(one, tuple[str, bytes]) for one in found]


def pending(transaction: DatabaseTransaction) -> PendingTransaction | None:
    """Return the pending transaction, or None."""
    row = transaction.execute(PENDING.select()).first()
    return None if row is None else PendingTransaction(row.id, transaction.decrypt(row.signed))


def save_pending(transaction: DatabaseTransaction, waiting: PendingTransaction) -> None:
    """Store a signed transaction before it is sent."""
    transaction.insert(PENDING, {"id": waiting.id, "signed": transaction.encrypt(None, waiting.transaction)})


def remove_pending(transaction: DatabaseTransaction, waiting: bytes) -> None:
    """Remove a pending transaction and its undo records, unless another process has done so."""
    if transaction.execute(PENDING.delete().where(PENDING.c.id == waiting)).rowcount:
        transaction.execute(UNDO.delete())


def remove_letter(transaction: DatabaseTransaction, letter: PendingPrivateData) -> None:
    """Remove delivered private data, unless a newer version has replaced it."""
    store = Inventory(transaction.database)
    if store.run(lambda _: store.letters.get(letter.place, letter.kind)) == letter:
        key = store.letters.key_hash((letter.place, letter.kind))
        transaction.execute(LETTERS.table.delete().where(LETTERS.table.c.key == key))


def stock(store: Inventory) -> list[Stock]:
    """Return the stored number of packs of each lot in each state."""
    c = PACKS.table.c
    query = sa.select(c.state, c.lot, sa.func.count().label("packs")).where(c.state != "loose")
    totals: Counter[tuple[bytes, State]] = Counter()
    for row in store.transaction().execute(query.group_by(c.state, c.lot)):
        totals[row.lot, row.state] += row.packs
    for amount in store.amounts.where():
        totals[amount.lot, amount.state] += amount.packs
    return [Stock(lot, state, packs) for (lot, state), packs in sorted(totals.items())]
