"""Read everything that a database stores, to check that it has no plaintext."""

from consilium.database.registry import built_in_schemas


def stored_bytes(database):
    """Return all values of all built-in stores' rows."""
    values = []
    for schema in built_in_schemas():
        database.prepare(schema)
        with database.read() as transaction:
            for table in schema.tables:
                values += [value for row in transaction.execute(table.select()) for value in row]
    return b"\n".join(value if isinstance(value, bytes) else str(value).encode() for value in values)


def count(database, table):
    """Return a table's number of rows."""
    with database.read() as transaction:
        return len(transaction.execute(table.select()).all())
