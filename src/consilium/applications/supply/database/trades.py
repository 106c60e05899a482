"""The history of transfers between this institution and its partners, kept for tracing long after packs have left."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, NamedTuple

from consilium.applications.supply.database.records import Transfer
from consilium.applications.supply.model.transfers import Move, spans_of

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory

COUNTED: Final = -1
"""The placeholder for `first` if packs are tracked by quantity."""


class Trade(NamedTuple):
    """A transfer of packs of one lot between institutions. `first` is the first pack's number, or COUNTED."""

    shipment: bytes
    partner: bytes
    is_mine: bool
    """Whether this institution was the sender."""
    is_return: bool
    lot: bytes
    first: int
    packs: int
    at_ms: int
    supplier: str = ""
    """The GLN of a supplier outside the network, which has no `partner` id."""


def write(store: Inventory, move: Move, time_ms: int) -> None:
    """Record a transfer, or remove one that was cancelled."""
    shipment = move.of[0] if move.of else None
    if not isinstance(shipment, bytes):
        return
    if move.kind == "call_off":
        _take_back(store, shipment, move)
        return
    rows = [(lot, COUNTED, count) for lot, count in move.places.counted.items()]
    rows += [
        (lot, span.first, span.count)
        for lot, numbers in move.places.numbered.items()
        for span in spans_of(numbers)
    ]
    for lot, first, count in rows:
        known = store.transfers.get(shipment, lot, first) or Transfer(shipment, lot, first, 0, time_ms)
        store.transfers.put(known._replace(packs=known.packs + count))


def of_lot(store: Inventory, lot: bytes, place: int | None = None) -> list[Trade]:
    """Return the transfers of a lot, or of its pack with number `place`, in chronological order."""
    found = [
        one for one in store.transfers.where(lot=lot) if place is None or 0 <= place - one.first < one.packs
    ]
    return _trades(store, sorted(found, key=lambda one: one.at_ms))


def of_shipment(store: Inventory, shipment: bytes) -> list[Trade]:
    """Return the transfers in one shipment."""
    return _trades(store, sorted(store.transfers.where(shipment=shipment)))


def _trades(store: Inventory, transfers: Iterable[Transfer]) -> list[Trade]:
    return [
        Trade(
            known.id,
            known.partner,
            known.is_mine,
            known.is_return,
            one.lot,
            one.first,
            one.packs,
            one.at_ms,
            known.supplier,
        )
        for one in transfers
        if (known := store.shipments.get(one.shipment)) is not None
    ]


def _take_back(store: Inventory, shipment: bytes, move: Move) -> None:
    for lot, numbers in move.places.numbered.items():
        rows = sorted(store.transfers.where(shipment=shipment, lot=lot))
        left = {place for one in rows for place in range(one.first, one.first + one.packs)} - set(numbers)
        for one in rows:
            store.transfers.delete(one)
        store.transfers.put_many(
            rows[0]._replace(first=span.first, packs=span.count) for span in spans_of(left)
        )
    for lot, count in move.places.counted.items():
        known = store.transfers.get(shipment, lot, COUNTED)
        if known is not None and known.packs > count:
            store.transfers.put(known._replace(packs=known.packs - count))
        elif known is not None:
            store.transfers.delete(known)
