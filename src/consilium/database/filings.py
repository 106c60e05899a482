"""Track the patient charts in which the institution has added or withdrawn FHIR resources, so that applications can
update their worklists.

A row says only that a chart has changed. The application reads the chart through the authorization gate, and then
clears the row. The table has at most one row for each patient and resource type.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

import sqlalchemy as sa

from consilium.database.connection import DatabaseTransaction
from consilium.database.schema import StoreSchema, patient_column

FOLLOWED_TYPES: Final = frozenset({"Immunization"})

SCHEMA: Final = StoreSchema("filings")
CHARTS: Final = SCHEMA.table(
    "charts",
    patient_column(primary_key=True),
    sa.Column("resource_type", sa.Text, primary_key=True),
    sa.Column("changed_ms", sa.BigInteger, nullable=False, index=True),
    sa.Column("account", sa.LargeBinary, nullable=False),  # encrypted
    retainable=False,
)


class ChangedChart(NamedTuple):
    """A patient's account, and the time of the last change in their chart."""

    account: bytes
    changed_ms: int


def note(transaction: DatabaseTransaction, account: bytes, types: Iterable[str], now_ms: int) -> None:
    """Record that resources of these types have changed in a chart."""
    patient = transaction.database.patient_ref(account)
    row = {"patient": patient, "changed_ms": now_ms, "account": transaction.encrypt(patient, account)}
    transaction.upsert(CHARTS, [row | {"resource_type": resource_type} for resource_type in types])


def changed(transaction: DatabaseTransaction, resource_type: str, limit: int) -> list[ChangedChart]:
    """Return at most `limit` changed charts, the most recent first."""
    query = CHARTS.select().where(CHARTS.c.resource_type == resource_type)
    rows = transaction.execute(query.order_by(CHARTS.c.changed_ms.desc()).limit(limit)).all()
    return [ChangedChart(transaction.decrypt(row.account), row.changed_ms) for row in rows]


def clear(transaction: DatabaseTransaction, resource_type: str, chart: ChangedChart) -> None:
    """Delete a chart's row, unless the chart has changed again."""
    transaction.execute(
        CHARTS.delete().where(
            CHARTS.c.patient == transaction.database.patient_ref(chart.account),
            CHARTS.c.resource_type == resource_type,
            CHARTS.c.changed_ms == chart.changed_ms,
        )
    )
