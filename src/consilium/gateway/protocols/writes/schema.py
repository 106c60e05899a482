"""The tables of the FHIR endpoint's writes: the ids, identifiers and full URLs that senders assign to resources, and
the recently accepted resource versions.
"""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.database import StoreSchema, patient_column

SCHEMA: Final = StoreSchema("writes")
NAMES: Final = SCHEMA.table(
    "names",
    sa.Column("name", sa.LargeBinary, primary_key=True),
    sa.Column("sender", sa.LargeBinary, primary_key=True),
    sa.Column("resource", sa.LargeBinary, primary_key=True),
    sa.Column("form", sa.Text, nullable=False),
    patient_column(),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Index("ix_writes_names_resource", "resource"),
    sa.Index("ix_writes_names_sender", "sender", "form"),
)
"""Maps each client-assigned id, business identifier or full URL to its resource."""
VERSIONS: Final = SCHEMA.table(
    "versions",
    sa.Column("version", sa.LargeBinary, primary_key=True),
    sa.Column("resource", sa.LargeBinary, nullable=False, index=True),
    patient_column(),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
)
"""Each accepted version of a resource, until it has reached the charts of all gateways."""
