"""The queue of the accounts that the gateway must look at. It has at most one row for each account."""

from __future__ import annotations

from typing import Final

from consilium.database.connection import DatabaseTransaction
from consilium.database.exchange.schema import WORK

JOB: Final = "sharing.accounts"
AT_ONCE: Final = 0
"""The due time of new work. It precedes a backfill's, and shows a running job that the account has changed."""


def request(transaction: DatabaseTransaction, account: bytes, due_ms: int = AT_ONCE) -> None:
    """Queue an account. A time other than `AT_ONCE` does not change the time of an account that is queued."""
    owner = transaction.database.patient_ref(account)
    if transaction.admits(WORK, owner):
        row = {"patient": owner, "due_ms": due_ms, "value": transaction.encrypt(owner, account)}
        (transaction.upsert if due_ms == AT_ONCE else transaction.insert_new)(WORK, row)


def finish(transaction: DatabaseTransaction, account: bytes, next_ms: int | None) -> None:
    """Set the time of an account's next turn, or remove it from the queue, unless new work has arrived."""
    is_unchanged = (WORK.c.patient == transaction.database.patient_ref(account)) & (WORK.c.due_ms != AT_ONCE)
    statement = WORK.delete() if next_ms is None else WORK.update().values(due_ms=next_ms)
    transaction.execute(statement.where(is_unchanged))
