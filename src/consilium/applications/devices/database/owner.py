"""The institution that owns the devices store."""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, NamedTuple
from zoneinfo import ZoneInfo

from consilium.applications.devices.database.sql import sa, tables

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction


class Owner(NamedTuple):
    """The institution that owns the store, with its settings.

    `secret` makes empty batches indistinguishable from others, and `zone` determines where each day begins.
    """

    who: bytes
    secret: bytes
    zone: str

    @property
    def time_zone(self) -> ZoneInfo:
        """The time zone named by `zone`."""
        return ZoneInfo(self.zone)


def owner_of(transaction: DatabaseTransaction) -> Owner | None:
    """Return the store's owner, or None if the store is new."""
    row = transaction.execute(_select_owner()).first()
    return None if row is None else transaction.unpack(row.details, Owner)


@cache
def _select_owner() -> sa.Executable:
    return tables.OWNER.select()


def claim(transaction: DatabaseTransaction, owner: Owner) -> Owner:
    """Record the owner unless the store already has one. Return the store's owner."""
    transaction.insert_new(tables.OWNER, {"id": 1, "details": transaction.pack(None, owner)})
    return owner_of(transaction) or owner
