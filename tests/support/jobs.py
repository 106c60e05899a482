"""Look at the queues and the failed items of background jobs."""

from consilium.database.jobs import failed_items


def failed_codes(database):
    """Return the error code of each stored item, oldest first."""
    database.prepare(failed_items.SCHEMA)
    with database.read() as transaction:
        return [item.code for item in failed_items.oldest(transaction, "", 0, 1_000)]


def due_values(transaction, table, value_type, now_ms):
    """Return the values of a queue's rows that are due."""
    rows = transaction.execute(table.select().where(table.c.due_ms <= now_ms).order_by(table.c.due_ms))
    return [transaction.unpack(row.value, value_type) for row in rows.all()]
