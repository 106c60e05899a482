"""The tables of the HL7 v2 message store. References and topics are keyed hashes of HL7 identifiers."""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.database import DatabaseTransaction, StoreSchema, Unowned, patient_column
from consilium.ingest.queue.tables import NAMES

SCHEMA: Final = StoreSchema(
    "messages",
    legacy="consilium.gateway.protocols.mllp.legacy_messages",
    after=("consilium.ingest.queue.tables",),
)
ACTIVE: Final = SCHEMA.table(
    "active",
    sa.Column("topic", sa.LargeBinary, primary_key=True),
    sa.Column("mark", sa.LargeBinary, primary_key=True, index=True),
    patient_column(nullable=True),
    sa.Column("pending_batch", sa.LargeBinary, index=True),
    sa.Column("reference", sa.LargeBinary, nullable=False),
    unowned=Unowned(
        "The queue has not assigned the patient an account yet.",
        until="the row gets its patient, or that patient is erased",
    ),
)
"""The active records of each topic. A row gets its patient once the ingestion queue has accepted its batch."""
RETRACTING: Final = SCHEMA.table(
    "retracting",
    sa.Column("batch", sa.LargeBinary, primary_key=True),
    sa.Column("mark", sa.LargeBinary, primary_key=True),
    unowned=Unowned("A row holds only keyed hashes.", until="the queue has accepted or rejected the batch"),
)
RETRACTED: Final = SCHEMA.table(
    "retracted",
    sa.Column("mark", sa.LargeBinary, primary_key=True),
    unowned=Unowned(
        "A keyed hash keeps a retracted reference from being used again.", until="the database is deleted"
    ),
)
DEMOGRAPHICS: Final = SCHEMA.table(
    "demographics",
    sa.Column("mark", sa.LargeBinary, primary_key=True),
    patient_column(nullable=True),
    sa.Column("traits", sa.LargeBinary, nullable=False),
    unowned=Unowned(
        "The queue has not assigned the patient an account yet.",
        until="the row gets its patient, or that patient is erased",
    ),
)


@SCHEMA.before_erasure
def _delete_unassigned_rows(transaction: DatabaseTransaction, patient: bytes) -> None:
    """Delete the patient's rows that a crash left without a value in their patient column."""
    reference_hashes = sa.select(NAMES.c.mark).where(
        NAMES.c.patient == transaction.database.patient_ref(patient)
    )
    for table in (ACTIVE, DEMOGRAPHICS):
        transaction.execute(table.delete().where(table.c.mark.in_(reference_hashes)))
