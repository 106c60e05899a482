"""The table of consents that await a patient's signature."""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.database import DatabaseTransaction, StoreSchema, patient_column

LIFETIME_MS: Final = 30 * 86_400_000

SCHEMA: Final = StoreSchema("consents", legacy="consilium.gateway.protocols.consent.legacy")
PROPOSALS: Final = SCHEMA.table(
    "proposals",
    sa.Column("id", sa.Text, primary_key=True),
    sa.Column("position", sa.BigInteger, nullable=False, index=True),
    patient_column(),
    sa.Column("patient_id", sa.LargeBinary, nullable=False),
    sa.Column("file", sa.LargeBinary, nullable=False),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
)
"""`patient_id` and `file` are encrypted under the patient's key."""


def save_proposal(
    transaction: DatabaseTransaction, proposal_id: str, patient: bytes, file: bytes, created_ms: int
) -> None:
    """Write a proposal's row."""
    patient_ref = transaction.database.patient_ref(patient)
    row = {
        "id": proposal_id,
        "position": transaction.next_number("consents.proposals"),
        "patient": patient_ref,
        "patient_id": transaction.encrypt(patient_ref, patient),
        "file": transaction.encrypt(patient_ref, file),
        "until_ms": created_ms + LIFETIME_MS,
    }
    transaction.insert(PROPOSALS, row)
