"""The tables of the vaccination store. Values are encrypted, and lookup columns hold keyed hashes."""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.database import StoreSchema, Unowned, patient_column

SCHEMA: Final = StoreSchema("vaccination", after=("consilium.database.filings",))
DOSES: Final = SCHEMA.table(
    "doses",
    sa.Column("id", sa.LargeBinary, primary_key=True),
    patient_column(),
    sa.Column("state", sa.Text, nullable=False),
    sa.Column("changed_ms", sa.BigInteger, nullable=False),
    sa.Column("certificate", sa.LargeBinary, index=True),  # a keyed hash of the subject of its events
    sa.Column("dose", sa.LargeBinary, nullable=False),
    sa.Index("ix_vaccination_doses_state", "state", "changed_ms"),
)
MESSAGES: Final = SCHEMA.table(
    "messages",
    sa.Column("digest", sa.LargeBinary, primary_key=True),
    patient_column(),
    sa.Column("acknowledgment", sa.LargeBinary, nullable=False),
)
"""The acknowledgment of each processed VXU message, so that a repeat cannot undo a later message."""
KEYS: Final = SCHEMA.table(
    "keys",
    sa.Column("kid", sa.Text, primary_key=True),
    sa.Column("number", sa.BigInteger, nullable=False),
    sa.Column("created_ms", sa.BigInteger, nullable=False),
    sa.Column("x", sa.Text, nullable=False),
    sa.Column("y", sa.Text, nullable=False),
    sa.Column("private", sa.LargeBinary),  # null once the key is retired
    sa.Column("crl_version", sa.BigInteger, nullable=False),
    unowned=Unowned("A signing key belongs to the institution.", until="the operator removes the key"),
)
RIDS: Final = SCHEMA.table(
    "rids",
    sa.Column("rid", sa.Text, primary_key=True),
    sa.Column("kid", sa.Text, nullable=False),
    sa.Column("is_revoked", sa.Boolean, nullable=False),
    sa.Index("ix_vaccination_rids_kid", "kid", "is_revoked"),
    unowned=Unowned(
        "A revocation id names no patient, and a revoked card must stay revoked.",
        until="the database is deleted",
    ),
)
"""The revocation id of each card. It identifies no patient, so an erasure keeps it and the card stays revoked."""
ATTESTED: Final = SCHEMA.table(
    "attested",
    sa.Column("certificate", sa.LargeBinary, primary_key=True),
    sa.Column("rid", sa.Text, primary_key=True),
    sa.Column("reference", sa.LargeBinary, nullable=False),
    unowned=Unowned(
        "A card must be revoked with its certificate, also after an erasure.",
        until="the card is revoked with its certificate",
    ),
)
"""The certificates on the ledger that each card attests. The institution's key encrypts their keys and roots."""
CARDS: Final = SCHEMA.table(
    "cards",
    sa.Column("content", sa.LargeBinary, primary_key=True),
    patient_column(),
    sa.Column("rid", sa.Text, nullable=False, index=True),
    sa.Column("jws", sa.LargeBinary, nullable=False),
)
"""The signed cards that are not revoked, so that the same request returns the same card."""
BOOKMARK: Final = SCHEMA.table(
    "bookmark",
    sa.Column("one", sa.Integer, primary_key=True),
    sa.Column("position", sa.Text, nullable=False),
    unowned=Unowned("The row holds a position in the ledger's events.", until="the database is deleted"),
)
"""The last event of the ledger that the other tables reflect. A restore rewinds it, and the events are read again."""
