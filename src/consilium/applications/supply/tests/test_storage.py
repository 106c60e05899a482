"""Encryption and the import of an earlier release's file, on both database engines."""

import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from consilium.applications.supply.database import legacy, schema
from consilium.applications.supply.database.store import BOOK_FILE, InventoryDatabase
from consilium.applications.supply.tests.traders import GTIN, trade
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import network

MORE_ROWS = """
INSERT INTO cases VALUES ('a canary case', 'held', 'a canary pallet', x'');
INSERT INTO amounts VALUES (x'01', 'held', 'a canary case', x'', 7);
INSERT INTO pages VALUES ('09521001123457', 0, x'01', 0, 7);
INSERT INTO letters VALUES (x'02', 'page', CAST('a canary letter' AS BLOB));
INSERT INTO partners VALUES ('9521003000005', x'03');
"""
PENDING_SALE = """
UPDATE packs SET state = 'sent' WHERE serial = 'C94TQH';
UPDATE packs SET state = 'sold' WHERE serial = 'C94TQH';
DELETE FROM packs WHERE serial = 'H5N6YA';
INSERT INTO packs VALUES ('09521001123457', 'NEWONE', x'01', 0, 'held', '', x'', 0);
UPDATE amounts SET count = 6;
INSERT INTO waiting VALUES (x'04', CAST('a canary transaction' AS BLOB));
"""


def stored_bytes(database):
    """Return every value of the store and every file of the institution."""
    with database.read() as transaction:
        rows = [row for table in schema.SCHEMA.tables for row in transaction.execute(table.select())]
    values = [one if isinstance(one, bytes) else str(one).encode() for row in rows for one in row]
    return b"\0".join(values + [path.read_bytes() for path in database.folder.rglob("*") if path.is_file()])


def rows_of(file):
    return {
        name: [record(*row) for row in file.execute(f"SELECT * FROM {table} ORDER BY rowid")]
        for table, (name, record) in legacy._TABLES.items()
    }


def write_released_file(database):
    """Write the released file with a pending sale. Return its rows before and after that sale."""
    with closing(sqlite3.connect(database.folder / BOOK_FILE, isolation_level=None)) as file:
        file.executescript(Path(__file__).with_name("released.sql").read_text() + MORE_ROWS)
        file.executescript("".join(f"DELETE FROM undo_{table};" for table in legacy._TABLES))
        before = rows_of(file)
        file.executescript(PENDING_SALE)
        return before, rows_of(file)


def records_of(book):
    names = [name for name, _ in legacy._TABLES.values()]
    return book.ask(lambda store: {name: store.collections[name].where() for name in names})


async def test_an_earlier_releases_inventory_file_is_imported_with_its_pending_transaction(database):
    before, after = write_released_file(database)
    assert all(after.values())
    async with InventoryDatabase(database) as book:
        assert await records_of(book) == after
        assert await book.partner("9521003000005") == b"\3"
        assert await book.pending_transaction() == (b"\4", b"a canary transaction")
        with pytest.raises(Refused, match=r"supply\.anothers_book"):
            await book.require_owner(bytes(16))
        assert list(database.folder.glob(f"{BOOK_FILE}*")) == []
        secrets = ("canary", "09521001123457", "C94TQH", "H5N6YA", "9521003000005", "urn:uuid")
        stored = stored_bytes(database)
        assert [one for one in secrets if one.encode() in stored] == []
        await book.settle(b"\4", is_committed=False)
        assert await records_of(book) == before

    write_released_file(database)
    with pytest.raises(Refused, match=r"database\.not_migrated.*cannot be merged"):
        database.prepare(schema.SCHEMA, [database.folder / BOOK_FILE])


async def test_a_trade_leaves_no_product_number_in_any_row_or_file(database, tmp_path):
    async with network() as care, trade(tmp_path, care, database) as there:
        await there.linden.sell(1001)
        assert {one.state for one in await there.linden.book.stock()} == {"held", "sold"}
    assert GTIN.encode() not in stored_bytes(database)


@pytest.mark.integration
def test_the_commands_do_not_import_sqlalchemy():
    program = "import sys, consilium.applications.supply.cli.commands; assert 'sqlalchemy' not in sys.modules"
    subprocess.run([sys.executable, "-c", program], check=True)
