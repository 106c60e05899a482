"""The tables of the FHIR connector's sync state.

They hold the source server's ids and no ledger account, so the institution's key encrypts them. They outlive an
erasure, because the connector would otherwise fetch the erased patient's resources again.
"""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.database import StoreSchema


def _source() -> sa.Column[bytes]:
    return sa.Column("source", sa.LargeBinary, primary_key=True)


SCHEMA: Final = StoreSchema("connector", legacy="consilium.gateway.connector.legacy_state")
RESOURCES: Final = SCHEMA.table(
    "resources",
    _source(),
    sa.Column("name", sa.LargeBinary, primary_key=True),
    sa.Column("kind", sa.LargeBinary, nullable=False),
    sa.Column("subject", sa.LargeBinary, nullable=False),
    sa.Column("status", sa.Integer, nullable=False),
    sa.Column("is_unsettled", sa.Boolean, nullable=False),
    sa.Column("is_submitted", sa.Boolean, nullable=False),
    sa.Column("state", sa.LargeBinary, nullable=False),
    sa.Index("ix_connector_resources_kind", "kind", "name"),
    sa.Index("ix_connector_resources_subject", "subject", "name"),
    sa.Index("ix_connector_resources_unsettled", "source", "is_unsettled", "name"),
)
PRESENT: Final = SCHEMA.table(
    "present", _source(), sa.Column("name", sa.LargeBinary, primary_key=True), backed_up=False
)
"""The resources that the running reconciliation has found on the server."""
BATCHES: Final = SCHEMA.table(
    "batches",
    _source(),
    sa.Column("key", sa.LargeBinary, primary_key=True),
    sa.Column("names", sa.LargeBinary, nullable=False),
)
VALUES: Final = SCHEMA.table(
    "values",
    sa.Column("name", sa.LargeBinary, primary_key=True),
    _source(),
    sa.Column("value", sa.LargeBinary, nullable=False),
)
SOURCES: Final = SCHEMA.table("sources", _source())
