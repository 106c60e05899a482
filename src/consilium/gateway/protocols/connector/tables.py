"""The tables of the FHIR connector's sync state.

The patient column names the key of the source server's patient (`erasure`). Lookup columns are keyed hashes.
"""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.database import StoreSchema, Unowned, patient_column


def _source() -> sa.Column[bytes]:
    return sa.Column("source", sa.LargeBinary, primary_key=True)


SCHEMA: Final = StoreSchema(
    "connector",
    legacy="consilium.gateway.protocols.connector.legacy_state",
    after=("consilium.ingest.queue.tables",),
)
RESOURCES: Final = SCHEMA.table(
    "resources",
    _source(),
    sa.Column("name", sa.LargeBinary, primary_key=True),
    sa.Column("kind", sa.LargeBinary, nullable=False),
    patient_column(nullable=True),
    sa.Column("status", sa.Integer, nullable=False),
    sa.Column("is_unsettled", sa.Boolean, nullable=False),
    sa.Column("is_submitted", sa.Boolean, nullable=False),
    sa.Column("state", sa.LargeBinary, nullable=False),
    sa.Index("ix_connector_resources_kind", "kind", "name"),
    sa.Index("ix_connector_resources_patient", "patient", "name"),
    sa.Index("ix_connector_resources_unsettled", "source", "is_unsettled", "name"),
    unowned=Unowned(
        "A resource can belong to no patient. An erased patient's ids prevent a second import.",
        until="the database is deleted",
    ),
)
ERASED_STATUS: Final = 5
ERASED_ROW: Final = {
    "patient": None,
    "status": ERASED_STATUS,
    "is_unsettled": False,
    "is_submitted": False,
    "state": b"",
}
"""The column values that overwrite a resource's row when its patient is erased. Only the keyed hashes remain."""
SUBJECT_MARKS: Final = SCHEMA.table(
    "subject_marks", sa.Column("mark", sa.LargeBinary, primary_key=True), patient_column(primary_key=True)
)
"""The keyed hashes by which the ingestion queue identifies each source patient's reference and medical record numbers,
and those of the terms by which a patient list can name her.
"""
ERASED_SUBJECTS: Final = SCHEMA.table(
    "erased_subjects",
    sa.Column("subject", sa.LargeBinary, primary_key=True),
    unowned=Unowned(
        "A keyed hash keeps an erased patient from being imported again.", until="the database is deleted"
    ),
)
PRESENT: Final = SCHEMA.table(
    "present",
    _source(),
    sa.Column("name", sa.LargeBinary, primary_key=True),
    short_lived="Each reconciliation starts with an empty table.",
    unowned=Unowned("A row holds only keyed hashes.", until="the next reconciliation"),
)
"""The resources that the running reconciliation has found on the server."""
BATCHES: Final = SCHEMA.table(
    "batches",
    _source(),
    sa.Column("key", sa.LargeBinary, primary_key=True),
    patient_column(),
    sa.Column("names", sa.LargeBinary, nullable=False),
)
VALUES: Final = SCHEMA.table(
    "values",
    sa.Column("name", sa.LargeBinary, primary_key=True),
    _source(),
    sa.Column("value", sa.LargeBinary, nullable=False),
    unowned=Unowned("A row holds the connector's progress on a server.", until="the database is deleted"),
)
SOURCES: Final = SCHEMA.table(
    "sources",
    _source(),
    unowned=Unowned("A row names a server.", until="the database is deleted"),
)
