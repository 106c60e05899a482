"""Fill a table, and count the instructions that SQLite executes for a query."""

from functools import partial

import pytest

on_sqlite = pytest.mark.parametrize("database_url", [""], ids=["sqlite"])


def add_rows(transaction, table, numbers, values):
    """Insert rows that cannot be decrypted, so that a query fails if it returns one."""
    for number in numbers:
        fillers = {bytes: number.to_bytes(16), int: number, str: "", bool: False}
        transaction.execute(
            table.insert(), {column.name: fillers[column.type.python_type] for column in table.c} | values
        )


def count_steps(transaction, query):
    """Return the number of instructions that SQLite executes for a query."""
    steps, connection = [], transaction.connection.connection.driver_connection
    query(transaction)  # The first run also reads the schema and the keys.
    connection.set_progress_handler(partial(steps.append, None), 1)
    query(transaction)
    connection.set_progress_handler(None, 1)
    return len(steps)
