"""Record whether an institution sends device data over HTTP. If it does, the FHIR gateway runs the periodic work.

An institution that only runs `consilium devices gateway` keeps control of when that work happens.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from consilium.applications.devices.database.sql import tables

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction


def mark_used(transaction: DatabaseTransaction) -> None:
    """Record that the HTTP routes have been used.

    The flag is stored as a row in the cursors table, under a key that cannot belong to a responder.
    """
    transaction.insert_new(tables.CURSORS, {"responder": _key(transaction), "position": ""})


def is_used(transaction: DatabaseTransaction) -> bool:
    """Return whether a reading or an assignment has ever arrived over HTTP."""
    query = tables.CURSORS.select().where(tables.CURSORS.c.responder == _key(transaction))
    return transaction.execute(query).first() is not None


def _key(transaction: DatabaseTransaction) -> bytes:
    return transaction.database.lookup("devices.http")
