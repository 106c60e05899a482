"""An erasure reads no whole table, so its cost does not grow with the number of patients."""

import sqlalchemy as sa

from consilium.appkit import plugins
from consilium.client.wallet import Wallet
from consilium.database import open_database
from tests.support.databases import institution_config
from tests.unit.ingest.review.review_store_fixtures import NORA, enrol

WORK_LISTS = {"database_identity", "database_retired_keys", "exports_discarded"}
"""The tables that have one row, or only rows that await deletion."""


def test_an_erasure_scans_no_table(tmp_path):
    schemas, scanned = plugins.schemas(), set()
    with open_database(institution_config(tmp_path), Wallet.create("")) as database:
        for schema in schemas:
            database.prepare(schema)
        enrol(database, NORA, "4711")

        @sa.event.listens_for(database.backend.engine, "before_cursor_execute")
        def explain(connection, cursor, statement, parameters, context, is_many):
            if statement.startswith(("SELECT", "UPDATE", "DELETE")) and not is_many:
                for *_, step in cursor.execute(f"EXPLAIN QUERY PLAN {statement}", parameters).fetchall():
                    if step.startswith("SCAN") or step.endswith("FOR IN-OPERATOR"):
                        scanned.update(step.split())

        database.erase(NORA, schemas)
    assert scanned & {table.name for schema in schemas for table in schema.tables} == WORK_LISTS
