"""The declared retention periods of rows without an owner."""

import pytest
import sqlalchemy as sa

from consilium.appkit import plugins
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import StoreSchema, Unowned, expiry, patient_column
from consilium.database.guarantees import gaps_of
from consilium.ledger.errors import Refused
from consilium.node.app.row_expiry import RowExpiry
from consilium.runtime.periodic import Pause

SCHEMA, UNUSED_SCHEMA = StoreSchema("visitors"), StoreSchema("unused")
VISITS, _ = (
    schema.table(
        "visits",
        sa.Column("door", sa.Text, primary_key=True),
        sa.Column("number", sa.Integer, primary_key=True),
        patient_column(nullable=True),
        sa.Column("time_ms", sa.BigInteger, nullable=False),
        unowned=Unowned("A visitor needs no account.", days=30, column="time_ms"),
    )
    for schema in (SCHEMA, UNUSED_SCHEMA)
)


def test_every_bundled_table_has_the_guarantees_or_declares_why_not():
    tables = [table for schema in plugins.schemas() for table in schema.tables]
    assert {table.name: gaps for table in tables if (gaps := list(gaps_of(table)))} == {}


def test_the_node_deletes_only_expired_rows_without_an_owner_and_reports_a_blocked_log(database, monkeypatch):
    monkeypatch.setattr(expiry, "BATCH_ROWS", 2)
    monkeypatch.setattr(plugins, "schemas", lambda: [SCHEMA, UNUSED_SCHEMA])
    database.prepare(SCHEMA)
    rows = [(None, 0), (None, 0), (None, DAY_MS - 1), (None, DAY_MS), (database.patient_ref(bytes(16)), 0)]
    with database.write() as transaction:
        for number, (patient, time_ms) in enumerate(rows):
            transaction.insert(
                VISITS, {"door": "east", "number": number, "patient": patient, "time_ms": time_ms}
            )

    class OpenDatabase:
        was_created = True

        def __call__(self):
            return database

    row_expiry = RowExpiry(OpenDatabase(), lambda: 31 * DAY_MS)
    assert isinstance(row_expiry.round(), Pause)
    assert row_expiry.round() is None
    with database.read() as transaction:
        assert sorted(row.number for row in transaction.execute(VISITS.select())) == [3, 4]
    monkeypatch.setattr(database.backend, "scrub", lambda timeout_s: False)
    with pytest.raises(Refused, match="a reader keeps deleted rows"):
        row_expiry.round()
