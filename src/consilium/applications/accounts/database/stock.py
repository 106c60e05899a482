"""Database queries for the voucher stock: vouchers that an institution issues in advance to exchange for others."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

import sqlalchemy as sa

from consilium.applications.accounts.database.schema import STOCK
from consilium.database import DatabaseTransaction


class Stocked(NamedTuple):
    """A voucher in stock. `reference` is None until the voucher is reserved, and then identifies the ledger payment for
    it.
    """

    secret: bytes
    currency: bytes
    amount: int
    until_ms: int
    reference: bytes | None = None


def put(
    transaction: DatabaseTransaction, vouchers: Iterable[Stocked], reserved_for: bytes | None = None
) -> None:
    """Store vouchers. If `reserved_for` is the id of a hold, they are reserved as its replacements."""
    lookup = transaction.database.lookup
    rows = [
        {
            "key": lookup("accounts.stock", voucher.secret),
            "exchange": _exchange_key(transaction, reserved_for),
            "until_ms": voucher.until_ms,
            "item": transaction.pack(None, voucher),
        }
        for voucher in vouchers
    ]
    transaction.upsert(STOCK, rows)


def reserved(transaction: DatabaseTransaction, hold_id: bytes) -> list[Stocked]:
    """Return the vouchers that are reserved for a hold."""
    return _select_vouchers(transaction, STOCK.c.exchange == _exchange_key(transaction, hold_id))


def available(transaction: DatabaseTransaction) -> list[Stocked]:
    """Return the vouchers that are not reserved."""
    return _select_vouchers(transaction, STOCK.c.exchange.is_(None))


def delete_expired(transaction: DatabaseTransaction, time_ms: int) -> None:
    """Delete expired vouchers from the stock, including the record of which hold each one replaced."""
    transaction.execute(STOCK.delete().where(STOCK.c.until_ms <= time_ms))


def _select_vouchers(transaction: DatabaseTransaction, condition: sa.ColumnElement[bool]) -> list[Stocked]:
    return [
        transaction.unpack(row.item, Stocked) for page in transaction.pages(STOCK, condition) for row in page
    ]


def _exchange_key(transaction: DatabaseTransaction, hold_id: bytes | None) -> bytes | None:
    return None if hold_id is None else transaction.database.lookup("accounts.exchange", hold_id)
