"""The creation of tables, and their reuse by later tests on PostgreSQL."""

import pytest
import sqlalchemy as sa

from consilium.client.wallet import Wallet
from consilium.database import StoreSchema, catalog, open_database, patient_column
from tests.support.databases import institution_config


def test_tables_can_share_an_enumerated_type(database):
    schema, colour = StoreSchema("paints"), sa.Enum("red", "blue", name="colour")
    tables = [
        schema.table(name, patient_column(primary_key=True), sa.Column("colour", colour))
        for name in ("walls", "doors")
    ]
    database.prepare(schema)
    with database.write() as transaction:
        for table in tables:
            transaction.insert(table, {"patient": b"a", "colour": "red"})
            assert transaction.execute(sa.select(table.c.colour)).scalar() == "red"
        assert catalog.existing_tables(transaction.connection, ["paints_walls", "absent"]) == {"paints_walls"}


@pytest.mark.integration
def test_a_recycled_database_keeps_no_row_alteration_or_setting(postgresql, tmp_path):
    schema = StoreSchema("shelves")
    table = schema.table("books", sa.Column("number", sa.Integer, primary_key=True), patient_column())
    alterations = [
        "SELECT 1",
        "ALTER TABLE shelves_books ADD COLUMN title text",
        "DROP INDEX ix_shelves_books_patient",
        "ALTER TABLE shelves_books ALTER patient DROP NOT NULL",
        "SELECT 1",
    ]
    table_ids = []
    for index, alteration in enumerate(alterations):
        url = postgresql.new_database()
        with open_database(institution_config(tmp_path / str(index), url), Wallet.create("")) as database:
            assert not database.backend.has_table(table.name)
            database.prepare(schema)
            with database.write() as transaction:
                connection = transaction.connection
                inspector = sa.inspect(connection)
                assert [column["nullable"] for column in inspector.get_columns(table.name)] == [False, False]
                assert len(inspector.get_indexes(table.name)) == 1
                assert transaction.insert_new(table, {"number": 1, "patient": b"a"}) == 1
                table_ids.append(connection.exec_driver_sql("SELECT 'shelves_books'::regclass::oid").scalar())
                assert connection.exec_driver_sql("SHOW work_mem").scalar() != "77kB"
                connection.exec_driver_sql(f"SET work_mem = '77kB'; {alteration}")
        postgresql.recycle_database(url)
    assert table_ids[0] == table_ids[1]
    assert len(set(table_ids)) == 4
