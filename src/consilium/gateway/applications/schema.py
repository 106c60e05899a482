"""The tables behind the applications' routes: staff roles, and requests that had an idempotency key."""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.database import DatabaseTransaction, StoreSchema, patient_column

SCHEMA: Final = StoreSchema("routes")
ROLES: Final = SCHEMA.table(
    "roles",
    sa.Column("practitioner", sa.LargeBinary, primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    journaled=True,
)
REQUESTS: Final = SCHEMA.table(
    "requests",
    sa.Column("id", sa.LargeBinary, primary_key=True),
    sa.Column("fingerprint", sa.LargeBinary, nullable=False),
    sa.Column("holder", sa.Text, nullable=False),
    sa.Column("held_until_ms", sa.BigInteger, nullable=False),
    sa.Column("seed", sa.LargeBinary),
    sa.Column("response", sa.LargeBinary),
    sa.Column("names_patients", sa.Boolean, nullable=False),
    sa.Column("is_erased", sa.Boolean, nullable=False),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
    sa.Index("ix_routes_requests_erasable", "names_patients", "is_erased"),
    backed_up=False,
)
"""The requests that had an idempotency key. A request is finished once its `seed` is null. `is_erased` means that a
patient's erasure forbids storing its response.
"""
STEPS: Final = SCHEMA.table(
    "steps",
    sa.Column("request", sa.LargeBinary, primary_key=True),
    sa.Column("step", sa.LargeBinary, primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
    backed_up=False,
)
"""The outbox: the signed ledger transactions of unfinished requests."""
MENTIONS: Final = SCHEMA.table(
    "mentions",
    sa.Column("request", sa.LargeBinary, primary_key=True),
    patient_column(primary_key=True),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
    backed_up=False,
)
"""The patients whom each stored response names."""


@SCHEMA.before_erasure
def _delete_responses(transaction: DatabaseTransaction, patient: bytes) -> None:
    """Delete every response that may be about the patient. The keys remain, so that a retry has no second effect."""
    patient_ref = transaction.database.patient_ref(patient)
    mentioning_requests = sa.select(MENTIONS.c.request).where(MENTIONS.c.patient == patient_ref)
    erase_statement = REQUESTS.update().values(response=None, is_erased=True)
    transaction.execute(erase_statement.where(REQUESTS.c.id.in_(mentioning_requests)))
    transaction.execute(
        erase_statement.where(REQUESTS.c.names_patients == sa.false(), REQUESTS.c.is_erased == sa.false())
    )
