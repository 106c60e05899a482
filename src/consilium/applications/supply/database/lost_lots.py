"""Queries for what the ledger has of this institution's lots and serial number lists, and a restore has lost."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from consilium.applications.supply import contract
from consilium.ledger.api import TRANSACTION_BYTES_MAX, codec

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory
    from consilium.database import CommittedOperation


def missing_commissions(
    store: Inventory, operations: Iterable[CommittedOperation]
) -> Iterator[tuple[CommittedOperation, contract.Make]]:
    """Yield the operations that added packs of which the inventory knows nothing."""
    for operation in operations:
        if operation.name == "supply.make":
            body = codec.decode(operation.body, contract.Make, TRANSACTION_BYTES_MAX)
            lot = store.lots.get(body.lot)
            if lot is None or lot.made < body.first + body.count:
                yield operation, body


def commissions(store: Inventory, *, with_dismissed: bool = True) -> list[contract.Make]:
    """Return the lost operations that added packs to a lot."""
    operations = _lost_operations(store, "supply.make", with_dismissed)
    return [body for _, body in missing_commissions(store, operations)]


def page_ids(store: Inventory) -> set[bytes]:
    """Return the ids of the published pages that may list packs of which the inventory knows nothing."""
    return {
        codec.decode(operation.body, contract.Describe, TRANSACTION_BYTES_MAX).page
        for operation in _lost_operations(store, "supply.describe", True)
    }


def _lost_operations(store: Inventory, name: str, with_dismissed: bool) -> list[CommittedOperation]:
    from consilium.database import lost_operations  # Commands without a database must not import SQLAlchemy.

    return lost_operations.named(store.transaction(), name, with_dismissed=with_dismissed)
