"""The queries of the vouchers that an institution has issued in advance, to give in exchange for others."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

import sqlalchemy as sa

from consilium.applications.accounts.database.schema import STOCK
from consilium.database import DatabaseTransaction


class Stocked(NamedTuple):
    """A voucher in stock. `reference` is None until it is reserved, and then marks the payment for it on the ledger."""

    secret: bytes
    currency: bytes
    amount: int
    until_ms: int
    reference: bytes | None = None


def put(
    transaction: DatabaseTransaction, items: Iterable[Stocked], reserved_for: bytes | None = None
) -> None:
    """Store vouchers, either as available or as reserved for the hold that they replace."""
    lookup = transaction.database.lookup
    rows = [
        {
            "key": lookup("accounts.stock", one.secret),
            "exchange": _exchange_key(transaction, reserved_for),
            "until_ms": one.until_ms,
            "item": transaction.pack(None, one),
        }
        for one in items
    ]
    transaction.upsert(STOCK, rows)


def reserved(transaction: DatabaseTransaction, hold: bytes) -> list[Stocked]:
    """Return the vouchers that are reserved for a hold."""
    return _where(transaction, STOCK.c.exchange == _exchange_key(transaction, hold))


def available(transaction: DatabaseTransaction) -> list[Stocked]:
    """Return the vouchers that are not reserved."""
    return _where(transaction, STOCK.c.exchange.is_(None))


def delete_expired(transaction: DatabaseTransaction, time_ms: int) -> None:
    """Delete expired vouchers, and with them the record of what they replaced."""
    transaction.execute(STOCK.delete().where(STOCK.c.until_ms <= time_ms))


def _where(transaction: DatabaseTransaction, wanted: sa.ColumnElement[bool]) -> list[Stocked]:
    return [
        transaction.unpack(row.item, Stocked) for page in transaction.pages(STOCK, wanted) for row in page
    ]


def _exchange_key(transaction: DatabaseTransaction, hold: bytes | None) -> bytes | None:
    return None if hold is None else transaction.database.lookup("accounts.exchange", hold)
