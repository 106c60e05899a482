"""The tables of the gateways' short-lived shared state. They are not backed up or restored."""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.database import StoreSchema, Unowned, patient_column
from consilium.database.leases import LeaseTable

LEASE_MS: Final = 8_000
"""The lease duration: how long a job, an export or a request stays assigned to a gateway that has stopped."""

SCHEMA: Final = StoreSchema("gateway")
SECRETS: Final = SCHEMA.table(
    "secrets",
    sa.Column("digest", sa.LargeBinary, primary_key=True),
    sa.Column("kind", sa.Text, nullable=False),
    patient_column(nullable=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
    sa.Index("ix_gateway_secrets_kind", "kind", "until_ms"),
    short_lived="A restore must not revive a code that has been used.",
    unowned=Unowned("A secret can belong to a member of staff or a program.", until="the secret expires"),
)
"""Authorisation codes, launches, pending logins, WebSocket binding tokens and emergency declarations."""
LEASES: Final = SCHEMA.table(
    "leases",
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("holder", sa.Text, nullable=False),
    sa.Column("until_ms", sa.BigInteger, nullable=False),
    short_lived="A lease lasts seconds.",
    unowned=Unowned("A row names a job.", until="the lease is released"),
)
JOB_LEASES: Final = LeaseTable(LEASES, LEASE_MS)
OPEN_CHARTS: Final = SCHEMA.table(
    "open_charts",
    sa.Column("requester", sa.LargeBinary, primary_key=True),
    patient_column(primary_key=True),
    sa.Column("gateway", sa.Text, nullable=False),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Column("until_ms", sa.BigInteger, nullable=False, index=True),
    short_lived="The charts themselves are only in memory.",
)
"""Which charts each requester has open, and at which gateway. The charts themselves are only in memory."""
