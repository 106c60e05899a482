"""The tables of the staff workspace: drafts, each shift's patients, and handovers. All rows expire."""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.database import DatabaseTransaction, StoreSchema, Unowned, patient_column

SCHEMA: Final = StoreSchema("workspace", legacy="consilium.gateway.workflows.staff.legacy")
ITEMS: Final = SCHEMA.table(
    "items",
    sa.Column("id", sa.LargeBinary, primary_key=True),
    sa.Column("kind", sa.Text, nullable=False),
    sa.Column("owner", sa.LargeBinary, nullable=False, index=True),
    patient_column(nullable=True),
    sa.Column("layers", sa.Integer, nullable=False),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
    sa.Index("ix_workspace_items_kind", "kind", "until_ms"),
    unowned=Unowned(
        "An item can concern no patient, or several who each own a mention.", until="the item expires"
    ),
)
"""The table of drafts and per-shift patient lists.

`value` is encrypted `layers` times: once for each patient whom it concerns, or once under the institution's key.
"""
MENTIONS: Final = SCHEMA.table(
    "mentions",
    sa.Column("item", sa.LargeBinary, primary_key=True),
    patient_column(primary_key=True),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
)
"""The table that lists the patients mentioned in an item that is not about one patient, such as the draft of a
handover.
"""
HANDOVERS: Final = SCHEMA.table(
    "handovers",
    sa.Column("id", sa.Text, primary_key=True),
    sa.Column("giver", sa.LargeBinary, nullable=False, index=True),
    sa.Column("taker", sa.LargeBinary, nullable=False, index=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
    unowned=Unowned(
        "A handover concerns several patients, who each own their line.", until="the handover expires"
    ),
)
HANDOVER_LINES: Final = SCHEMA.table(
    "handover_lines",
    sa.Column("handover", sa.Text, primary_key=True),
    sa.Column("position", sa.Integer, primary_key=True),
    patient_column(),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
)


@SCHEMA.before_erasure
def _forget_patient(transaction: DatabaseTransaction, patient: bytes) -> None:
    """Delete the drafts that mention the patient, and the handovers that concern only this patient."""
    patient_ref = transaction.database.patient_ref(patient)
    item_ids = (
        transaction.execute(sa.select(MENTIONS.c.item).where(MENTIONS.c.patient == patient_ref))
        .scalars()
        .all()
    )
    transaction.execute(ITEMS.delete().where(ITEMS.c.id.in_(item_ids)))
    transaction.execute(MENTIONS.delete().where(MENTIONS.c.item.in_(item_ids)))
    patient_handovers = sa.select(HANDOVER_LINES.c.handover).where(HANDOVER_LINES.c.patient == patient_ref)
    has_others = sa.exists().where(
        HANDOVER_LINES.c.handover == HANDOVERS.c.id, HANDOVER_LINES.c.patient != patient_ref
    )
    transaction.execute(HANDOVERS.delete().where(HANDOVERS.c.id.in_(patient_handovers), ~has_others))
