"""The entries of the disclosure log. A patient's key encrypts their entries, and their erasure deletes them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final

import sqlalchemy as sa
from nacl.utils import random

from consilium.client.rpc.disclosure_log import Disclosure, DisclosureEntry
from consilium.database import DatabaseTransaction, StoreSchema, patient_column

SALT_BYTES: Final = 32

SCHEMA: Final = StoreSchema("disclosures")
ENTRIES: Final = SCHEMA.table(
    "entries",
    patient_column(primary_key=True),
    sa.Column("number", sa.BigInteger, primary_key=True),
    sa.Column("key", sa.LargeBinary, nullable=False, index=True),  # a keyed hash of patient and disclosure
    sa.Column("entry", sa.LargeBinary, nullable=False),  # with the sequence number of its leaf
    journaled=True,
)


def append(
    transaction: DatabaseTransaction,
    disclosure: Disclosure,
    patients: Sequence[bytes],
    write_leaves: Callable[[Sequence[DisclosureEntry]], Sequence[int]],
) -> int:
    """Add an entry for each patient who has none for this disclosure, and return their number.

    `write_leaves` makes the entries' leaves durable and returns their sequence numbers. If the transaction then fails,
    those leaves belong to no entry, which does no harm.
    """
    database, c = transaction.database, ENTRIES.c
    named = (disclosure.application, disclosure.reference, disclosure.recipient)
    keys = {one: database.lookup("disclosures.entry", one, *named) for one in patients}
    known = set(transaction.execute(sa.select(c.key).where(c.key.in_(keys.values()))).scalars())
    refs = {one: database.patient_ref(one) for one, key in keys.items() if key not in known}
    if not refs:
        return 0
    counted = (
        sa.select(c.patient, sa.func.max(c.number).label("last"))
        .where(c.patient.in_(refs.values()))
        .group_by(c.patient)
    )
    last: dict[bytes, int] = {row.patient: row.last for row in transaction.execute(counted)}
    entries = [
        DisclosureEntry(one, last.get(ref, 0) + 1, disclosure, random(SALT_BYTES))
        for one, ref in refs.items()
    ]
    database.keys.create(refs.values())
    transaction.load_keys([*refs.values()])
    rows = [
        {
            "patient": refs[entry.patient],
            "number": entry.number,
            "key": keys[entry.patient],
            "entry": transaction.pack(refs[entry.patient], (entry, sequence)),
        }
        for entry, sequence in zip(entries, write_leaves(entries), strict=True)
    ]
    transaction.insert(ENTRIES, rows)
    return len(rows)


def entries_of(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[DisclosureEntry, int]]:
    """Yield a patient's entries in order, each with the sequence number of its leaf."""
    for row in transaction.rows_of(ENTRIES, patient):
        yield transaction.unpack(row.entry, tuple[DisclosureEntry, int])
