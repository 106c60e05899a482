"""The log of staff's reads of patients' data. The gateways and commands write it, and the node shows it to patients.

A patient's key encrypts their entries, and their erasure deletes them. Repeats of a read within one period share an
entry, so a page that refreshes itself does not fill the log, and storing an entry twice has no effect.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

import msgspec
import sqlalchemy as sa

from consilium.client.rpc.disclosure_log import NamedCare, StaffRead
from consilium.contracts.kernel.purposes import covers
from consilium.database.care_relationships import CareRelationship, nearest_covering
from consilium.database.connection import Database, DatabaseTransaction
from consilium.database.schema import StoreSchema, patient_column

PERIOD_MS: Final = 5 * 60_000
"""Half of the pause that ends an opening of the chart, so that continuous work appears as one opening."""
BATCH_SIZE: Final = 100

SCHEMA: Final = StoreSchema("staff_reads")
ENTRIES: Final = SCHEMA.table(
    "entries",
    patient_column(primary_key=True),
    sa.Column("period", sa.BigInteger, primary_key=True),
    sa.Column("key", sa.LargeBinary, primary_key=True),
    sa.Column("entry", sa.LargeBinary, nullable=False),
    retainable=False,
)


def key_of(database: Database, patient: bytes, read: StaffRead) -> bytes:
    """Return a keyed hash that is the same for all repeats of a read within its period."""
    rounded_read = msgspec.structs.replace(read, time_ms=read.time_ms // PERIOD_MS)
    return database.lookup("staff_reads.entry", patient, msgspec.msgpack.encode(rounded_read))


def add(database: Database, reads: Sequence[tuple[bytes, StaffRead]]) -> None:
    """Store reads, each with its patient's id, except those of erased patients. This blocks, and raises Refused
    `database.*`. Prepare SCHEMA first.
    """
    with database.write() as transaction:
        for start in range(0, len(reads), BATCH_SIZE):
            batch = reads[start : start + BATCH_SIZE]
            patients = {patient for patient, _ in batch}
            refs = {
                patient: database.patient_ref(patient)
                for patient in transaction.without_erased(ENTRIES, patients)
            }
            if len(refs) > 1:
                database.keys.create(refs.values())
                transaction.load_keys([*refs.values()])
            rows = [
                {
                    "patient": refs[patient],
                    "period": read.time_ms // PERIOD_MS,
                    "key": key_of(database, patient, read),
                    "entry": transaction.pack(refs[patient], read),
                }
                for patient, read in batch
                if patient in refs
            ]
            transaction.insert_new(ENTRIES, rows)


def reads_of(transaction: DatabaseTransaction, patient: bytes) -> Iterator[StaffRead]:
    """Yield a patient's entries, oldest period first."""
    for row in transaction.rows_of(ENTRIES, patient):
        yield transaction.unpack(row.entry, StaffRead)


def with_care(read: StaffRead, relationships: Sequence[CareRelationship]) -> StaffRead:
    """Add the care that explains a read, if one of the relationships covered it.

    Pass only the relationships that the recipient may see, so that the result does not depend on a hidden one.
    """
    relationship = nearest_covering(relationships, bytes.fromhex(read.reader), read.time_ms)
    if relationship is None or read.is_refused or not covers("TREAT", read.purpose):
        return read
    return msgspec.structs.replace(read, care=NamedCare(relationship.kind, max(0, relationship.start_ms)))
