"""The history of transfers between this institution and its partners, kept for tracing long after packs have left."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, NamedTuple

from consilium.applications.supply.database.records import Transfer
from consilium.applications.supply.model.transfers import Move, spans_of

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory

COUNTED: Final = -1
"""The value that a transfer stores in place of its first pack's number if the packs are tracked only by quantity."""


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
    shipment_id = move.of[0] if move.of else None
    if not isinstance(shipment_id, bytes):
        return
    if move.kind == "call_off":
        _remove_cancelled(store, shipment_id, move)
        return
    pack_ranges = [(lot_id, COUNTED, count) for lot_id, count in move.selection.counts_by_lot.items()]
    pack_ranges += [
        (lot_id, span.first, span.count)
        for lot_id, pack_numbers in move.selection.numbers_by_lot.items()
        for span in spans_of(pack_numbers)
    ]
    for lot_id, first_pack, count in pack_ranges:
        transfer = store.transfers.get(shipment_id, lot_id, first_pack) or Transfer(
            shipment_id, lot_id, first_pack, 0, time_ms
        )
        store.transfers.put(transfer._replace(packs=transfer.packs + count))


def of_lot(store: Inventory, lot_id: bytes, pack_number: int | None = None) -> list[Trade]:
    """Return the transfers of a lot, or of its pack with number `pack_number`, in chronological order."""
    transfers = [
        transfer
        for transfer in store.transfers.where(lot=lot_id)
        if pack_number is None or 0 <= pack_number - transfer.first < transfer.packs
    ]
    return _trades(store, sorted(transfers, key=lambda transfer: transfer.at_ms))


def of_shipment(store: Inventory, shipment_id: bytes) -> list[Trade]:
    """Return the transfers in one shipment."""
    return _trades(store, sorted(store.transfers.where(shipment=shipment_id)))


def _trades(store: Inventory, transfers: Iterable[Transfer]) -> list[Trade]:
    return [
        Trade(
            shipment.id,
            shipment.partner,
            shipment.is_mine,
            shipment.is_return,
            transfer.lot,
            transfer.first,
            transfer.packs,
            transfer.at_ms,
            shipment.supplier,
        )
        for transfer in transfers
        if (shipment := store.shipments.get(transfer.shipment)) is not None
    ]


def _remove_cancelled(store: Inventory, shipment_id: bytes, move: Move) -> None:
    for lot_id, pack_numbers in move.selection.numbers_by_lot.items():
        transfers = sorted(store.transfers.where(shipment=shipment_id, lot=lot_id))
        remaining_numbers = {
            pack_number
            for transfer in transfers
            for pack_number in range(transfer.first, transfer.first + transfer.packs)
        } - set(pack_numbers)
        for transfer in transfers:
            store.transfers.delete(transfer)
        store.transfers.put_many(
            transfers[0]._replace(first=span.first, packs=span.count) for span in spans_of(remaining_numbers)
        )
    for lot_id, count in move.selection.counts_by_lot.items():
        counted_transfer = store.transfers.get(shipment_id, lot_id, COUNTED)
        if counted_transfer is not None and counted_transfer.packs > count:
            store.transfers.put(counted_transfer._replace(packs=counted_transfer.packs - count))
        elif counted_transfer is not None:
            store.transfers.delete(counted_transfer)
