"""Import journals for tests whose subject is not the journal, and a search for plaintext in a database."""

from __future__ import annotations

from consilium.appkit import plugins
from consilium.database import open_at
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.tables import SCHEMA


def journal_at(path):
    """Return the journal in an SQLite database of its own. The same path gives the same journal."""
    return IntakeJournal(open_at(path, SCHEMA))


def rows_of(database):
    """Return the rows of every store by table name."""
    schemas = plugins.schemas()
    for schema in schemas:
        database.prepare(schema)
    tables = [table for schema in schemas for table in schema.tables]
    with database.read() as transaction:
        # Most tables are empty, and one query finds the others.
        tests = ", ".join(f'EXISTS (SELECT 1 FROM "{table.name}")' for table in tables)
        has_rows = transaction.connection.exec_driver_sql(f"SELECT {tests}").one()
        return {
            table.name: transaction.execute(table.select()).all() if is_used else []
            for table, is_used in zip(tables, has_rows, strict=True)
        }


def rows_about(database, patient):
    """Return the names of the tables that have a row about a patient."""
    ref = database.patient_ref(patient)
    return {name for name, rows in rows_of(database).items() if any(ref in tuple(row) for row in rows)}


def plaintext_in(database, values):
    """Return those of the values that are in any row of the database, or in any file or file name in its folder."""
    cells = [cell for rows in rows_of(database).values() for row in rows for cell in row]
    stored = [one if isinstance(one, bytes) else str(one).encode() for one in cells]
    # Closing a descriptor of an open SQLite file would drop this process's locks on it.
    database.backend.disconnect()
    database.keys.backend.disconnect()
    stored += [one.name.encode() + one.read_bytes() for one in database.folder.rglob("*") if one.is_file()]
    everything = b"\0".join(stored)
    return [one for one in values if one in everything or one.hex().encode() in everything]
